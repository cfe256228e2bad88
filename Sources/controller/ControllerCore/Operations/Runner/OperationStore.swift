import KVBase
import ShardCore

/// Stores the changes of operations. A step is stored before it runs, and a change takes effect once it is durable.
enum OperationStore {
    /// Gives a new operation its ID and stores it. Its first step runs once it is durable.
    static func begin(
        _ change: OperationChange, request: RequestID?, _ decision: String,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        var change = change
        if change.record.id == .none {
            (change.record.id, change.usesIDs) = (cluster.operations.takeID(), true)
        }
        let at = cluster.wallClock(cluster.now)
        change.record.startedAt = at
        change.record.changedAt = at
        cluster.operations.begin(change.record, for: request, now: cluster.now)
        let reason = change.record.reason
        // The reasons of rules are clauses; those of requests and parts are not.
        let cause =
            reason == OperationRecord.operatorReason || change.record.parent != .none
            ? " (\(reason))" : ", because \(reason)"
        let event: ClusterEvent.Plain =
            change.record.step == .proposed ? .operationProposed : .operationStarted
        log(decision + cause, .plain(event), about: change.record, cluster, &outbox)
        save(change, &cluster, &outbox)
    }

    static func begin(
        _ new: NewOperation, request: RequestID?, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        begin(new.change, request: request, new.description, &cluster, &outbox)
    }

    /// Stores the next state of an operation, together with the rest of `change`. The operation does not advance until
    /// that is durable.
    static func save(
        _ change: OperationChange, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        var change = change
        let id = change.record.id
        change.record.changedAt = cluster.wallClock(cluster.now)
        if change.record.isFinished { change.record.endedAt = change.record.changedAt }
        var transaction = MetadataTransaction()
        transaction.put(StoreKey.operation(id)) { change.record.encode(into: &$0) }
        ShardHistories.record(change.record, in: &transaction, &cluster)
        if change.usesIDs {
            transaction.put(cluster.ids)
            transaction.put(StoreKey.nextOperation) { $0.write(cluster.operations.next) }
        }
        if let group = change.group {
            cluster.groups.update(group.group.id) { $0.isStoring = true }
        }
        // No other plan may count a node as a spare once it is chosen. A new spare counts only when it is stored.
        for node in change.nodes where !node.isSpare {
            cluster.nodes.update(node.id) { $0.record.isSpare = false }
        }
        // A change of colocation that is stored next copies the table's record from memory, and would undo this one.
        for table in change.alteredTables {
            cluster.tables.applyStored(table)
            outbox.publish(.table(table))
        }
        change.write(into: &transaction)
        if change.record.isFinished {
            let old = cluster.operations.removeOldest(
                cluster: cluster.clusterID, wallClock: change.record.changedAt)
            transaction.changes += old.map { .delete(key: StoreKey.operation($0)) }
        }
        for command in cluster.operations.store(change.record) { outbox.forget(command) }
        cluster.storingOperations.append(change.record)
        outbox.store(transaction, then: .operation(change))
    }

    /// Ends an operation in the final step `step`, and logs `outcome`. If `event` is nil, a generic event for that step
    /// is logged.
    static func finish(
        _ change: OperationChange, as step: OperationRecord.Step, _ outcome: String,
        event: ClusterEvent? = nil, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        var change = change
        change.record.step = step
        change.record.outcome = outcome
        let end: ClusterEvent.Plain =
            step == .done
            ? .operationDone : step == .failed ? .operationFailed : .operationCancelled
        log(
            "\(step.predicate): \(outcome)", event ?? .plain(end), about: change.record, cluster,
            &outbox)
        save(change, &cluster, &outbox)
    }

    private static func log(
        _ text: String, _ event: ClusterEvent, about record: OperationRecord,
        _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        outbox.decide(
            "operation \(record.id) \(text)", event: event,
            nodes: [record.old.node, record.new.node].filter { $0 != .none }, group: record.group,
            operation: record.id, shard: record.work?.shard ?? .none, in: cluster)
    }

    /// Applies a change that is now durable, answers the requests that waited for it, and runs the next step.
    static func didStore(
        _ change: OperationChange, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        let id = change.record.id
        cluster.storingOperations.removeFirst()
        let requests = cluster.operations.stored(change.record, now: now)
        for node in change.nodes {
            cluster.nodes.update(node.id) { $0.record.isSpare = node.isSpare }
            if let record = cluster.nodes[node.id]?.record { outbox.publish(.node(record)) }
        }
        for replica in change.retired { cluster.pendingDeletions.add(replica) }
        // A repair that cancelled the copy may need its node in the next pass.
        if change.record.step == .cancelled, !change.retired.isEmpty {
            cluster.pendingDeletions.retiredSweepAt = now
        }
        if let shard = change.former { cluster.pendingDeletions.add(shard) }
        if change.held != .none { cluster.nodes.update(change.held) { $0.isHeld = true } }
        for node in change.released { cluster.nodes.update(node) { $0.isHeld = false } }
        for (node, weight) in change.weights { cluster.nodes.update(node) { $0.weight = weight } }
        for table in change.swappedTables { publishSwapped(table, &cluster, &outbox) }
        adopt(change.shards, removed: change.removedShards, &cluster, &outbox)
        if let table = change.hiddenTable { cluster.tables.applyStored(table) }
        for shard in change.hidden { cluster.shards.set(shard) }
        GroupBuilder.formed(change.newGroups, &cluster, &outbox)
        if let group = change.group {
            GroupSupervisor.adopt(placementsOf: group, &cluster, &outbox)
            GroupSupervisor.supervise(group.group.id, &cluster, &outbox)
        }
        OwnerNotifier.adopt(change.owners, &cluster)
        if change.record.isFinished {
            cluster.rules.observe(.operationEnded(change.record), now: now)
        }
        for request in requests { outbox.respond(request, .success(id)) }
        OperationRunner.advance(id, &cluster, &outbox)
        if change.record.isFinished, change.record.parent != .none {
            cluster.operations.update(change.record.parent) { $0.sendAgainAt = .origin }
            OperationRunner.advance(change.record.parent, &cluster, &outbox)
        }
    }

    /// Applies stored shard changes to the controller's memory, and publishes them in the cluster map.
    private static func adopt(
        _ changed: [Shard], removed: [Shard], _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        cluster.loads.follow(changed, in: cluster.shards, now: cluster.now)
        cluster.shards.change(changed, removed: removed)
        for shard in removed {
            cluster.loads.forget(shard.id)
            outbox.publish(.shardRemoved(shard.id, shard.table))
        }
        for shard in changed { outbox.publish(.shard(shard)) }
    }

    /// Applies and publishes a swapped table's record, in one map update with the owners of its quorum shards, which
    /// were withheld from routers during the swap.
    private static func publishSwapped(
        _ table: Table, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        cluster.tables.applyStored(table)
        cluster.tables.reserve(table)
        outbox.publish(.table(table))
        for status in cluster.owners.elements where cluster.shards[status.shard]?.table == table.id
        {
            outbox.publish(.owners(status.shard, status.placement))
        }
    }
}
