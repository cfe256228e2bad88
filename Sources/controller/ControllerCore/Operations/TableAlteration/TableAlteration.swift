import KVBase
import ShardCore

/// Changes the engine or the replica count of tables (docs/internals/operations.md). Both are properties of a group,
/// so every shard moves to a group of the wanted kind. Each move is a *part* (child operation), and they run one at a
/// time. No other operation may split, move or merge the tables' shards meanwhile.
///
/// The stored step `moving` goes forward. After a cancellation, `declining` moves the shards back in the same way.
/// What is left to move follows from the shards' groups, so a new controller finds the same next move.
///
/// A table's record never claims more replicas than one of its shards has, because clients and metadata recovery rely
/// on that number. So a lower count is stored at the start, and a higher count or another engine at the end.
struct TableAlteration: OperationMachine {
    /// Since when every attempt to start the next move of a rollback has been refused, or nil if the last one was not.
    private var refusedSince: Instant?

    static func start(_ plan: AlterationPlan) -> NewOperation {
        var change = OperationChange(record: OperationRecord(kind: .alterTables, step: .moving))
        let previous = GroupKind(plan.tables[0])
        change.record.alteration = AlterationRecord(
            tables: plan.tables.map(\.id), previous: previous, goal: plan.goal)
        if plan.goal.replicas < previous.replicas {
            let lowered = GroupKind(engine: previous.engine, replicas: plan.goal.replicas)
            change.alteredTables = plan.tables.map { $0.with(lowered) }
        }
        let remarks = ["\(quantity(plan.bytes)) to copy"] + plan.warnings
        return NewOperation(
            change: change, description: "\(plan.summary), " + remarks.joined(separator: "; "))
    }

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some TableAlterationCluster, now: Instant
    ) -> [OperationAction] {
        let record = operation.record
        guard let alteration = record.alteration else { return [] }
        let part = cluster.operations.elements.first {
            $0.record.parent == record.id && $0.record.id > alteration.lastPart
        }
        if let part = part?.record {
            return part.isFinished
                ? Self.account(for: part, in: record, alteration, cluster) : [.measure(.idle)]
        }
        if record.isCancelled, record.step == .moving { return Self.beginRollback(record) }
        guard !record.isPaused else { return [.measure(.idle)] }
        guard operation.isDue else { return [] }
        let since = refusedSince.take() ?? now
        do throws(DatabaseError) {
            guard let plan = try cluster.nextMove(of: record, now: now) else {
                return [Self.complete(record, alteration, in: cluster)]
            }
            let actions = try ShardAdmission.start(
                plan, origin: record.origin, reason: "part of operation \(record.id)",
                isProposal: false, parent: record.id, in: cluster)
            return [.note("")] + actions
        } catch {
            // Going forward, the operator can still cancel. A rollback must end by itself, or it would block the tables.
            if record.step == .declining {
                guard now - since <= cluster.settings.stallTimeout else {
                    return [Self.abandonRollback(record, alteration, error.message, in: cluster)]
                }
                refusedSince = since
            }
            return [.wait(until: now + cluster.settings.commandTimeout), .note(error.message)]
        }
    }

    /// Stores the cancellation and nothing else. The running part notices it, and rolls itself back.
    func cancel(_ operation: OperationSnapshot, in cluster: some ClusterState, now: Instant)
        -> [OperationAction]
    {
        [.store(OperationChange(record: operation.record))]
    }

    /// Stores the outcome of a finished part. If its shard did not move, the operation pauses: repeating the move could
    /// fail forever or overrule the operator who cancelled it, and a rollback would discard all earlier moves.
    private static func account(
        for part: OperationRecord, in record: OperationRecord, _ alteration: AlterationRecord,
        _ cluster: some ClusterState
    ) -> [OperationAction] {
        var (next, alteration) = (record, alteration)
        var actions: [OperationAction] = []
        alteration.lastPart = part.id
        next.outcome = ""
        let setback = "its move, operation \(part.id), \(part.step.predicate): \(part.outcome)"
        if part.step == .done, let work = part.work {
            alteration.movedShards += 1
            alteration.movedBytes += work.bytes
            let route = AlterationRecord.Route(source: work.source, target: work.target)
            if record.step == .moving, !alteration.routes.contains(route) {
                alteration.routes.append(route)
            }
        } else if record.step == .declining {
            return [abandonRollback(record, alteration, setback, in: cluster)]
        } else if !record.isCancelled {
            (next.isPaused, next.outcome) = (true, setback)
            let text =
                "operation \(record.id) is paused: \(setback); continue with: kvctl ops resume "
                + "\(record.id), roll back with: kvctl ops cancel \(record.id)"
            actions.append(.log(text, .plain(.operationPaused)))
        }
        next.alteration = alteration
        return actions + [.store(OperationChange(record: next))]
    }

    private static func beginRollback(_ record: OperationRecord) -> [OperationAction] {
        var next = record
        next.step = .declining
        next.alteration?.movedShards = 0
        next.alteration?.movedBytes = 0
        let text = "operation \(record.id) is rolling back: the shards that have moved go back"
        return [.log(text, .plain(.operationAborting)), .store(OperationChange(record: next))]
    }

    /// Ends the operation once no move is left, and stores what the tables have become.
    private static func complete(
        _ record: OperationRecord, _ alteration: AlterationRecord, in cluster: some ClusterState
    ) -> OperationAction {
        let isRollback = record.step == .declining
        let kind = isRollback ? alteration.previous : alteration.goal
        let strays = cluster.shards(of: alteration.tables, outside: kind).count
        guard strays == 0 else {
            let cause = "no former group can take back \(plural(strays, "shard"))"
            return abandonRollback(record, alteration, cause, in: cluster)
        }
        let tables = alteration.tables.compactMap { cluster.tables[$0] }
        var change = OperationChange(record: record)
        change.alteredTables = tables.map { $0.with(kind) }
        let state = "all shards of \(Table.list(tables)) are in \(kind.description)"
        return isRollback
            ? .finish(change, as: .cancelled, outcome: "rolled back: \(state) again")
            : .finish(change, as: .done, outcome: state)
    }

    /// Ends a rollback that leaves shards in groups of both kinds. They all keep serving.
    private static func abandonRollback(
        _ record: OperationRecord, _ alteration: AlterationRecord, _ cause: String,
        in cluster: some ClusterState
    ) -> OperationAction {
        .end(
            record, as: .failed,
            "the rollback is incomplete: \(cause); complete it with: "
                + alteration.undoCommand(in: cluster.tables))
    }
}

extension AlterationRecord {
    /// Returns the `kvctl` command line that gives the tables their previous engine and replica count.
    func undoCommand(in catalog: Tables) -> String {
        let engine = previous.engine.description.lowercased()
        return Shell.kvctl(
            words: ["table", "set"] + tables.compactMap { catalog[$0]?.name },
            flags: ["--engine", engine, "--replicas", "\(previous.replicas)"])
    }
}
