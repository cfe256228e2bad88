import KVBase
import ShardCore

/// Builds the metadata changes that end a `ReplicaReplacement` or redirect it to another target node, together with
/// their entries in the event log.
struct ReplacementChanges {
    private let record: OperationRecord

    init(_ record: OperationRecord) { self.record = record }

    /// Returns the actions that end the operation by publishing the new replica as a voter or owner, and retiring the
    /// old one. Returns none while the group's record is being stored.
    func complete(
        _ group: GroupStatus, owners: [OwnerRecord] = [], in cluster: some ReplacementCluster
    ) -> [OperationAction] {
        guard !group.isStoring else { return [] }
        var next = group.current
        next.setReplicas(
            record.voters(afterChanging: group).sorted { $0.replica < $1.replica },
            others: next.others.filter { $0.replica != record.new.replica })
        let (isAddition, newNode) = (record.kind == .addReplica, cluster.name(record.new.node))
        let event: ClusterEvent =
            isAddition
            ? .replicaAdded(group: record.group, node: newNode)
            : .replicaReplaced(
                group: record.group, from: cluster.name(record.old.node), to: newNode)
        let outcome =
            event.text
            + (isAddition ? ", \(next.group.placements.count) of \(group.wanted)" : "")
            + (record.isCancelled ? "; the cancellation came too late" : "")
        var change = OperationChange(
            record: record, group: next, owners: owners,
            nodes: [cluster.nodes.recordInUse(record.new.node)])
        // A replica that a quorum recovery has retired meanwhile stays protected: it may hold unique writes.
        if record.old != .nowhere, cluster.pendingDeletions.retired[record.old.replica] == nil {
            change.retired = [retire(record.old, "\(outcome) (\(record.reason))")]
        }
        // Only an operator deletes a replica that has committed entries which its group lacks, or an outvoted one: the
        // majority may have been a replica and a copy of it that an earlier controller saw being made.
        let report = group.placementIndex(replica: record.old.replica).flatMap { group.reports[$0] }
        let isOutvoted = record.isRepair && cluster.verdicts.isOutvoted(record.old.replica)
        if isOutvoted || report?.hasDiverged == true, !change.retired.isEmpty {
            change.retired[0].end = .unknown
        }
        return [.finish(change, as: .done, outcome: outcome, event: event)]
    }

    // MARK: Stopping before the swap

    /// Cancels the operation on an operator's request. Its record is already marked as cancelled.
    func cancel(in cluster: some ClusterState) -> [OperationAction] {
        switch record.step {
        case .proposed: return [.end(record, as: .cancelled, "the proposal was withdrawn")]
        case .creating: return end(as: .cancelled, "stopped before it began", in: cluster)
        default:
            return retract(
                "is being cancelled: removing \(cluster.name(record.new.node)) from group \(record.group)",
                .operationAborting, about: record.new.node)
        }
    }

    /// Cancels an operation that the controller no longer needs.
    func abandon(_ reason: String, in cluster: some ClusterState) -> [OperationAction] {
        var next = record
        (next.isCancelled, next.isPaused, next.outcome) = (true, false, reason)
        return record.step == .creating
            ? Self(next).end(as: .cancelled, reason, in: cluster)
            : Self(next).retract(
                "is aborting: \(reason)", .operationAborting, about: record.old.node)
    }

    /// Gives up on the new replica's node. Another node is chosen once the replica has left the group.
    func retarget(_ reason: String, in cluster: some ReplacementCluster, now: Instant)
        -> [OperationAction]
    {
        var next = record
        next.outcome = reason
        next.avoided.append(record.new.node)
        return record.step == .creating
            ? Self(next).afterRemoval(in: cluster, now: now)
            : Self(next).retract(
                "is looking for another node: \(reason)", .operationProgress, about: record.new.node
            )
    }

    private func retract(_ text: String, _ event: ClusterEvent.Plain, about node: NodeID)
        -> [OperationAction]
    {
        var change = OperationChange(record: record)
        change.record.step = .retracting
        return [
            .log(
                "operation \(record.id) \(text)", .plain(event), nodes: node == .none ? [] : [node],
                group: record.group),
            .store(change),
        ]
    }

    /// Ends the operation or starts it again on another node, now that the new replica is not in the group.
    func afterRemoval(in cluster: some ReplacementCluster, now: Instant) -> [OperationAction] {
        if record.isCancelled {
            let outcome = record.outcome.isEmpty ? "stopped by the operator" : record.outcome
            return end(as: .cancelled, outcome, in: cluster)
        }
        if record.origin != OperationRecord.operatorOrigin,
            let group = cluster.groups[record.group],
            let index = group.placementIndex(replica: record.old.replica),
            cluster.isGood(index, in: group)
        {
            // The old replica is healthy, so no other node is needed.
            return end(as: .failed, record.outcome, in: cluster)
        }
        // A rule decides in its next pass whether a degraded node will do.
        switch cluster.chooseNode(
            for: record, only: .none, avoiding: record.avoided, allowsDegraded: record.rule == nil,
            now: now)
        {
        case .failure(let error):
            return end(as: .failed, "\(record.outcome); \(error.message)", in: cluster)
        case .success(let plan):
            var (change, ids) = creation(of: plan, avoiding: record.avoided, in: cluster)
            change.nodes = returnedSpare(in: cluster) + change.nodes
            change.retired = [retire(record.new, "its node failed: \(record.outcome)")]
            return [
                .allocate(ids), .forgetReport(of: record.new.replica),
                .log(
                    "operation \(record.id): \(record.outcome); \(cluster.describe(plan))",
                    .plain(.operationProgress), nodes: [record.new.node, plan.node],
                    group: record.group),
                .store(change),
            ]
        }
    }

    /// Returns the change that begins to create the planned replica, and the ID counters after it.
    func creation(
        of plan: Replacement, avoiding avoided: [NodeID] = [], in cluster: some ReplacementCluster
    ) -> (OperationChange, IDAllocators) {
        var (next, ids) = (record, cluster.ids)
        next.step = .creating
        next.wasSpare = cluster.isStandIn(plan, avoiding: avoided)
        next.new = Placement(
            replica: IDAllocators.take(&ids.replica), node: plan.node, disk: plan.disk)
        let node = cluster.nodes.recordInUse(plan.node)
        return (OperationChange(record: next, nodes: [node], usesIDs: true), ids)
    }

    /// Ends the operation without replacing the old replica, and retires the new one. After a quorum recovery, `logEnd`
    /// is where the recovered log ends, and the new replica is kept on disk if its log extends beyond that.
    func end(
        as step: OperationRecord.Step, _ outcome: String, keptBeyond logEnd: LogEnd? = nil,
        in cluster: some ClusterState
    ) -> [OperationAction] {
        var retired = retire(record.new, outcome)
        retired.end = logEnd
        var actions: [OperationAction] = []
        if logEnd != nil, let report = cluster.groups.joiningReplicas[retired.replica] {
            let last = LogEnd(term: report.lastTerm, index: report.lastIndex)
            actions.append(.rememberLogEnd(last, of: retired.replica))
        }
        let change = OperationChange(
            record: record, nodes: returnedSpare(in: cluster), retired: [retired])
        return actions + [
            .forgetReport(of: retired.replica), .finish(change, as: step, outcome: outcome),
        ]
    }

    private func retire(_ placement: Placement, _ reason: String) -> RetiredReplica {
        RetiredReplica(
            group: record.group, replica: placement.replica, node: placement.node,
            reason: "operation \(record.id): \(reason)")
    }

    /// Returns the record of the new replica's node, marked as a spare again, if it was a spare and neither holds nor
    /// expects other replicas. Otherwise the result is empty.
    private func returnedSpare(in cluster: some ClusterState) -> [Node] {
        let isUsed = cluster.operations.open.contains {
            $0.record.id != record.id && $0.record.kind.bringsReplica && !$0.isProposed
                && $0.destination?.node == record.new.node
        }
        guard record.wasSpare, !isUsed, let node = cluster.nodes[record.new.node],
            node.groups.isEmpty
        else { return [] }
        var spare = node.record
        spare.isSpare = true
        return [spare]
    }
}

extension LogEnd {
    /// Stands for a point at which a replica and its group may have parted. No log ends there.
    fileprivate static var unknown: LogEnd { LogEnd(term: .none, index: LogIndex(.max)) }
}

extension RetiredReplica {
    /// Whether the replica is kept wherever its log ends, as an outvoted one is.
    public var isKeptWhole: Bool { end == .unknown }
}
