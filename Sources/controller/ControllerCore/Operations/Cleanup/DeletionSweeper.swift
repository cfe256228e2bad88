import KVBase
import ShardCore

/// Runs the cleanup that outlasts operations: `FormerShardRelease` and `RetiredReplicaSweep`.
enum DeletionSweeper {
    static func releaseFormerShards(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        guard now >= cluster.pendingDeletions.formerSweepAt,
            !cluster.pendingDeletions.former.isEmpty
        else { return }
        cluster.pendingDeletions.formerSweepAt = now + cluster.settings.commandRetryDelay * 4
        let inTheWay = cluster.operations.open.compactMap { status -> OperationID? in
            guard status.record.step == .forming, !cluster.operations.isHeldBack(status.record),
                let work = status.record.work
            else { return nil }
            return cluster.formerShard(inTheWayOf: work)?.operation
        }
        var budget = cluster.runtime[.movesMax]
        for var release in cluster.pendingDeletions.former.elements {
            let action = release.sweep(
                isInTheWay: inTheWay.contains(release.record.operation), budget: &budget,
                in: cluster,
                now: now)
            perform(action, of: release, &cluster, &outbox)
        }
    }

    static func formerOutcome(
        _ id: OperationID, _ outcome: CommandOutcome, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard var release = cluster.pendingDeletions.former[id] else { return }
        let action = release.observe(outcome, in: cluster, now: cluster.now)
        perform(action, of: release, &cluster, &outbox)
    }

    private static func perform(
        _ action: FormerShardRelease.Action?, of release: FormerShardRelease,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        var release = release
        let (record, id) = (release.record, release.record.operation)
        switch action {
        case nil: break
        case .send(let command, let group, let leader):
            let sent = outbox.command(leader, .shard(group, command), .former(id))
            outbox.forget(
                release.didSend(sent, repeatAt: cluster.now + cluster.settings.commandTimeout))
        case .logMismatch(let text, let shard):
            outbox.decide(
                text, event: .plain(.retainedCopy), group: record.group, operation: id,
                shard: shard, in: cluster)
        case .forget(let text):
            cluster.pendingDeletions.remove(id)
            outbox.decide(
                text, event: .plain(.retainedCopy), group: record.group, operation: id,
                shard: record.shard, in: cluster)
            outbox.store(.delete(key: StoreKey.former(id)))
            for waiting in cluster.operations.open
            where [.forming, .merging].contains(waiting.record.step) {
                cluster.operations.wake(waiting.record.id)
            }
            return
        }
        cluster.pendingDeletions.update(id) { $0 = release }
    }

    // MARK: Retired replicas

    static func sweepRetired(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        guard now >= cluster.pendingDeletions.retiredSweepAt else { return }
        cluster.pendingDeletions.retiredSweepAt = now + cluster.settings.commandTimeout
        let commands = RetiredReplicaSweep(cluster: cluster, pending: cluster.pendingDeletions)
            .commands(
                now: now)
        ActionExecutor.perform(commands, &cluster, &outbox)
    }

    /// Handles the report of a replica that is not a member of its group: one that is being added, or a retired one.
    static func observeExtra(
        _ report: ReplicaReport, of node: NodeID, _ cluster: inout ClusterRecords
    ) {
        if cluster.pendingDeletions.retired[report.replica] == nil,
            let returned = RetiredReplica(returned: report, on: node, ids: cluster.ids, in: cluster)
        {
            cluster.pendingDeletions.add(returned)
            cluster.pendingDeletions.retiredSweepAt = .origin
        }
        guard cluster.pendingDeletions.retired[report.replica] == nil else {
            return cluster.pendingDeletions.recordLogEnd(
                LogEnd(term: report.lastTerm, index: report.lastIndex), of: report.replica)
        }
        guard let record = cluster.operations.working(on: report.group)?.record,
            record.new.replica == report.replica, record.new.node == node
        else { return }
        cluster.groups.observe(newcomer: report)
        cluster.operations.wake(record.id)
    }

    /// Allows the deletion of the replicas that an unsafe quorum recovery dropped from the group but kept on disk.
    /// Throws if there are none.
    static func release(
        strandedOf id: GroupID, _ request: RequestID, _ cluster: ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        var replicas = cluster.pendingDeletions.retired.elements.filter {
            $0.group == id && $0.end != nil
        }
        guard !replicas.isEmpty else {
            throw DatabaseError(
                .refused, "group \(id) has no former replicas that are kept for their data")
        }
        var transaction = MetadataTransaction()
        for index in replicas.indices {
            replicas[index].end = nil
            transaction.put(replicas[index])
        }
        outbox.decide(
            "the former replicas of group \(id) may be deleted: "
                + "\(OperationRecord.operatorReason)", event: .plain(.retainedCopy),
            nodes: replicas.map(\.node), group: id, in: cluster)
        outbox.store(transaction, then: .retiredReleased(replicas, request))
    }

    static func removalOutcome(
        _ id: ReplicaID, _ error: DatabaseError?, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard error == nil, let replica = cluster.pendingDeletions.remove(id) else { return }
        cluster.rules.observe(.replicaDeleted(replica.group), now: cluster.now)
        outbox.decide(
            "\(cluster.name(replica.node)) has deleted its retired replica \(id) of group \(replica.group)",
            event: .plain(.retainedCopy), nodes: [replica.node], group: replica.group, in: cluster)
        outbox.store(.delete(key: StoreKey.retired(id)))
    }
}
