import KVBase
import NodeCore
import ShardCore
import ValueCore

@testable import ControllerCore
@testable import FleetCore

extension ClusterSimulation {
    /// What the log of a group does with the controller's operation on a name.
    func write(_ operation: Bytes, at index: Int) -> DatabaseError? {
        do throws(DatabaseError) {
            try operation.withRawBytes { (bytes) throws(DatabaseError) in
                var reader = ByteReader(bytes)
                let operation = try ClientOperation(from: &reader)
                guard nodes[index].leads.contains(operation.group),
                    fleet.hasMajority(operation.group),
                    let state = states[operation.group]?.state
                else { throw DatabaseError(.notLeader, "not leader") }
                _ = try state.owned(operation.shard, operation.epoch)
                try apply(
                    try RecordUpdate(operation.value), isHere: { state.shards[$0] != nil },
                    to: String(decoding: operation.key, as: UTF8.self))
            }
            return nil
        } catch {
            return error
        }
    }

    private func apply(
        _ update: RecordUpdate, isHere: (ShardID) -> Bool, to name: String
    ) throws(DatabaseError) {
        let record = names[name]
        if case .claim(let table, let shard) = update.action, shard != .none, record?.kind == .hash
        {
            guard isHere(shard) else { throw DatabaseError(.refused, "not here") }
            // Its fields go to the shard.
            names[name] = NewValue(kind: .table, content: Self.claim(table))
            return
        }
        let time = Timestamp(milliseconds: 1)
        let outcome: ValueOutcome
        if let record {
            outcome = try record.content.withRawBytes { (content) throws(DatabaseError) in
                try update.apply(to: StoredValue(kind: record.kind, content: content), at: time)
            }
        } else {
            outcome = try update.apply(to: nil, at: time)
        }
        switch outcome.effect {
        case .unchanged: break
        case .removed: names[name] = nil
        case .put(let value): names[name] = value
        }
    }

    static func claim(_ table: TableID) -> Bytes {
        var writer = ByteWriter()
        writer.write(table)
        return writer.take()
    }
}
