// Which command takes an operation back.

import KVBase
import ShardCore

extension Controller {
    /// The command that takes back what an operation did, or does, as things are now; nil when none does.
    public func wayBack(of id: OperationID) -> String? {
        guard let record = storedOperation(id)?.record, record.step != .proposed else { return nil }
        guard record.kind != .reconcile else { return nil }
        if let swap = record.swap, record.step != .switching {
            return record.step == .done && swap.isInEffect(in: tables) ? swap.command : nil
        }
        guard record.isFinished else { return record.isCancelled ? nil : "kvctl ops cancel \(id)" }
        guard record.step == .done else { return nil }
        if record.kind == .transfer, let former = nodes[record.old.node]?.record.name {
            return Shell.kvctl("group transfer-leader \(record.group)", former)
        }
        guard let work = record.work, work.neighbour == .none else { return nil }
        guard work.moving != .none else {
            return shards[work.upper] == nil ? nil : "kvctl shard merge \(work.shard)"
        }
        return shards[work.moving]?.group == work.target ? "kvctl ops reverse \(id)" : nil
    }
}
