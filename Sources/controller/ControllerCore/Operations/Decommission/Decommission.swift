import KVBase
import ShardCore

/// Empties nodes that are to leave the cluster, by starting a `NodeDrain` for one node at a time as a *part* (child
/// operation) of itself.
///
/// Its first transaction sets the weights of all the nodes to 0, so that none receives the replicas of another. It
/// fails if a drain stays refused. A failure in the stored step `forming`, before the first drain, restores the
/// weights. A failure in `moving` does not, because the emptied nodes would fill again.
struct Decommission: OperationMachine {
    /// What is to be done next. It follows from the cluster's state, so a new controller finds the same step.
    private enum Step {
        case startDrain(NodeStatus)
        /// Waits while the node is emptied, by a child drain of this operation or by an operator's own drain or
        /// replacement.
        case awaitDrain(NodeStatus)
        /// Waits because, although all nodes are empty, a copy that started earlier may still add a replica to one of
        /// them.
        case awaitArrival(DatabaseError)
        case complete
    }

    /// Since when every attempt to start the next drain has been refused, or nil if the last attempt was not.
    private var refusedSince: Instant?

    /// Returns the actions that begin the decommission of nodes that have passed the checks of `DecommissionPlan`.
    static func start(_ ids: [NodeID], in cluster: some DecommissionCluster) -> [OperationAction] {
        var change = OperationChange(record: OperationRecord(kind: .decommission, step: .forming))
        for node in ids.compactMap(cluster.member) {
            change.record.leaving.append(LeavingNode(node))
            if node.weight > 0 { change.weights.append((node.record.id, 0)) }
            if node.record.isSpare {
                change.nodes.append(cluster.nodes.recordInUse(node.record.id))
            }
        }
        let description = "decommissions " + ids.map(cluster.name).joined(separator: ", ")
        return logWeights(of: change, in: cluster)
            + [.begin(NewOperation(change: change, description: description))]
    }

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some DecommissionCluster, now: Instant
    )
        -> [OperationAction]
    {
        var record = operation.record
        let parts = cluster.operations.elements.map(\.record).filter { $0.parent == record.id }
        let running = parts.first { !$0.isFinished }
        if record.isCancelled {
            guard running == nil else { return [] }
            let cause = record.outcome.isEmpty ? "stopped by the operator" : record.outcome
            return Self.rollBack(record, as: .cancelled, cause, in: cluster)
        }
        // Starting the drain again would overrule the operator who cancelled it.
        let awaited = record.leaving.compactMap { node in
            cluster.operations.elements.last { $0.empties(node.id) }?.record
        }.filter { $0.endedAt > record.startedAt }
        if let stopped = (parts + awaited).first(where: \.isCancelled) {
            (record.isCancelled, record.isPaused) = (true, false)
            record.outcome = "the operator stopped its drain, operation \(stopped.id)"
            return [.store(OperationChange(record: record))]
        }
        let refusedSince = exchange(&self.refusedSince, with: nil)
        guard !record.isPaused else { return [.measure(.idle)] }

        switch Self.nextStep(of: record, draining: running?.old.node, in: cluster) {
        case .startDrain(let node):
            self.refusedSince = refusedSince
            guard operation.isDue else { return [] }
            return [.wait(until: now + cluster.settings.commandTimeout)]
                + startDrain(of: node, record, in: cluster, now: now)
        case .awaitDrain(let node):
            guard record.step == .moving else { return [.proceed(record, to: .moving)] }
            let position = cluster.emptiedCount(of: record) + 1
            return [.note("draining \(node.record.name) (\(position) of \(record.leaving.count))")]
        case .awaitArrival(let arrival): return [.measure(.idle), .note(arrival.message)]
        case .complete:
            let names = record.leaving.map { cluster.name($0.id) }.joined(separator: ", ")
            return [.end(record, as: .done, "no replicas are left on \(names)")]
        }
    }

    /// Stores the cancellation and nothing else. The running child drain notices it, and cancels itself.
    func cancel(_ operation: OperationSnapshot, in cluster: some DecommissionCluster, now: Instant)
        -> [OperationAction]
    {
        [.store(OperationChange(record: operation.record))]
    }

    private static func nextStep(
        of record: OperationRecord, draining: NodeID?, in cluster: some DecommissionCluster
    ) -> Step {
        if let node = draining.flatMap(cluster.member) { return .awaitDrain(node) }
        let nodes = record.leaving.compactMap { cluster.member($0.id) }
        let occupied = nodes.filter(cluster.isOccupied)
        // The groups of a dead node lack redundancy already.
        if let node = occupied.first(where: { !$0.isLive }) ?? occupied.first {
            return cluster.operations.emptying(node.record.id) == nil
                ? .startDrain(node) : .awaitDrain(node)
        }
        return nodes.compactMap(cluster.arrival).first.map(Step.awaitArrival) ?? .complete
    }

    private mutating func startDrain(
        of node: NodeStatus, _ record: OperationRecord, in cluster: some DecommissionCluster,
        now: Instant
    ) -> [OperationAction] {
        let since = refusedSince.take() ?? now
        do throws(DatabaseError) {
            var drain = try NodeDrainPlanner(cluster: cluster, now: now).startDrain(
                of: node.record.name)
            guard record.step == .moving else { return [.proceed(record, to: .moving)] }
            drain.change.record.parent = record.id
            drain.change.record.reason = "part of operation \(record.id)"
            return [.begin(drain)]
        } catch {
            if node.groups.contains(where: { cluster.operations.working(on: $0) != nil }) {
                return [.measure(.idle), .note(error.message)]
            }
            // A refusal is not final at once, because a new controller has not heard from the nodes yet.
            refusedSince = since
            guard now - since > cluster.settings.stallTimeout else { return [.note(error.message)] }
            if record.step == .forming {
                let cause = error.message + "; no drain was started"
                return Self.rollBack(record, as: .failed, cause, in: cluster)
            }
            let advice = "; the nodes keep weight 0, and running the command again continues"
            return [.end(record, as: .failed, error.message + advice)]
        }
    }

    /// Ends the operation, and lets its nodes receive replicas again by restoring their weights and spare status.
    /// Replicas that have moved stay where they are. A weight that an operator has set, or a drain that an operator has
    /// started, in the meantime stays in effect.
    private static func rollBack(
        _ record: OperationRecord, as step: OperationRecord.Step, _ cause: String,
        in cluster: some DecommissionCluster
    ) -> [OperationAction] {
        var change = OperationChange(record: record)
        for before in record.leaving {
            guard let node = cluster.member(before.id) else { continue }
            if node.weight == 0, before.weight > 0 {
                change.weights.append((before.id, before.weight))
            }
            // A child drain with many children of its own may have been dropped from the operation history.
            let drain = cluster.operations.elements.last { $0.empties(before.id) }?.record
            let isHeldByOperator =
                drain.map { $0.parent != record.id && $0.id > record.id } ?? false
            if node.isHeld, !before.wasHeld, !isHeldByOperator { change.released.append(before.id) }
            if before.wasSpare, !cluster.isOccupied(node), cluster.arrival(at: node) == nil {
                var spare = node.record
                spare.isSpare = true
                change.nodes.append(spare)
            }
        }
        var outcome = cause + (change.weights.isEmpty ? "" : "; the node weights are restored")
        let unweighted = record.leaving.filter {
            $0.weight == 0 && cluster.member($0.id)?.weight == 0
        }
        if !unweighted.isEmpty {
            let names = unweighted.map { cluster.name($0.id) }.joined(separator: ", ")
            outcome += "; the weight of \(names) was 0 before, and stays so until kvctl node weight"
        }
        return logWeights(of: change, in: cluster) + [.finish(change, as: step, outcome: outcome)]
    }

    private static func logWeights(of change: OperationChange, in cluster: some ClusterState)
        -> [OperationAction]
    {
        change.weights.map { id, weight in
            let event = ClusterEvent.weightChanged(
                node: cluster.name(id), from: cluster.nodes[id]?.weight ?? 0, to: weight)
            return .log(event.text, event, nodes: [id])
        }
    }
}
