// The backup of the data as operators see it.

import AdminAPI
import BackupCore
import ControllerCore
import HealthCore
import KVBase
import RestoreCore
import ShardCore

extension DataBackupListView {
    private static let deletionsMax = 1_000

    public init(_ archive: Archive, destination: String) {
        let coverage = Coverage(archive)
        let size = archive.size
        self.init(
            destination: destination, pages: archive.pages.count, changeSets: archive.sets.count,
            bytes: size.bytes,
            tables: archive.tables.map { entry in
                let span = coverage.span(of: entry.table)
                let newest = span?.latestRequestable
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
                    moment: "\($0.recoveryPoint)", at: $0.recoveryPoint.time / 1_000_000,
                    note: $0.note)
            }, unusable: archive.unusable.sorted())
        deletions = coverage.deletions.prefix(Self.deletionsMax).map {
            DeletionLine(
                table: $0.table.name, kind: $0.kind.rawValue, at: $0.sequencer.time / 1_000_000,
                point: $0.pointName)
        }
    }
}

extension RestorePlanView {
    public init(_ request: RestoreRequest, seconds: UInt64?) {
        var shards = request.cuts.count + 1
        if case .hash(let count, _) = request.source.partitioning { shards = Int(count) }
        self.init(
            table: request.source.name, name: request.name,
            moment: "\(request.records.recoveryPoint)",
            // Report the oldest of several recovery points, since later writes may be lost.
            at: (request.recoveryPoints.min() ?? request.records.recoveryPoint).time / 1_000_000,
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
    /// The outcome to record for the verification's operation: a summary if all objects are intact, and otherwise an
    /// error with the first problem.
    public var outcome: Result<String, DatabaseError> {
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
    public func dataBackup(_ state: DataBackupState) -> DataBackupStatusView {
        let groups = controller.dataBackup.elements.filter { !$0.isCoveredByOtherOwners }.map {
            backup in
            DataBackupStatusView.GroupLine(
                group: backup.source.rawValue,
                node: Nullable(backup.node == .none ? nil : nodeName(backup.node)),
                lagMillis: backup.lag(now: now).count / 1_000_000,
                gap: backup.report?.gap.rawValue ?? 0, pagesDue: backup.report?.pagesDue ?? 0)
        }
        var view = DataBackupStatusView(
            destination: state.destination, isEncrypted: state.isEncrypted,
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
            gap: Nullable(dataBackupGap(state.summary?.holes ?? [])),
            catalogueAt: state.summary?.at ?? 0, oldest: state.summary?.oldest ?? 0,
            objects: state.summary?.objects ?? 0, bytes: state.summary?.bytes ?? 0,
            problem: controller.dataBackupObstacle?.message ?? state.problem
                ?? state.summary?.destinationProblem ?? "",
            retentionProblem: state.summary?.retentionProblem ?? "",
            keepSeconds: controller.dataBackupKeep.count / 1_000_000_000,
            lastVerify: Nullable(lastTrial(.verifyData)), lastDrill: Nullable(lastTrial(.drill)))
        view.intervalMillis = controller.dataBackupInterval.count / 1_000_000
        view.recoveryPoint = groups.isEmpty ? 0 : recoveryPoint(state, lagMillis: view.lagMillis)
        return view
    }

    private func recoveryPoint(_ state: DataBackupState, lagMillis: UInt64) -> UInt64 {
        guard let summary = state.summary, summary.sharingProblem == nil,
            controller.dataBackupObstacle == nil
        else { return 0 }
        let holes = summary.holes.filter {
            !$0.table.isStream && controller.tables[$0.table] != nil
        }
        let isTorn = controller.dataBackup.elements.contains {
            $0.hasLostChanges && !$0.group.isStream && state.harmlessGaps[$0.group] != $0.gap
        }
        return RecoveryPoint.latest(
            now: wallClock, lagMillis: lagMillis,
            lastGoodInspection: state.problem == nil ? nil : summary.at,
            gapStarts: holes.map { $0.known.time / 1_000_000 }, hasLostChanges: isTorn)
    }

    /// Describes the tables that have no current recovery point, or returns nil if there are none. `holes` are the key
    /// ranges that the last inspection of the backup found not to be restorable.
    func dataBackupGap(_ holes: [BackupHole]) -> DataBackupStatusView.GapLine? {
        // Holes in streams do not count, because other replicas have what one lacks.
        let holes = holes.filter { !$0.table.isStream }
        let tables = Set(holes.map(\.table)).compactMap { controller.tables[$0]?.name }.sorted()
        guard !tables.isEmpty else { return nil }
        let clock = wallClockNanoseconds
        let seconds = controller.records.secondsToClose(holes, clock: clock)
        // The gap counts as closed only after the next inspection.
        let end = Nanoseconds.seconds(seconds) + DataBackupState.holesInterval
        return DataBackupStatusView.GapLine(
            tables: tables,
            since: (holes.map(\.known.time).filter { $0 > 0 }.min() ?? 0) / 1_000_000,
            until: (clock + end.count) / 1_000_000)
    }

    func lastTrial(_ kind: OperationRecord.Kind) -> TrialView? {
        controller.storedOperations.last {
            $0.record.kind == kind && ($0.record.step == .done || $0.record.step == .failed)
        }.map { status in
            TrialView(
                operation: status.record.id.rawValue, endedAt: status.record.endedAt,
                succeeded: status.record.step == .done, outcome: status.record.outcome)
        }
    }

}
