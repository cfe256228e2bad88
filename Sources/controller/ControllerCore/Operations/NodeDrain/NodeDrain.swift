import KVBase
import ShardCore

/// Moves all replicas off a node: to wherever there is space (`drain`), or to one spare (`replaceNode`). It has one
/// stored step, in which it starts a `ReplicaReplacement` for each group as a *part* (child operation) of itself. It
/// ends when the node holds nothing. The node receives no replicas until an operator ends the drain.
struct NodeDrain: OperationMachine {
    /// The state of one pass over the node's groups.
    private struct Pass {
        var groups: ArraySlice<GroupID>
        var placer: ReplicaPlacer
        var copies: DiskCopies
        var partCount: Int
        let partsMax: Int
        var obstacle = ""
    }

    /// The pass in progress, if any. A pass is suspended after each replacement that it starts, because the choice of
    /// the next target depends on that replacement. It resumes within the same event.
    private var pass: Pass?

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some NodeDrainCluster, now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        if let resumed = pass.take() { return startNextPart(resumed, of: record, in: cluster) }
        guard let node = cluster.nodes[record.old.node] else { return [] }
        let parts = cluster.operations.open.filter { $0.record.parent == record.id }
        if record.isCancelled, parts.isEmpty {
            let outcome =
                "stopped by the operator with \(plural(node.groups.count, "replica")) left"
            return [.end(record, as: .cancelled, outcome)]
        }
        guard !record.isCancelled, !operation.isPaused else { return [] }
        if parts.isEmpty, node.groups.isEmpty { return [Self.complete(record, node, in: cluster)] }
        guard operation.isDue else { return [] }
        // Disks that become free go to repairs first.
        let isRepairing = cluster.pendingRepairs.contains { $0.node != record.old.node }
        let first = Pass(
            groups: node.groups[...], placer: cluster.placer(now: now),
            copies: DiskCopies(parts.map(\.record), bytes: cluster.bytesToCopy(of:)),
            partCount: parts.count,
            partsMax: isRepairing ? 1 : cluster.runtime.plannedCopiesMax)
        return [.wait(until: now + cluster.settings.commandTimeout)]
            + startNextPart(first, of: record, in: cluster)
    }

    /// Stores the cancellation and lets the node receive replicas again. Its replacements then cancel themselves.
    func cancel(_ operation: OperationSnapshot, in cluster: some ClusterState, now: Instant)
        -> [OperationAction]
    {
        [.store(OperationChange(record: operation.record, released: [operation.record.old.node]))]
    }

    private static func complete(
        _ record: OperationRecord, _ node: NodeStatus, in cluster: some NodeDrainCluster
    ) -> OperationAction {
        if let arrival = cluster.arrival(at: node) { return .note(arrival.message) }
        if cluster.hasHintReplica(node.record.id) {
            return .note("waiting for its hints to be delivered")
        }
        return .end(record, as: .done, "\(node.record.name) holds no replica any more")
    }

    private mutating func startNextPart(
        _ resumed: Pass, of record: OperationRecord, in cluster: some NodeDrainCluster
    ) -> [OperationAction] {
        var pass = resumed
        while pass.partCount < pass.partsMax, let group = pass.groups.popFirst() {
            let plan: Replacement
            do throws(DatabaseError) {
                plan = try Self.planPart(in: group, of: record, among: pass.placer, cluster)
            } catch {
                pass.obstacle = error.message
                continue
            }
            let bytes = cluster.bytesToCopy(of: group)
            guard pass.copies.admits(bytes, to: plan.new) else { break }
            if cluster.disksAwaitedByRepairs.contains(where: plan.new.sharesDisk) {
                pass.obstacle = "a repair needs the target disk of group \(group) first"
                break
            }
            pass.copies.add(bytes, to: plan.new)
            pass.partCount += 1
            pass.placer.reserve(plan.new, bytes: plan.bytes, isReceiving: true)
            self.pass = pass
            let reason = "part of operation \(record.id)"
            return [.startReplacement(plan, origin: record.origin, reason: reason), .runAgain]
        }
        return [.note(pass.partCount == 0 ? pass.obstacle : "")]
    }

    /// Plans the replacement of the drained node's replica of group `id`, or throws why that group has to wait.
    private static func planPart(
        in id: GroupID, of record: OperationRecord, among placer: ReplicaPlacer,
        _ cluster: some NodeDrainCluster
    ) throws(DatabaseError) -> Replacement {
        guard cluster.operations.working(on: id) == nil, let group = cluster.groups[id],
            let index = group.placementIndex(node: record.old.node)
        else { throw DatabaseError(.refused, "another operation is in progress on group \(id)") }
        if cluster.pendingRepairs.contains(where: { $0.group == id && $0.node != record.old.node })
        {
            throw DatabaseError(.refused, "group \(id) must be repaired first")
        }
        guard cluster.serves(group) else {
            throw DatabaseError(.refused, cluster.lackOfService(group))
        }
        return try cluster.replacement(
            of: group.record.placements[index], in: id, record.kind == .drain ? .share : .standIn,
            with: record.new.node, record.new.node == .none ? .beyondReserve : .enough,
            among: placer
        ).get()
    }
}
