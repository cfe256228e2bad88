// Operations on shards: how they begin, and the steps that concern one group: the cut, the merge.
// The move between two groups is a `ShardMove`.
//
// The stored step and the shards' records say where an operation stands; every command can be
// repeated (docs/internals/migration.md), so a controller that takes over repeats the step's.

import KVBase
import ShardCore

extension Controller {
    /// How long a planned handover waits for its groups to be ready, before it becomes a copy.
    private static let handoverPatience = Nanoseconds.seconds(5)

    func isWorkedOn(_ what: String, _ running: OperationStatus) -> DatabaseError {
        let id = running.record.id
        if operations.isHeldBack(running.record) {
            let paused = running.record.isPaused ? id : running.record.parent
            return DatabaseError(
                .refused,
                "operation \(id) (\(running.record.kind.words)) works on \(what) and is paused; "
                    + "continue with: kvctl ops resume \(paused), or stop it with: kvctl ops cancel \(paused)"
            )
        }
        return DatabaseError(
            .refused,
            "operation \(id) (\(running.record.kind.words), \(running.record.step.words)) is "
                + "in progress on \(what); wait for it, or stop it with: kvctl ops cancel \(id)")
    }

    // MARK: Starting

    /// Stores what was planned as an operation under way. `isProposal`: it waits to be applied.
    /// Refused when the world moved since it was planned.
    mutating func start(
        _ plan: ShardPlan, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, isProposal: Bool = false,
        parent: OperationID = .none, request: RequestID? = nil, now: Instant,
        into effects: inout ControllerEffects
    ) {
        do throws(DatabaseError) {
            try check(plan)
        } catch {
            if let request { outbox.answer(request, .failure(error)) }
            return decide(
                "refused \(plan.kind) of shard \(plan.shard.id): \(error.message)",
                event: .plain(.refused),
                shard: plan.shard.id, now: now, into: &effects)
        }
        if isProposal {
            let older = operations.elements.filter { status in
                status.isProposed && !status.isStoring && status.record.work != nil
            }
            let twins = older.filter { $0.record.work?.shard == plan.shard.id }
            let surplus = older.count - twins.count + 1 - settings.proposalsMax
            for status in twins + older.prefix(max(0, surplus)) {
                finish(
                    OperationChange(record: status.record), as: .cancelled,
                    "superseded by a later proposal", now: now, into: &effects)
            }
        }
        var record = OperationRecord(
            id: operations.takeID(), kind: plan.kind,
            step: isProposal ? .proposed : .forming, origin: origin, reason: reason,
            parent: parent, group: plan.work.source, old: .nowhere, new: .nowhere,
            work: plan.work)
        if plan.movesUpper || plan.kind == .split {
            let upper: ShardID = IDAllocators.take(&ids.shard)
            record.work?.upper = upper
            if plan.movesUpper { record.work?.moving = upper }
        }
        var change = OperationChange(record: record, usesIDs: true)
        // Before its spares leave the pool.
        let text = (isProposal ? "proposes: it " : "") + describe(plan)
        if !isProposal { form(plan.formsOn, for: &change, engine: plan.table.engine) }
        begin(
            change, request: request,
            text, now: now, into: &effects)
        if plan.choosesLeader {
            formations.add(plan.formsOn.map(\.node), for: record.id, among: operations)
        }
    }

    /// Adds the group that a plan forms to the transaction that starts it.
    private mutating func form(
        _ places: [Placement], for change: inout OperationChange, engine: EngineKind
    ) {
        guard !places.isEmpty else { return }
        let group = newGroup(on: places, engine: engine)
        let record = GroupRecord(group: group)
        groups.plan(record)
        change.newGroups = [record]
        for place in places where nodes[place.node]?.record.isSpare == true {
            change.nodes.append(takeFromPool(place.node))
        }
        change.record.work?.target = group.id
    }

    /// Refuses a plan when what it rests on has changed.
    private func check(_ plan: ShardPlan) throws(DatabaseError) {
        for planned in [plan.shard, plan.neighbour].compactMap({ $0 }) {
            guard let present = shards[planned.id] else {
                throw worldMoved("there is no shard \(planned.id) any more")
            }
            guard present == planned else {
                throw worldMoved(
                    "shard \(planned.id) is in group \(present.group) with epoch "
                        + "\(present.epoch), but the plan is for group \(planned.group) and epoch "
                        + "\(planned.epoch)")
            }
            if let running = operations.working(on: planned.id)
                ?? operations.swapping(planned.table)
            {
                throw isWorkedOn("shard \(planned.id)", running)
            }
        }
        guard tables.isActive(plan.work.table) else {
            throw worldMoved("table \(plan.table.name) is being dropped")
        }
        for place in plan.formsOn {
            guard let node = nodes[place.node], node.isLive, !node.isHeld else {
                throw worldMoved("\(name(place.node)) cannot take a replica any more")
            }
        }
    }

    func worldMoved(_ text: String) -> DatabaseError {
        DatabaseError(.refused, "the plan is out of date: \(text)")
    }

    // MARK: Proposals

    /// Starts what was proposed. When the shards are not as they were, it ends as failed.
    mutating func apply(
        _ id: OperationID, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let status = try find(id)
        if status.isProposed, status.record.kind == .transfer {
            return try applyTransfer(status, request, into: &effects)
        }
        if status.isProposed, status.record.kind.bringsReplica {
            return try applyReplacement(status, request, now: now, into: &effects)
        }
        guard status.isProposed, let work = status.record.work else {
            throw DatabaseError(
                .refused,
                "operation \(id) is \(status.record.step.words), not proposed: there is nothing to "
                    + "apply")
        }
        guard !status.isStoring else {
            throw DatabaseError(.unavailable, "operation \(id) is being stored; retry")
        }
        var record = status.record
        if let change = whatMoved(since: work) {
            let error = worldMoved(change)
            finish(
                OperationChange(record: record), as: .failed, error.message, now: now,
                into: &effects)
            throw error
        }
        for shard in [work.shard, work.neighbour] {
            guard let running = operations.working(on: shard) else { continue }
            throw isWorkedOn("shard \(shard)", running)
        }
        let choice = try target(ofProposed: work, formations.target(of: record), now: now)
        record.work?.target = choice.group
        if work.moving != .none {
            record.work?.method = storable(
                HandoverPolicy(self, from: work.source).method(for: choice))
        }
        record.step = .forming
        var change = OperationChange(record: record, usesIDs: true)
        if let engine = tables[work.table]?.engine {
            form(choice.formsOn, for: &change, engine: engine)
        }
        operations.update(id) { $0.requests.append(request) }
        decide(
            "operation \(id) was applied by the operator", event: .plain(.operationStarted),
            group: record.group, operation: id,
            shard: work.shard, now: now, into: &effects)
        save(change, now: now, into: &effects)
    }

    /// What is not any more as it was when the work was planned, or nil.
    func whatMoved(since work: ShardWork) -> String? {
        guard tables.isActive(work.table) else {
            return "its table was dropped"
        }
        for (id, epoch) in [(work.shard, work.epoch), (work.neighbour, work.neighbourEpoch)]
        where id != .none {
            guard let shard = shards[id] else { return "there is no shard \(id) any more" }
            guard shard.epoch == epoch else {
                return "shard \(id) has epoch \(shard.epoch), but the plan is for epoch \(epoch)"
            }
        }
        let owner = work.neighbour == .none ? work.shard : work.neighbour
        guard work.moving == .none || shards[owner]?.group == work.source else {
            return "shard \(owner) is not in group \(work.source) any more"
        }
        return nil
    }

    /// The group that was planned, or another one where that does not take the shard now and it
    /// need not be that one.
    private func target(
        ofProposed work: ShardWork, _ planned: MoveTarget, now: Instant
    ) throws(DatabaseError) -> TargetChoice {
        guard work.moving != .none, let table = tables[work.table] else {
            return TargetChoice(group: .none)
        }
        do throws(DatabaseError) {
            return try choose(
                planned, for: table, from: work.source,
                bytes: work.bytes, operations: 0, now: now)
        } catch {
            guard work.neighbour == .none, planned != .any else { throw error }
            return try choose(
                .any, for: table, from: work.source, bytes: work.bytes, operations: 0, now: now)
        }
    }

    // MARK: Driving

    mutating func pumpShards(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let work = status.record.work else { return }
        switch status.record.step {
        case .forming: pumpForming(status, work, now: now, into: &effects)
        case .splitting: pumpSplitting(status, work, now: now, into: &effects)
        case .merging: pumpMerging(status, work, now: now, into: &effects)
        case .switching, .declining, .copying, .verifying, .finishing:
            pumpMove(status, now: now, into: &effects)
        default: break
        }
    }

    /// The first step that the work still asks for; nil when all is done.
    func nextStep(of work: ShardWork) -> OperationRecord.Step? {
        if work.cut != nil, shards[work.upper] == nil { return .splitting }
        if let moving = shards[work.moving], moving.group != work.target { return .switching }
        if work.neighbour != .none, shards[work.neighbour] != nil { return .merging }
        return nil
    }

    /// Waits until both groups serve and have their turn.
    private mutating func pumpForming(
        _ status: OperationStatus, _ work: ShardWork, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard !operations.isHeldBack(record) else {
            operations.rest(record.id, now: now)
            return
        }
        guard let step = nextStep(of: work) else {
            return finish(
                OperationChange(record: record), as: .done, "nothing was left to do", now: now,
                into: &effects)
        }
        if work.moving != .none, let target = groups[work.target], target.record.state != .active,
            now - status.reachedAt > settings.stallTimeout
        {
            let lost = target.record.placements.enumerated().filter { index, placement in
                target.createdMask & (1 << index) == 0 || nodes[placement.node]?.isLive != true
            }
            let names = lost.map { name($0.element.node) }.joined(separator: ", ")
            return finish(
                OperationChange(record: record), as: .failed,
                "group \(work.target) did not come up in "
                    + "\(settings.stallTimeout.count / 1_000_000_000) s"
                    + (names.isEmpty ? "" : ": no replica on \(names)")
                    + "; it stays, and takes shards once it serves", now: now, into: &effects)
        }
        if let obstacle = obstacle(to: record, work) {
            if work.isHandover, groups[work.target]?.record.state == .active {
                operations.rest(record.id, now: now)
            }
            return operations.note(obstacle, of: record.id)
        }
        if step != .merging, let objection = objection(toHandover: work) {
            guard now - status.reachedAt >= Self.handoverPatience else {
                return operations.note(objection, of: record.id)
            }
            var copy = record
            copy.work?.method = MoveMethod(.fallbackCopy, because: objection)
            decide(
                "operation \(record.id) copies shard \(work.moving) instead: \(objection)",
                event: .plain(.operationProgress), group: work.target, operation: record.id,
                shard: work.shard, now: now, into: &effects)
            return save(OperationChange(record: copy), now: now, into: &effects)
        }
        if step != .merging, let method = work.method, method.kind == .fallbackCopy,
            let objection = objection(toFallbackCopy: record, work, now: now)
        {
            return finish(
                OperationChange(record: record), as: .failed,
                "\(method.reason), and \(objection)"
                    + ShardMoveRollback(record, work).remainingSplit(in: self), now: now,
                into: &effects)
        }
        advance(record, to: step, now: now, into: &effects)
    }

    /// A handover was admitted because it copies nothing, so its fallback must pass the checks of a planned copy.
    private func objection(toFallbackCopy record: OperationRecord, _ work: ShardWork, now: Instant)
        -> String?
    {
        let isOptional = record.rule == .rebalance || record.rule == .coldShards
        if isOptional, !record.isCancelled, let brake = rules.repair.brake {
            return "optional copies wait while \(brake)"
        }
        return lackOfRoom(toCopy: work, record.rule == nil ? .enough : .beyondReserve, now: now)
            .map { "there is no room for a copy: \($0)" }
    }

    /// Why a planned handover cannot begin now, or nil.
    private func objection(toHandover work: ShardWork) -> String? {
        work.isHandover ? HandoverPolicy(self, from: work.source).objection(to: work.target) : nil
    }

    private mutating func pumpSplitting(
        _ status: OperationStatus, _ work: ShardWork, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard let shard = shards[work.shard], let cut = work.cut else { return }
        guard status.isConfirmed else {
            return tell(
                status, shard.group,
                .split(shard.id, shard.epoch, at: cut, into: work.upper), now: now)
        }
        var lower = shard
        var upper = shard
        lower.epoch = shard.epoch.next()
        lower.range.end = cut
        upper.id = work.upper
        upper.epoch = lower.epoch
        upper.range.start = cut
        var change = OperationChange(record: record)
        change.shards = [lower, upper]
        let event = ClusterEvent.shardSplit(
            shard: shard.id, upper: upper.id, key: keyText(cut, of: work.table))
        let done = event.text(at: level)
        if record.isCancelled {
            let stopped =
                level >= .typedEvents
                ? "stopped by the operator after the split: " : LegacyEvents.cancelledSplit
            return finish(
                change, as: .cancelled, stopped + done, event: event,
                now: now, into: &effects)
        }
        guard work.moving != .none else {
            return finish(change, as: .done, done, event: event, now: now, into: &effects)
        }
        change.record.step = operations.isHeldBack(record) ? .forming : .switching
        if serving(work.target) == nil || objection(toHandover: work) != nil {
            change.record.step = .forming
        }
        change.record.outcome = done
        decide(
            "operation \(record.id): \(done)", event: event, group: shard.group,
            operation: record.id,
            shard: shard.id, now: now, into: &effects)
        save(change, now: now, into: &effects)
    }

    private mutating func pumpMerging(
        _ status: OperationStatus, _ work: ShardWork, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let left = shards[work.shard], let right = shards[work.neighbour] else { return }
        guard left.group == right.group, left.range.end == right.range.start else {
            return finish(
                OperationChange(record: status.record), as: .failed,
                "shard \(left.id) is no longer next to shard \(right.id) after a quorum recovery",
                now: now,
                into: &effects)
        }
        // The source releases a shard that it handed over before that shard's ID disappears, unless it cannot.
        if let former = leftovers.former[status.record.id]?.record, former.departure == .handedOver,
            serving(former.group) != nil, now - status.reachedAt < settings.stallTimeout
        {
            return operations.note(
                "group \(former.group) must first release shard \(former.shard)",
                of: status.record.id)
        }
        guard status.isConfirmed else {
            return tell(
                status, left.group,
                .merge(left.id, left.epoch, with: right.id, at: right.epoch), now: now)
        }
        var whole = left
        whole.range.end = right.range.end
        whole.epoch = max(left.epoch, right.epoch).next()
        var change = OperationChange(record: status.record)
        change.shards = [whole]
        change.removedShards = [right]
        let event = ClusterEvent.shardsMerged(
            shard: left.id, upper: right.id, key: keyText(right.range.start, of: work.table))
        finish(
            change, as: .done,
            "\(event.text(at: level)); " + adviceToUndoMerge(at: right.range.start, of: work.table),
            event: event, now: now, into: &effects)
    }
}
