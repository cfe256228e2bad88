// Stores the changes of operations. A step is stored before it runs, and a change takes effect once it is durable.

import KVBase
import ShardCore

extension Controller {
    /// Gives a new operation its ID and stores it. Its first step runs once it is durable.
    mutating func begin(
        _ change: OperationChange, request: RequestID?, _ decision: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        var change = change
        if change.record.id == .none {
            (change.record.id, change.usesIDs) = (operations.takeID(), true)
        }
        let at = wallClock(now)
        change.record.startedAt = at
        change.record.changedAt = at
        operations.begin(change.record, for: request, now: now)
        let reason = change.record.reason
        // The reasons of rules are clauses; those of requests and parts are not.
        let cause =
            reason == OperationRecord.operatorReason || change.record.parent != .none
            ? " (\(reason))" : ", because \(reason)"
        decide(
            "operation \(change.record.id) \(decision)\(cause)",
            event: .plain(change.record.step == .proposed ? .operationProposed : .operationStarted),
            nodes: [change.record.old.node, change.record.new.node].filter { $0 != .none },
            group: change.record.group, operation: change.record.id,
            shard: change.record.work?.shard ?? .none, now: now, into: &effects)
        save(change, now: now, into: &effects)
    }

    mutating func begin(
        _ new: NewOperation, request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        begin(new.change, request: request, new.description, now: now, into: &effects)
    }

    /// Stores the next state of an operation. Nothing is done for it before that is durable.
    mutating func save(
        _ change: OperationChange, now: Instant, into effects: inout ControllerEffects
    ) {
        var change = change
        let id = change.record.id
        change.record.changedAt = wallClock(now)
        if change.record.isFinished { change.record.endedAt = change.record.changedAt }
        var transaction = MetadataTransaction()
        transaction.put(StoreKey.operation(id)) { change.record.encode(into: &$0) }
        keepHistory(of: change.record, now: now, in: &transaction)
        if change.usesIDs {
            transaction.put(ids)
            transaction.put(StoreKey.nextOperation) { $0.write(operations.next) }
        }
        if let group = change.group { groups.update(group.group.id) { $0.isStoring = true } }
        // No other plan may count a node as a spare once it is chosen. A new spare counts only when it is stored.
        for node in change.nodes where !node.isSpare {
            nodes.update(node.id) { $0.record.isSpare = false }
        }
        change.write(into: &transaction)
        if change.record.isFinished {
            for old in operations.removeOldest(cluster: cluster, wallClock: wallClock(now)) {
                transaction.changes.append(.delete(key: StoreKey.operation(old)))
            }
        }
        for command in operations.store(change.record) { outbox.forget(command) }
        store(transaction, then: .operation(change), into: &effects)
    }

    /// Ends an operation. If `event` is nil, the event log gets a generic one.
    mutating func finish(
        _ change: OperationChange, as step: OperationRecord.Step, _ outcome: String,
        event: ClusterEvent? = nil, now: Instant, into effects: inout ControllerEffects
    ) {
        var change = change
        change.record.step = step
        change.record.outcome = outcome
        let end: ClusterEvent.Plain =
            step == .done
            ? .operationDone : step == .failed ? .operationFailed : .operationCancelled
        decide(
            "operation \(change.record.id) \(step.predicate): \(outcome)",
            event: event ?? .plain(end),
            nodes: [change.record.old.node, change.record.new.node].filter { $0 != .none },
            group: change.record.group, operation: change.record.id,
            shard: change.record.work?.shard ?? .none, now: now, into: &effects)
        save(change, now: now, into: &effects)
    }

    /// Applies a change that is now durable, answers the requests that waited for it, and runs the next step.
    mutating func operationStored(
        _ change: OperationChange, now: Instant, into effects: inout ControllerEffects
    ) {
        let id = change.record.id
        let requests = operations.stored(change.record, now: now)
        for node in change.nodes {
            nodes.update(node.id) { $0.record.isSpare = node.isSpare }
            if let record = nodes[node.id]?.record { outbox.publish(.node(record)) }
        }
        for replica in change.retired { pendingDeletions.keep(replica) }
        // A repair that cancelled the copy may need its node in the next pass.
        if change.record.step == .cancelled, !change.retired.isEmpty {
            pendingDeletions.retiredLookAt = now
        }
        if let shard = change.former { pendingDeletions.keep(shard) }
        if change.held != .none { nodes.update(change.held) { $0.isHeld = true } }
        for node in change.released { nodes.update(node) { $0.isHeld = false } }
        for (node, weight) in change.weights { nodes.update(node) { $0.weight = weight } }
        for table in change.swappedTables { publishSwapped(table) }
        adopt(change.shards, removed: change.removedShards, now: now)
        if let table = change.hiddenTable { tables.keep(table) }
        for shard in change.hidden { shards.set(shard) }
        formed(change.newGroups, now: now)
        if let group = change.group {
            takeOver(placementsOf: group, now: now)
            consider(group.group.id, now: now, into: &effects)
        }
        keep(change.owners)
        if change.record.isFinished { rules.observe(.operationEnded(change.record), now: now) }
        for request in requests { outbox.respond(request, .success(id)) }
        advanceOperation(id, now: now, into: &effects)
        if change.record.isFinished, change.record.parent != .none {
            operations.update(change.record.parent) { $0.sendAgainAt = .origin }
            advanceOperation(change.record.parent, now: now, into: &effects)
        }
    }

    /// Adopts stored shards, and publishes them in the map.
    mutating func adopt(_ changed: [Shard], removed: [Shard], now: Instant) {
        loads.follow(changed, in: shards, now: now)
        shards.change(changed, removed: removed)
        for shard in removed {
            loads.forget(shard.id)
            outbox.publish(.shardRemoved(shard.id, shard.table))
        }
        for shard in changed { outbox.publish(.shard(shard)) }
    }
}
