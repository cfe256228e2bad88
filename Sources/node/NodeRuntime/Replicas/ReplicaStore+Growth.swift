// Converts an inline hash to a table. One log operation writes its fields as records of the table, and replaces the
// hash with the record that reserves the table's name (the claim).

import KVBase
import NodeCore
import ShardCore
import ValueCore

extension ReplicaStore {
    /// Converts the inline hash at `self.key`, if there is one, to a table: writes its fields as the table's records,
    /// and changes `decision` so that the table's name replaces the hash. `claim` is the operation that reserves that
    /// name. `self.key` must hold the hash's storage key in `owned`, and does so again afterwards.
    func grow(
        _ claim: ClientOperation, in owned: OwnedShard, _ sequencer: Sequencer, _ hash: UInt64,
        _ decision: inout WriteDecision
    ) throws(DatabaseError) {
        let time = time(of: sequencer)
        // The batch cannot be written to while it lends a record.
        let found = try withRecord(hash, at: time) { $0.map { (NewValue($0.value), $0.sequencer) } }
        // A paged hash may have any size, so no single step can convert it.
        guard let (record, hashSequencer) = found, record.kind == .hash else { return }
        // A condition that was read from the hash then still holds for the table.
        let version = claim.flags.contains(.keepsSequencer) ? hashSequencer : sequencer
        // Backups date the new records by the claim in either case.
        changes.stepSequencer = sequencer
        defer { changes.stepSequencer = nil }
        try record.withStored { (record) throws(DatabaseError) in
            let packed = try InlineHash(record)
            let heir: OwnedShard
            do throws(DatabaseError) {
                heir = try changes.contents.state.successor(
                    of: packed, by: try RecordUpdate(claim.value))
            } catch {
                decision.error = error
                return
            }
            var fields = packed.fields(at: time)
            while let field = try fields.next() {
                try key.set(changes.contents.id, heir, field.name)
                changes.put(key.bytes, hash: stableHash(key.bytes), version, field.value)
            }
            try key.set(changes.contents.id, owned, claim.key)
            decision.error = nil
            decision.adopt(.claimed(by: heir.shard.table), of: claim, in: owned)
        }
    }
}
