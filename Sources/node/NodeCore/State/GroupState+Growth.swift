// Which shard takes the fields of an inline hash that becomes a table.

import KVBase
import ShardCore
import ValueCore

extension GroupState {
    /// Returns the shard that receives the fields of the inline hash when the update `claim` converts it to a table, or
    /// throws the error with which to answer that update. It changes nothing, and is deterministic across replicas.
    public func successor(
        of hash: InlineHash, by claim: RecordUpdate
    ) throws(DatabaseError) -> OwnedShard {
        guard case .claim(let table, into: let id) = claim.action, id != .none else {
            throw .isHash
        }
        guard hash.deadline == .never else {
            throw DatabaseError(
                .refused,
                "cannot convert the hash to a table because it has a TTL: remove the TTL with PERSIST"
            )
        }
        guard let heir = shards[id], heir.phase == .owned, heir.shard.table == table,
            heir.shard.range == .all
        else { throw .conversionMetMove }
        return heir
    }
}
