import BalanceCore
import KVBase
import ShardCore

/// How much of a lost node's data repair has yet to copy.
public struct RepairProgress: Hashable, Sendable {
    public var copying: Int
    /// The number of replicas that wait for a target disk, for their sources, or for `replacements.max`.
    public var queued: Int
    public var bytesLeft: UInt64
    /// The estimated time until the last replica is replaced, including its time in the queue. Nil until a replica's
    /// copy was timed.
    public var secondsLeft: UInt64?
}

extension ClusterRecords {
    /// The groups that repair has claimed and found a target for. Each is being repaired, or waits for its turn.
    public var groupsInRepair: Set<GroupID> {
        Set(rules.repair.claims.map(\.group).filter { !rules.repair.foundNoNode(for: $0) })
    }

    /// Returns the progress of the repair of the node's replicas, or nil if none is running.
    public func repairProgress(of node: NodeID) -> RepairProgress? {
        let running = operations.open.filter {
            $0.record.isRepair && $0.record.old.node == node && !$0.isProposed
        }
        guard !running.isEmpty else { return nil }
        let waiting = groupsInRepair.subtracting(running.map(\.record.group))
        let queued = (nodes[node]?.groups ?? []).filter(waiting.contains)
        let sizes =
            running.map { status in
                let total = bytes(of: status.record.group)
                return total - min(total, status.copied.bytes)
            } + queued.map(bytes(of:))
        let disks = Set(running.map(\.record.new.diskID)).count
        return RepairProgress(
            copying: running.count, queued: queued.count, bytesLeft: sizes.reduce(0, +),
            secondsLeft: operations.rates.seconds(toCopy: sizes, parallelMax: UInt64(disks)))
    }
}
