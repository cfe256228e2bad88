// Exchanges the names of two tables (docs/internals/operations.md).
//
// Invariant: the names change only after the groups reject the old epochs, and no map shows the new epochs with the
// old names unless the swap was aborted.

import KVBase
import QuorumCore
import ShardCore

extension Controller {
    /// Below the routers' default request timeout, so that an abort fails no request to a healthy group.
    static let swapTimeout = Nanoseconds.seconds(4)
    private static let swapRepeatInterval = Nanoseconds.milliseconds(250)

    mutating func start(
        _ plan: SwapPlan, request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) {
        var record = OperationRecord(
            id: operations.takeID(), kind: .swapTables, step: .switching, group: .none,
            old: .nowhere, new: .nowhere)
        record.swap = plan.swap
        let placements = plan.shards.compactMap { owners[$0.id] }.map {
            $0.record.with($0.placement.following())
        }
        begin(
            OperationChange(record: record, owners: placements, usesIDs: true), request: request,
            "swaps tables \(plan.swap.first.name) and \(plan.swap.second.name)", now: now,
            into: &effects)
    }

    mutating func pumpSwap(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        var record = status.record
        guard let swap = record.swap else { return }
        if status.swap == nil, record.step != .switching {
            let batch = unpublishedShards(of: swap)
            guard batch.isEmpty else {
                // A reconciliation may be changing the same records.
                guard !outbox.isStoring({ $0.kind == .reconcile }) else { return }
                return save(
                    OperationChange(record: record, shards: batch), now: now, into: &effects)
            }
        }
        var progress = status.swap ?? tasks(of: swap, in: record.step)
        send(&progress, of: swap, record.id, now: now)
        operations.update(record.id) { $0.swap = progress }
        let obstacle = obstacle(to: progress, of: swap)
        operations.note(obstacle ?? "", of: record.id)
        switch (record.step, obstacle) {
        case (.switching, _) where operations.quorumRecovery != nil:
            abortSwap(record, "an unsafe quorum recovery began", now: now, into: &effects)
        case (.switching, let obstacle?) where now - status.reachedAt >= Self.swapTimeout:
            abortSwap(record, obstacle, now: now, into: &effects)
        case (_, .some): break
        case (.switching, nil):
            record.step = .naming
            tables.claims.expect(swap.first.id, underNameOf: swap.second.id)
            tables.claims.expect(swap.second.id, underNameOf: swap.first.id)
            var change = OperationChange(record: record, shards: unpublishedShards(of: swap))
            change.swappedTables = swap.exchanged(at: wallClock(now)) { id in
                let members = tables.colocated.memberIDs(with: id)
                return members.count > 1
                    && (tables.colocated.awaitsReunion(id)
                        || shards.onlyGroup(of: Set(members)) != nil)
            }
            save(change, now: now, into: &effects)
        case (.naming, nil):
            finish(
                OperationChange(record: record), as: .done,
                "tables \(swap.first.name) and \(swap.second.name) exchanged their names; to undo: "
                    + swap.command, now: now, into: &effects)
        case (_, nil):
            finish(
                OperationChange(record: record), as: record.isCancelled ? .cancelled : .failed,
                record.outcome, now: now, into: &effects)
        }
    }

    /// Epochs never decrease, so the tables resume service with the new epochs and their old names.
    mutating func abortSwap(
        _ record: OperationRecord, _ reason: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let swap = record.swap else { return }
        var change = OperationChange(record: record)
        change.record.step = .declining
        change.record.outcome = "the tables keep their names: \(reason)"
        change.swappedTables = [swap.first, swap.second]
        decide(
            "operation \(record.id) is being rolled back: \(reason)",
            event: .plain(.operationAborting),
            operation: record.id, now: now, into: &effects)
        save(change, now: now, into: &effects)
    }

    /// Publishes the stored names, in one map update with the placements that were withheld.
    mutating func publish(swapped: [Table]) {
        for table in swapped {
            tables.keep(table)
            tables.reserve(table)
            outbox.publish(.table(table))
            for status in owners.elements where shards[status.shard]?.table == table.id {
                outbox.publish(.owners(status.shard, status.placement))
            }
        }
    }

    mutating func swapOutcome(_ id: OperationID, _ outcome: CommandOutcome) {
        if case .claimName(let table) = operations[id]?.swap?.task(of: outcome.id),
            tables.claims.shouldRepeat(table, after: outcome.error)
        {
            return
        }
        // A value under the name can only come from a quorum recovery, which reports it. Retrying would not end.
        guard outcome.error.map({ [.wrongKind, .tableExists].contains($0.code) }) ?? true else {
            return
        }
        operations.update(id) { status in
            for command in status.swap?.confirm(outcome.id) ?? [] { outbox.forget(command) }
        }
        operations.wake(id)
    }

    /// Shards with their new epoch, at most as many as the transaction that creates a table may hold.
    private func unpublishedShards(of swap: SwapRecord) -> [Shard] {
        guard swap.first.quorum == nil else { return [] }
        var batch: [Shard] = []
        var bytes = 0
        for var shard in shards.elements
        where swap.includes(shard.table) && shard.epoch < swap.epoch {
            shard.epoch = swap.epoch
            batch.append(shard)
            bytes += shard.range.byteCount
            if batch.count == Limits.initialShardsMax || bytes >= settings.splitBytesMax { break }
        }
        return batch
    }

    private func tasks(of swap: SwapRecord, in step: OperationRecord.Step) -> SwapProgress {
        guard step != .naming else { return SwapProgress(swap.ids.map { .claimName($0) }) }
        let own = shards.elements.filter { swap.includes($0.table) }
        guard swap.first.quorum != nil else {
            return SwapProgress(own.map { .raiseEpoch($0.table, in: $0.group) })
        }
        // `tellOwners` delivers the placements.
        return SwapProgress([], quorumShards: step == .switching ? own.map(\.id) : [])
    }

    private mutating func send(
        _ progress: inout SwapProgress, of swap: SwapRecord, _ id: OperationID, now: Instant
    ) {
        for task in progress.due(at: now) where tables.isActive(task.table) {
            var sent: UInt64?
            switch task {
            case .raiseEpoch(let table, let group):
                // A recovered group may hold outdated shards, which only their epochs reveal.
                guard operations.quorumRecovery == nil, let leader = serving(group) else {
                    continue
                }
                sent = outbox.command(
                    leader, .shard(group, .raiseEpoch(table, to: swap.epoch)), .operation(id))
            case .claimName(let table):
                guard let table = tables[table], areNamesClaimed else { continue }
                sent = claimAgain([table]) { _ in .operation(id) }.first
            }
            if let old = progress.didSend(
                task, as: sent ?? 0, repeatAt: now + Self.swapRepeatInterval)
            {
                outbox.forget(old)
            }
        }
    }

    /// While `_keys` is being created, it may still claim the names from before the swap.
    private var areNamesClaimed: Bool {
        tables.id(named: Table.ofNames).map(tables.isActive) ?? false
    }

    /// What the step still waits for.
    private func obstacle(to progress: SwapProgress, of swap: SwapRecord) -> String? {
        for task in progress.pending where tables.isActive(task.table) {
            switch task {
            case .raiseEpoch(_, let group) where groups[group] != nil:
                return "group \(group) has not confirmed the new epoch"
            case .claimName where tables.id(named: Table.ofNames) != nil:
                return "the tables are swapped, but \(Table.ofNames) has not recorded it yet"
            default: continue
            }
        }
        guard let terms = swap.first.quorum else { return nil }
        return progress.quorumShards.compactMap { owners[$0] }
            .first { !$0.placement.fencesEarlierEpochs(stored: $0.settled, terms) }
            .map { "too few replicas of group \($0.group) have confirmed the new epoch" }
    }
}
