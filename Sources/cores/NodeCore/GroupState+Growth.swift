// Which shard takes the fields of a small hash that becomes a table.

import KVBase
import ShardCore
import ValueCore

extension GroupState {
    /// Throws what a claim is answered that cannot have the fields of `hash`: nothing happens then. Decides alike on
    /// every replica.
    public func heir(
        of hash: SmallHash, by claim: RecordUpdate
    ) throws(DatabaseError) -> OwnedShard {
        guard case .claim(let table, into: let id) = claim.action, id != .none else {
            throw .isHash
        }
        guard hash.deadline == .never else {
            throw DatabaseError(
                .refused,
                "the hash has a TTL, which a table cannot have: PERSIST it to make it a table")
        }
        guard let heir = shards[id], heir.phase == .owned, heir.shard.table == table,
            heir.shard.range == .all
        else {
            throw DatabaseError(
                .refused,
                "the hash has left the group of shard \(id), or that shard does not cover all"
                    + " of table \(table): try again")
        }
        return heir
    }
}
