// The backup of the data as operators see it.

import AdminAPI
import BackupCore
import ControllerCore
import DataBackup
import EventLoop
import HealthCore
import KVBase
import ObjectStore
import ShardCore

extension DataBackupListView {
    init(_ archive: Archive, destination: String) {
        let coverage = Coverage(archive)
        let size = archive.size
        self.init(
            destination: destination, pages: archive.pages.count, changeSets: archive.sets.count,
            bytes: size.bytes,
            tables: archive.tables.map { entry in
                let span = coverage.span(of: entry.table)
                let newest = span?.newestToAskFor
                return TableLine(
                    name: entry.table.name, id: entry.table.id.rawValue,
                    partitioning: "\(entry.table.partitioning)", engine: "\(entry.table.engine)",
                    since: entry.since.time / 1_000_000,
                    until: (entry.until?.time ?? 0) / 1_000_000,
                    oldest: (span?.lowerBound.time ?? 0) / 1_000_000,
                    newest: (newest?.time ?? 0) / 1_000_000)
            },
            kept: archive.kept.map {
                KeptLine(
                    moment: "\($0.moment)", at: $0.moment.time / 1_000_000, note: $0.note)
            }, unusable: archive.unusable.sorted())
    }
}

extension RestorePlanView {
    init(_ request: RestoreRequest, seconds: UInt64?) {
        var shards = request.cuts.count + 1
        if case .hash(let count) = request.source.partitioning { shards = Int(count) }
        self.init(
            table: request.source.name, name: request.name, moment: "\(request.records.moment)",
            // Of several moments the oldest: what is younger may be lost.
            at: (request.moments.min() ?? request.records.moment).time / 1_000_000,
            partitioning: "\(request.source.partitioning)", engine: "\(request.source.engine)",
            replicas: Int(request.source.replicas), shards: shards, bytes: request.bytes,
            seconds: Nullable(seconds),
            isLeaderless: request.source.quorum != nil,
            mayLack: Nullable(
                request.hasEveryWrite
                    ? nil
                    : "writes held only by replicas that were down at that time and had not backed them up"
            ))
    }
}

extension DataVerificationView {
    /// How its operation ended.
    var outcome: Result<String, DatabaseError> {
        guard let first = findings.first else {
            return .success("\(objects) objects were read, all intact")
        }
        return .failure(
            DatabaseError(
                .storageFailed,
                first.problem + (findings.count > 1 ? " (and \(findings.count - 1) more)" : "")))
    }
}

extension ClusterViews {
    func dataBackup(_ keeper: DataBackupManager) -> DataBackupStatusView {
        let groups = controller.dataBackup.elements.filter { !$0.isSpared }.map { backup in
            DataBackupStatusView.GroupLine(
                group: backup.source.rawValue,
                node: Nullable(backup.node == .none ? nil : nodeName(backup.node)),
                lagMillis: backup.lag(now: now).count / 1_000_000,
                gap: backup.report?.gap.rawValue ?? 0, pagesDue: backup.report?.pagesDue ?? 0)
        }
        var view = DataBackupStatusView(
            destination: keeper.place.store.description, isEncrypted: keeper.place.isEncrypted,
            lagMillis: groups.map(\.lagMillis).max() ?? 0, groups: groups,
            nodes: controller.nodes.elements.compactMap { node in
                node.backup.map {
                    DataBackupStatusView.NodeLine(
                        node: node.record.name, problem: $0.problem, heldBytes: $0.heldBytes,
                        spooledBytes: $0.spooledBytes)
                }
            },
            nodesWithout: controller.nodes.elements.filter { $0.isLive && $0.backup == nil }
                .map(\.record.name),
            gap: Nullable(dataBackupGap(keeper.summary?.holes ?? [])),
            catalogueAt: keeper.summary?.at ?? 0, oldest: keeper.summary?.oldest ?? 0,
            objects: keeper.summary?.objects ?? 0, bytes: keeper.summary?.bytes ?? 0,
            problem: controller.dataBackupObstacle?.message ?? keeper.problem
                ?? keeper.summary?.placeProblem ?? "",
            retentionProblem: keeper.summary?.retentionProblem ?? "",
            keepSeconds: controller.dataBackupKeep.count / 1_000_000_000,
            lastVerify: Nullable(lastTrial(.verifyData)), lastDrill: Nullable(lastTrial(.drill)))
        view.intervalMillis = controller.dataBackupInterval.count / 1_000_000
        view.recoveryPoint = groups.isEmpty ? 0 : recoveryPoint(keeper, lagMillis: view.lagMillis)
        return view
    }

    private func recoveryPoint(_ keeper: DataBackupManager, lagMillis: UInt64) -> UInt64 {
        guard let summary = keeper.summary, summary.sharingProblem == nil,
            controller.dataBackupObstacle == nil
        else { return 0 }
        let holes = summary.holes.filter {
            !$0.table.isStream && controller.tables[$0.table] != nil
        }
        let isTorn = controller.dataBackup.elements.contains {
            $0.isTorn && !$0.group.isStream && keeper.harmlessGaps[$0.group] != $0.gap
        }
        return RecoveryPoint.latest(
            now: EventLoop.wallClockNanoseconds() / 1_000_000, lagMillis: lagMillis,
            lastGoodInspection: keeper.problem == nil ? nil : summary.at,
            gapStarts: holes.map { $0.known.time / 1_000_000 }, hasLostChanges: isTorn)
    }

    /// `holes`: as the newest look at the backup found them.
    func dataBackupGap(_ holes: [BackupHole]) -> DataBackupStatusView.GapLine? {
        // What one replica lacks others have.
        let holes = holes.filter { !$0.table.isStream }
        let tables = Set(holes.map(\.table)).compactMap { controller.tables[$0]?.name }.sorted()
        guard !tables.isEmpty else { return nil }
        let clock = EventLoop.wallClockNanoseconds()
        let seconds = controller.secondsToClose(holes, clock: clock)
        // The next look has to find it closed.
        let end = Nanoseconds.seconds(seconds) + DataBackupManager.holesInterval
        return DataBackupStatusView.GapLine(
            tables: tables,
            since: (holes.map(\.known.time).filter { $0 > 0 }.min() ?? 0) / 1_000_000,
            until: (clock + end.count) / 1_000_000)
    }

    func dataBackupGapFinding(_ holes: [BackupHole]) -> Finding? {
        guard let gap = dataBackupGap(holes) else { return nil }
        func time(_ milliseconds: UInt64) -> String {
            Sequencer(endOf: milliseconds * 1_000_000).utc
        }
        let names =
            gap.tables.abbreviated()
        return Finding(
            .dataBackupGap, gap.since == 0 ? .notice : .warning,
            related: gap.tables.map(Subject.table),
            text: gap.since == 0
                ? "the data backup has no full copy yet of: \(names)"
                : "no recovery point since \(time(gap.since)) for: \(names); changes did not reach the data backup",
            advice: "no action needed: a new full backup should finish by \(time(gap.until))")
    }

    private func lastTrial(_ kind: OperationRecord.Kind) -> TrialView? {
        controller.storedOperations.last {
            $0.record.kind == kind && ($0.record.step == .done || $0.record.step == .failed)
        }.map { status in
            TrialView(
                operation: status.record.id.rawValue, endedAt: status.record.endedAt,
                succeeded: status.record.step == .done, outcome: status.record.outcome)
        }
    }

    // MARK: Findings

    func dataBackupFindings(tables: (GroupID) -> [Subject]) -> [Finding] {
        guard controller.hasDataBackup else { return [] }
        var findings: [Finding] = []
        let groups = controller.dataBackup.elements.map { ($0, $0.lag(now: now)) }
        let target = controller.dataBackupLagMax
        let late = groups.filter { HealthPolicy.dataBackup(lag: $0.1, target: target) != nil }
        if let worst = late.max(by: { $0.1 < $1.1 }),
            let severity = HealthPolicy.dataBackup(lag: worst.1, target: target)
        {
            let problems = controller.nodes.elements.compactMap { node in
                node.backup.flatMap {
                    $0.problem.isEmpty ? nil : "\(node.record.name): \($0.problem)"
                }
            }
            let sources = Set(late.map(\.0.source)).sorted()
            let senders = late.map(\.0.node).filter { $0 != .none }.map { subject($0) }
            let count = sources.count
            findings.append(
                Finding(
                    .dataBackupLagging, severity,
                    related: sources.map(Subject.group) + sources.flatMap(tables) + senders,
                    text: "the last \(worst.1.count / 1_000_000_000) s of writes to "
                        + (count == 1 ? "group \(worst.0.source)" : "\(count) groups")
                        + " are not in the data backup"
                        + (problems.first.map { "; \($0)" }
                            ?? (worst.0.isAway
                                ? "; too few of its replicas are up to send them"
                                : worst.0.node == .none ? "; no node can send them" : "")),
                    advice:
                        "kvctl data-backup status; the backup catches up once its destination works"
                ))
        }
        let without = controller.nodes.elements.filter { $0.isLive && $0.backup == nil }
        if !without.isEmpty {
            findings.append(
                Finding(
                    .dataBackupNotConfigured, .warning,
                    related: without.map { .node($0.record.name) },
                    text: without.prefix(8).map(\.record.name).joined(separator: ", ")
                        + (without.count > 8 ? " and more" : "")
                        + " cannot send to the data backup",
                    advice: "give it the backup settings of the other nodes, and restart it"))
        }
        for kind in [OperationRecord.Kind.verifyData, .drill] {
            guard let trial = lastTrial(kind), !trial.succeeded else { continue }
            findings.append(
                Finding(
                    .dataBackupCheckFailed, .warning,
                    about: [.operation(OperationID(trial.operation))],
                    text:
                        "the last \(kind == .drill ? "drill" : "verification") of the data backup failed: \(trial.outcome)",
                    advice:
                        "kvctl ops show \(trial.operation); after fixing the cause: kvctl data-backup "
                        + (kind == .drill ? "drill" : "verify")))
        }
        return findings
    }
}
