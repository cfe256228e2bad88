// Operations, plans, decisions and findings as operators see them.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension OperationView {
    public mutating func show(_ estimate: TimeEstimate) {
        bytesPerSecond.value = estimate.bytesPerSecond
        secondsLeft.value = estimate.seconds
        millisecondsLeft.value = estimate.milliseconds
    }

    /// Sets the progress of a metadata snapshot. Encoding, storing and reading back count a third
    /// each.
    fileprivate mutating func show(_ storing: SnapshotProgress) {
        let (third, done, total) = (storing.stage.rawValue, storing.done, storing.total)
        switch storing.stage {
        case .encoding:
            note = "encoding \(total) records"
            recordsDone = UInt64(done)
        case .storing: note = "storing"
        case .readingBack: note = "reading back"
        }
        percent = min(99, (third * 100 + done * 100 / max(total, 1)) / 3)
        guard third > 0 else { return }
        bytesDone = UInt64((third - 1) * total + done)
        bytesTotal = UInt64(2 * total)
    }
}

extension MoveMethodView {
    init(of method: MoveMethod) {
        self.init(kind: method.isHandover ? "handover" : "copy", reason: method.reason)
    }
}

extension ClusterViews {
    var openOperations: [OperationStatus] {
        controller.storedOperations.filter { !$0.record.isFinished }
    }

    public func operations() -> [OperationView] { controller.storedOperations.map { view($0) } }

    public func operation(_ id: OperationID) -> OperationView? {
        controller.records.storedOperation(id).map { view($0, listsFindings: true) }
    }

    private func view(_ status: OperationStatus, listsFindings: Bool = false) -> OperationView {
        let record = status.record
        var view = OperationView(
            id: record.id.rawValue, kind: "\(record.kind)", step: "\(record.step)",
            finished: record.isFinished, origin: record.origin, reason: record.reason,
            outcome: record.outcome, note: status.note,
            parent: record.parent == .none ? nil : record.parent.rawValue,
            group: record.group == .none ? nil : record.group.rawValue,
            from: record.old.node == .none ? nil : nodeName(record.old.node),
            to: record.new.node == .none ? nil : nodeName(record.new.node),
            work: record.work.map(view), paused: record.isPaused, cancelled: record.isCancelled,
            percent: 0, startedAt: record.startedAt, changedAt: record.changedAt,
            endedAt: record.endedAt == 0 ? nil : record.endedAt,
            formerCopy: controller.pendingDeletions.former[record.id].flatMap { former in
                former.record.departure == .handedOver && former.note.isEmpty
                    ? nil
                    : FormerCopyView(
                        group: former.record.group.rawValue,
                        until: controller.records.releaseTime(of: former.record), note: former.note)
            })
        view.findings = DataFindingsView(of: record, withLists: listsFindings)
        view.undo = controller.records.rollback(of: record.id)
        view.show(controller.records.timeEstimate(of: status, now: now))
        if record.step == .done { view.percent = 100 }
        switch record.kind {
        case .replaceReplica, .addReplica:
            if !record.isFinished { addProgress(status, to: &view) }
        case .replaceNode, .drain: addParts(record, to: &view)
        case .decommission: addDrains(record, to: &view)
        case .rebalance: addSteps(status, to: &view)
        case .split, .move, .merge: addCopy(status, to: &view)
        case .backup: if !record.isFinished, let snapshotProgress { view.show(snapshotProgress) }
        case .verifyBackup, .backupData, .verifyData: addReads(of: record, to: &view)
        case .restoreTable, .drill: addRestore(status, to: &view)
        case .swapTables: view.tables = record.swap.map { [$0.first.name, $0.second.name] }
        case .alterTables: addMoves(record, to: &view)
        case .verifyTables:
            view.verification = record.verification.map(TableVerificationView.init)
            if !record.isFinished { view.percent = status.verifiedPercent }
        case .transfer, .restore, .revive, .reconcile: break
        }
        // A paused copy is not throttled for the sake of clients.
        if record.isPaused, view.throttled == true { view.throttled = false }
        return view
    }

    /// Adds the progress of a backup verification, in objects read.
    private func addReads(of record: OperationRecord, to view: inout OperationView) {
        guard !record.isFinished,
            let verifying = verifying.first(where: { $0.operation == record.id }),
            verifying.total > 0
        else { return }
        view.note = "\(verifying.done) of \(verifying.total) objects"
        view.percent = percent(UInt64(verifying.done), of: UInt64(verifying.total), below: 100)
    }

    private func addRestore(_ status: OperationStatus, to view: inout OperationView) {
        guard let restore = status.record.restore else { return }
        view.restore = RestoreView(
            table: restore.source,
            name: status.record.kind == .drill ? nil : controller.tables[restore.table]?.name,
            moment: restore.records.recoveryPoint == .zero
                ? nil : "\(restore.records.recoveryPoint)",
            at: restore.records.recoveryPoint.time / 1_000_000)
        guard !status.record.isFinished else { return }
        switch status.record.step {
        case .copying:
            view.bytesDone = status.copied.bytes
            view.bytesTotal = max(controller.records.expectedBytes(of: status), status.copied.bytes)
            view.percent = percent(status.copied.bytes, of: view.bytesTotal ?? 0, below: 98)
        case .naming, .writing: view.percent = 99
        default: break
        }
    }

    /// Returns the progress, in percent, of the oldest running operation of each kind.
    public func percents() -> [OperationRecord.Kind: Int] {
        var percents: [OperationRecord.Kind: Int] = [:]
        for open in openOperations where open.record.step != .proposed {
            if percents[open.record.kind] == nil {
                percents[open.record.kind] = view(open).percent
            }
        }
        return percents
    }

    private func addProgress(_ status: OperationStatus, to view: inout OperationView) {
        let record = status.record
        let held = controller.records.bytes(of: record.group)
        let total = max(held, status.copied.bytes)
        view.bytesTotal = total
        view.bytesDone = record.step == .swapping ? total : status.copied.bytes
        view.percent =
            record.step == .swapping ? 99 : percent(status.copied.bytes, of: held, below: 100)
        guard
            let leader = controller.groups[record.group]?.reports.compactMap({ $0 })
                .filter({ $0.role == .leader }).max(by: { $0.term < $1.term }),
            let member = leader.members.first(where: { $0.replica == record.new.replica })
        else { return }
        let last = leader.lastIndex.rawValue
        view.lag = last - min(last, member.match.rawValue)
    }

    private func percent(_ done: UInt64, of total: UInt64, below limit: Int) -> Int {
        total == 0 ? 0 : Int(min(Double(limit - 1), Double(done) / Double(total) * 100))
    }

    private func view(_ work: ShardWork) -> WorkView {
        let table = controller.tables[work.table]
        func number(_ id: ShardID) -> UInt32? { id == .none ? nil : id.rawValue }
        return WorkView(
            table: table?.name ?? "table \(work.table)", shard: work.shard.rawValue,
            cut: work.cut.map { controller.records.cutText($0, of: work.table) },
            upper: number(work.upper), neighbour: number(work.neighbour),
            moving: number(work.moving), source: work.source.rawValue,
            target: work.target == .none ? nil : work.target.rawValue, turned: work.isReversed,
            method: work.method.map { MoveMethodView(of: $0) })
    }

    /// Adds the progress of a split, move or merge: the bytes and records that the target has.
    private func addCopy(_ status: OperationStatus, to view: inout OperationView) {
        let record = status.record
        guard let work = record.work, work.moving != .none || work.bytes > 0 else { return }
        guard !work.isHandover else {
            (view.bytesDone, view.bytesTotal) = (0, 0)
            if record.step == .switching { view.percent = 50 }
            if record.step == .merging { view.percent = 99 }
            return
        }
        let isKnown = work.bytes > 0
        view.bytesTotal = isKnown ? work.bytes : nil
        switch record.step {
        case .copying:
            let (report, copied) = (controller.shards.copies[work.moving], status.copied)
            view.bytesDone = copied.bytes
            view.recordsDone = copied.records
            view.throttled = report?.isThrottled
            let expected = controller.records.expectedBytes(of: status)
            if isKnown || expected > copied.bytes || report?.isWhole == true {
                view.bytesTotal = max(expected, copied.bytes)
            }
            view.percent = percent(copied.bytes, of: view.bytesTotal ?? 0, below: 98)
        case .verifying, .finishing, .merging:
            view.bytesDone = work.bytes
            view.percent = record.step == .verifying ? 98 : 99
        case .done: view.bytesDone = work.bytes
        default: view.bytesDone = 0
        }
    }

    /// Adds the progress of a node replacement or drain, in bytes of the groups that have moved.
    private func addParts(_ record: OperationRecord, to view: inout OperationView) {
        guard !record.isFinished else { return }
        let parts = controller.storedOperations.filter { $0.record.parent == record.id }
        var done: UInt64 = 0
        for part in parts where part.record.step == .done {
            done += controller.records.bytes(of: part.record.group)
        }
        var total = done
        for group in controller.groups.elements
        where group.record.placements.contains(where: { $0.node == record.old.node }) {
            total += controller.records.bytes(of: group.record.id)
        }
        let open = parts.filter { !$0.record.isFinished }
        for running in open {
            let part = self.view(running)
            done += part.bytesDone ?? 0
            // The copy may already exceed the group's last measured size.
            let held = controller.records.bytes(of: running.record.group)
            total += max(held, part.bytesTotal ?? 0) - held
            if view.note.isEmpty {
                view.note =
                    "operation \(running.record.id): group \(running.record.group), "
                    + running.record.step.displayName
                    + (open.count > 1 ? ", and \(open.count - 1) more" : "")
            }
        }
        view.bytesDone = done
        view.bytesTotal = total
        view.percent = percent(done, of: total, below: 100)
        let estimates = open.map { controller.records.timeEstimate(of: $0, now: now) }
        view.show(TimeEstimate(parallel: estimates, bytesLeft: total - min(total, done)))
    }

    /// Adds a decommission's progress to `view`. Each leaving node counts for an equal share of the percentage.
    private func addDrains(_ record: OperationRecord, to view: inout OperationView) {
        view.nodes = record.leaving.map { nodeName($0.id) }
        guard !record.isFinished else { return }
        let part = openOperations.first { $0.record.parent == record.id }
        view.draining = part.map { nodeName($0.record.old.node) }
        let drain = part.map { self.view($0) }
        let percents = controller.records.emptiedNodeCount(of: record) * 100 + (drain?.percent ?? 0)
        view.percent = min(99, percents / max(1, record.leaving.count))
        if let drain, !drain.note.isEmpty, !view.note.isEmpty { view.note += ": " + drain.note }
    }

    /// Adds the progress of an alteration, or of its rollback, over all its shards.
    private func addMoves(_ record: OperationRecord, to view: inout OperationView) {
        guard let alteration = record.alteration else { return }
        view.tables = alteration.tables.map { controller.tables[$0]?.name ?? "table \($0)" }
        guard !record.isFinished else { return }
        let status = controller.storedOperations.first {
            $0.record.parent == record.id && $0.record.id > alteration.lastPart
        }
        let part = status.map { self.view($0) }
        let waiting = controller.records.shardsLeft(of: record).filter {
            $0.id != status?.record.work?.moving
        }
        let moved = UInt64(alteration.movedShards)
        let shards = moved + UInt64(waiting.count + (part == nil ? 0 : 1))
        let done = alteration.movedBytes + (part?.bytesDone ?? 0)
        let total = max(
            done,
            alteration.movedBytes + (part?.bytesTotal ?? 0) + controller.shards.bytes(of: waiting))
        (view.bytesDone, view.bytesTotal) = (done, total)
        // Each shard adds one to its bytes, so that an empty table makes progress too.
        view.percent = percent(done + moved, of: total + shards, below: 100)
        guard let status else { return }
        view.throttled = part?.throttled
        view.note =
            "shard \(moved + 1) of \(shards): operation \(status.record.id), "
            + (status.note.isEmpty ? status.record.step.displayName : status.note)
        let estimate = controller.records.timeEstimate(of: status, now: now)
        view.show(TimeEstimate(parallel: [estimate], bytesLeft: total - done))
    }

    /// Adds a rebalance's progress to `view`: its finished steps as a share of the steps in its latest plan.
    private func addSteps(_ status: OperationStatus, to view: inout OperationView) {
        guard !status.record.isFinished else { return }
        let parts = controller.storedOperations.filter {
            $0.record.parent == status.record.id
        }
        let total = max(Int(status.reached), parts.count, 1)
        var percents = parts.count(where: \.record.isFinished) * 100
        if let running = parts.first(where: { !$0.record.isFinished }) {
            percents += self.view(running).percent
            if view.note.isEmpty {
                view.note =
                    "step \(parts.count) of about \(total): operation \(running.record.id), "
                    + "\(running.record.kind.displayName), \(running.record.step.displayName)"
            }
        }
        view.percent = min(99, percents / total)
    }

    /// Returns the newest `limit` decisions about `subject` whose time satisfies `isAsked`, oldest first. Findings and
    /// alerts are omitted; `kvctl doctor` and the event log show them.
    public func decisions(
        about subject: EventSubject?, limit: Int, where isAsked: (UInt64) -> Bool
    ) -> DecisionsView {
        let chosen = datedEvents().decisions.withVerdicts().filter { decision in
            switch decision.kind {
            case .decision, .leaders, .daemon: break
            case .finding, .relief, .alert: return false
            }
            return isAsked(decision.at) && (subject.map { isAbout($0, decision) } ?? true)
        }
        return DecisionsView(decisions: chosen.suffix(limit).map(view))
    }

    private func view(_ decision: Decision) -> DecisionView {
        DecisionView(
            number: decision.number, at: decision.at, kind: "\(decision.kind)",
            text: text(of: decision), nodes: decision.nodes.map { nodeName($0) },
            group: decision.group == .none ? nil : decision.group.rawValue,
            shard: decision.shard == .none ? nil : decision.shard.rawValue,
            operation: decision.operation == .none ? nil : decision.operation.rawValue,
            check: decision.check.map { CheckView($0) }, event: EventView(decision.event))
    }

    /// Returns the decision's text, followed by the number of repetitions if it is a refusal that has recurred.
    public func text(of decision: Decision) -> String {
        let repeats = controller.records.repeats(of: decision.number)
        return decision.fullText + (repeats == 0 ? "" : " (\(repeats) times more since)")
    }
}
