import KVBase
import QuorumCore
import ShardCore
import ValueCore

/// Exchanges the names of two tables (docs/internals/operations.md).
///
/// Invariant: the names change only after the groups reject the old epochs, and no map shows the new epochs with the
/// old names unless the swap was aborted.
struct TableSwap: OperationMachine {
    enum Step: Sendable {
        /// The groups raise the epochs of both tables. Clients wait until the new names are stored.
        case fenceTables
        /// The tables serve under their new names, and the name reservations in `_keys` are updated to match.
        case claimNames
        /// The swap was aborted, so the tables keep their names. Epochs cannot decrease, so they are still raised.
        case rollBack
    }

    /// How long fencing may take before the swap is aborted. It is below the routers' default
    /// request timeout, so that an abort fails no request to a healthy group.
    static let timeout = Nanoseconds.seconds(4)
    private static let repeatInterval = Nanoseconds.milliseconds(250)

    let step: Step
    private let swap: SwapRecord
    /// Whether the step has stored the shards' new epochs, if it needs to, and listed the commands to send.
    private(set) var hasStarted = false
    /// The epoch raises and name reservations that groups have not confirmed yet, each with the time at which its
    /// command is next due.
    private var pending: [(subject: PendingCommands.Subject, dueAt: Instant)] = []
    /// The shards of quorum tables whose replicas must confirm their new placements, which `OwnerNotifier` sends them.
    private var quorumShards: [ShardID] = []

    init(_ swap: SwapRecord, at stored: OperationRecord.Step) {
        self.swap = swap
        step = stored == .switching ? .fenceTables : stored == .naming ? .claimNames : .rollBack
    }

    static func start(_ plan: SwapPlan, owners: Owners) -> NewOperation {
        var record = OperationRecord(kind: .swapTables, step: .switching)
        record.swap = plan.swap
        let placements = plan.shards.compactMap { owners[$0.id] }.map {
            $0.record.with($0.placement.following())
        }
        return NewOperation(
            change: OperationChange(record: record, owners: placements),
            description: "swaps tables \(plan.swap.first.name) and \(plan.swap.second.name)")
    }

    // MARK: Steps

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some TableSwapCluster, now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        if !hasStarted {
            let batch = step == .fenceTables ? [] : unpublishedShards(in: cluster)
            guard batch.isEmpty else {
                // A reconciliation may be changing the same records.
                if cluster.isStoringReconciliation { return [] }
                return [.store(OperationChange(record: record, shards: batch))]
            }
            listCommands(in: cluster)
        }
        let obstacle = obstacle(in: cluster)
        let actions = sendDueCommands(in: cluster, now: now) + [.note(obstacle ?? "")]
        switch (step, obstacle) {
        case (.fenceTables, _) where cluster.operations.quorumRecovery != nil:
            return actions + abort(record, "an unsafe quorum recovery began")
        case (.fenceTables, let obstacle?) where now - operation.progressedAt >= Self.timeout:
            return actions + abort(record, obstacle)
        case (_, .some): return actions
        case (.fenceTables, nil): return actions + exchangeNames(record, in: cluster, now: now)
        case (.claimNames, nil):
            let outcome =
                "tables \(swap.first.name) and \(swap.second.name) exchanged their names; to undo: "
                + swap.command
            return actions + [.end(record, as: .done, outcome)]
        case (.rollBack, nil):
            let end: OperationRecord.Step = record.isCancelled ? .cancelled : .failed
            return actions + [.end(record, as: end, record.outcome)]
        }
    }

    private func exchangeNames(
        _ record: OperationRecord, in cluster: some TableSwapCluster, now: Instant
    ) -> [OperationAction] {
        var change = OperationChange(record: record, shards: unpublishedShards(in: cluster))
        change.record.step = .naming
        let sets = cluster.tables.colocated
        change.swappedTables = swap.exchanged(at: cluster.wallClock(now)) { id in
            let members = sets.memberIDs(with: id)
            return members.count > 1
                && (sets.awaitsReunion(id) || cluster.shards.onlyGroup(of: Set(members)) != nil)
        }
        return [
            .expectClaim(of: swap.first.id, underNameOf: swap.second.id),
            .expectClaim(of: swap.second.id, underNameOf: swap.first.id), .store(change),
        ]
    }

    /// Returns the next batch of the tables' shards that are not stored with the swap's epoch yet, set to that epoch. A
    /// batch is no larger than the transaction that creates a table.
    private func unpublishedShards(in cluster: some TableSwapCluster) -> [Shard] {
        guard swap.first.quorum == nil else { return [] }
        let bytesMax = cluster.settings.splitBytesMax
        var batch: [Shard] = []
        var bytes = 0
        for var shard in cluster.shards.elements
        where swap.includes(shard.table) && shard.epoch < swap.epoch {
            shard.epoch = swap.epoch
            batch.append(shard)
            bytes += shard.range.byteCount
            if batch.count == Limits.initialShardsMax || bytes >= bytesMax { break }
        }
        return batch
    }

    /// Returns a description of the confirmation that the step still waits for, or nil if the step is complete.
    private func obstacle(in cluster: some TableSwapCluster) -> String? {
        let tables = cluster.tables
        for (subject, _) in pending {
            switch subject {
            case .epoch(let table, let group)
            where tables.isActive(table) && cluster.groups[group] != nil:
                return "group \(group) has not confirmed the new epoch"
            case .name(let table)
            where tables.isActive(table) && tables.id(named: Table.keyspace) != nil:
                return "the tables are swapped, but \(Table.keyspace) has not recorded it yet"
            default: continue
            }
        }
        guard let policy = swap.first.quorum else { return nil }
        return quorumShards.compactMap { cluster.owners[$0] }
            .first { !$0.placement.fencesEarlierEpochs(stored: $0.settled, policy) }
            .map { "too few replicas of group \($0.group) have confirmed the new epoch" }
    }

    // MARK: Commands

    private mutating func listCommands(in cluster: some TableSwapCluster) {
        hasStarted = true
        guard step != .claimNames else {
            pending = swap.ids.map { (.name($0), .origin) }
            return
        }
        let shards = cluster.shards.elements.filter { swap.includes($0.table) }
        if swap.first.quorum == nil {
            var seen: Set<PendingCommands.Subject> = []
            pending = shards.map { PendingCommands.Subject.epoch($0.table, in: $0.group) }
                .filter { seen.insert($0).inserted }.map { ($0, .origin) }
        } else if step == .fenceTables {
            quorumShards = shards.map(\.id)
        }
    }

    private mutating func sendDueCommands(in cluster: some TableSwapCluster, now: Instant)
        -> [OperationAction]
    {
        let tables = cluster.tables
        var actions: [OperationAction] = []
        for (index, (subject, dueAt)) in pending.enumerated() where dueAt <= now {
            switch subject {
            case .epoch(let table, let group) where tables.isActive(table):
                // A recovered group may hold outdated shards, which only their epochs reveal.
                guard cluster.operations.quorumRecovery == nil, let leader = cluster.serving(group)
                else {
                    continue
                }
                let raise = NodeCommand.Action.shard(group, .raiseEpoch(table, to: swap.epoch))
                actions.append(.request(raise, to: leader, about: subject))
            case .name(let id) where tables.isActive(id):
                // While `_keys` is being created, it may still claim the names from before the swap.
                guard let table = tables[id], let keys = tables.id(named: Table.keyspace),
                    tables.isActive(keys)
                else { continue }
                actions += cluster.nameClaims(for: [table]).map(\.request)
            default: continue
            }
            pending[index].dueAt = now + Self.repeatInterval
        }
        return actions
    }

    mutating func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: some TableSwapCluster, now: Instant
    ) -> [OperationAction] {
        var actions: [OperationAction] = []
        if case .name(let table) = subject {
            actions = [.expectClaim(of: outcome.error?.table, underNameOf: table)]
            // Another table still reserves the name. The next attempt replaces that reservation.
            if outcome.error?.table != nil { return actions }
        }
        // A value under the name can only come from a quorum recovery, which reports it. Retrying would not end.
        guard outcome.error.map({ [.wrongKind, .tableExists].contains($0.code) }) ?? true else {
            return actions
        }
        pending.removeAll { $0.subject == subject }
        return actions + [.forgetCommands(about: subject), .wake]
    }

    // MARK: Aborting

    func obstacleToCancel(_ operation: OperationSnapshot, in cluster: some TableSwapCluster)
        -> DatabaseError?
    {
        let record = operation.record
        guard step != .fenceTables, !record.isCancelled else { return nil }
        return DatabaseError(
            .refused,
            step == .claimNames
                ? "operation \(record.id) has already swapped the tables; to undo: \(swap.command)"
                : "operation \(record.id) is already being rolled back")
    }

    func cancel(_ operation: OperationSnapshot, in cluster: some TableSwapCluster, now: Instant)
        -> [OperationAction]
    {
        abort(operation.record, "stopped by the operator")
    }

    private func abort(_ record: OperationRecord, _ reason: String) -> [OperationAction] {
        var change = OperationChange(record: record, swappedTables: [swap.first, swap.second])
        change.record.step = .declining
        change.record.outcome = "the tables keep their names: \(reason)"
        let text = "operation \(record.id) is being rolled back: \(reason)"
        return [.log(text, .plain(.operationAborting)), .store(change)]
    }
}

extension OperationStatus {
    /// Whether the operation is an aborted swap that only waits for a group. It must not prevent
    /// dropping the tables of a lost group.
    var permitsDrop: Bool {
        (machine as? TableSwap).map { $0.step == .rollBack && $0.hasStarted } ?? false
    }
}
