// Runs the cleanup that outlasts operations: `FormerShardRelease` and `RetiredReplicaSweep`.

import KVBase
import ShardCore

extension Controller: FormerShardCluster {
    // MARK: Former copies of shards

    /// Returns when a former copy may be deleted, in milliseconds since 1970.
    public func releaseTime(of record: FormerShard) -> UInt64 {
        record.since + (record.departure == .handedOver ? 0 : runtime[.releaseAfter] / 1_000_000)
    }

    /// Returns the target's former copy of the keys that move to it. The group refuses them until it is deleted.
    func formerShard(inTheWayOf work: ShardWork) -> FormerShard? {
        guard work.moving != .none, let range = (shards[work.moving] ?? shards[work.shard])?.range
        else { return nil }
        return pendingDeletions.former.elements.first { status in
            status.record.group == work.target && status.record.table == work.table
                && status.record.range.overlaps(range)
        }?.record
    }

    mutating func releaseFormerShards(now: Instant, into effects: inout ControllerEffects) {
        guard now >= pendingDeletions.formerLookAt, !pendingDeletions.former.isEmpty else { return }
        pendingDeletions.formerLookAt = now + settings.commandRetryDelay * 4
        let inTheWay = operations.open.compactMap { status -> OperationID? in
            guard status.record.step == .forming, !operations.isHeldBack(status.record),
                let work = status.record.work
            else { return nil }
            return formerShard(inTheWayOf: work)?.operation
        }
        var budget = runtime[.movesMax]
        for var release in pendingDeletions.former.elements {
            let action = release.sweep(
                isInTheWay: inTheWay.contains(release.record.operation), budget: &budget, in: self,
                now: now)
            perform(action, of: release, now: now, into: &effects)
        }
    }

    mutating func formerOutcome(
        _ id: OperationID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard var release = pendingDeletions.former[id] else { return }
        let action = release.observe(outcome, in: self, now: now)
        perform(action, of: release, now: now, into: &effects)
    }

    private mutating func perform(
        _ action: FormerShardRelease.Action?, of release: FormerShardRelease, now: Instant,
        into effects: inout ControllerEffects
    ) {
        var release = release
        let (record, id) = (release.record, release.record.operation)
        switch action {
        case nil: break
        case .send(let command, let group, let leader):
            let sent = outbox.command(leader, .shard(group, command), .former(id))
            outbox.forget(release.didSend(sent, repeatAt: now + settings.commandTimeout))
        case .logMismatch(let text, let shard):
            decide(
                text, event: .plain(.retainedCopy), group: record.group, operation: id,
                shard: shard,
                now: now, into: &effects)
        case .forget(let text):
            pendingDeletions.remove(id)
            var transaction = MetadataTransaction()
            transaction.changes.append(.delete(key: StoreKey.former(id)))
            decide(
                text, event: .plain(.retainedCopy), group: record.group, operation: id,
                shard: record.shard, now: now, into: &effects)
            store(transaction, then: .nothing, into: &effects)
            for waiting in operations.open where [.forming, .merging].contains(waiting.record.step)
            {
                operations.wake(waiting.record.id)
            }
            return
        }
        pendingDeletions.update(id) { $0 = release }
    }

    // MARK: Retired replicas

    mutating func sweepRetired(now: Instant, into effects: inout ControllerEffects) {
        guard now >= pendingDeletions.retiredLookAt else { return }
        pendingDeletions.retiredLookAt = now + settings.commandTimeout
        let commands = RetiredReplicaSweep(cluster: self, pending: pendingDeletions).commands(
            now: now)
        perform(commands, now: now, into: &effects)
    }

    /// Handles the report of a replica that is not in the map. It is either new or retired.
    mutating func observeExtra(
        _ report: ReplicaReport, of node: NodeID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        if pendingDeletions.retired[report.replica] == nil,
            let returned = RetiredReplica(returned: report, on: node, ids: ids, in: self)
        {
            pendingDeletions.keep(returned)
            pendingDeletions.retiredLookAt = .origin
        }
        guard pendingDeletions.retired[report.replica] == nil else {
            return pendingDeletions.hear(
                LogEnd(term: report.lastTerm, index: report.lastIndex), of: report.replica)
        }
        guard let record = operations.working(on: report.group)?.record,
            record.new.replica == report.replica, record.new.node == node
        else { return }
        groups.keep(newcomer: report)
        operations.wake(record.id)
    }

    /// The replicas that returned to a group which went on without them, each with a lower bound of the log
    /// entries that only it has. Those may include acknowledged writes.
    public var stranded: [(replica: RetiredReplica, entries: UInt64)] {
        pendingDeletions.retired.elements.compactMap { replica in
            guard let end = replica.end, let last = pendingDeletions.ends[replica.replica],
                last > end
            else { return nil }
            let common = min(last.index, end.index)
            return (replica, max(1, last.index.rawValue - common.rawValue))
        }
    }

    /// Lets the nodes delete the replicas that a recovered group went on without.
    mutating func release(
        strandedOf id: GroupID, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        var replicas = pendingDeletions.retired.elements.filter { $0.group == id && $0.end != nil }
        guard !replicas.isEmpty else {
            throw DatabaseError(
                .refused, "group \(id) has no old replicas retained from a quorum recovery")
        }
        var transaction = MetadataTransaction()
        for index in replicas.indices {
            replicas[index].end = nil
            let replica = replicas[index]
            transaction.put(StoreKey.retired(replica.replica)) { replica.encode(into: &$0) }
        }
        decide(
            "the old replicas retained from the quorum recovery of group \(id) may be deleted: "
                + "\(OperationRecord.operatorReason)",
            event: .plain(.retainedCopy),
            nodes: replicas.map(\.node), group: id, now: now, into: &effects)
        store(transaction, then: .letGo(replicas, request), into: &effects)
    }

    mutating func removalOutcome(
        _ id: ReplicaID, _ error: DatabaseError?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard error == nil, let replica = pendingDeletions.remove(id) else { return }
        rules.observe(.replicaDeleted(replica.group), now: now)
        var transaction = MetadataTransaction()
        transaction.changes.append(.delete(key: StoreKey.retired(id)))
        decide(
            "\(name(replica.node)) has deleted its retired replica \(id) of group \(replica.group)",
            event: .plain(.retainedCopy),
            nodes: [replica.node], group: replica.group, now: now, into: &effects)
        store(transaction, then: .nothing, into: &effects)
    }
}
