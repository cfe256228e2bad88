// The backup of the data as operators see it.

import BackupCore
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import ObjectStore
import ShardCore

struct DataBackupStatusView: Encodable {
    struct GroupLine: Encodable {
        var group: UInt32
        /// That sends its changes; null while nobody can.
        var node = Nullable<String>(nil)
        /// Changes that are younger may be lost with all nodes.
        var lagMillis: UInt64
        /// Log entries up to here were lost before they were stored; 0 for none.
        var gap: UInt64
        /// Ranges of keys without a page.
        var pagesDue: UInt32
    }

    struct NodeLine: Encodable {
        var node: String
        /// Why it gets nothing stored; empty when it does.
        var problem: String
        var heldBytes: UInt64
        var spooledBytes: UInt64
    }

    /// Tables that cannot be restored as they are now, since changes of them were lost or no copy of them is there yet.
    struct GapLine: Encodable {
        var tables: [String]
        /// No later moment of them can be had, in milliseconds since 1970; 0: nor any before.
        var since: UInt64
        /// When that ends, about.
        var until: UInt64
    }

    var destination: String
    var isEncrypted: Bool
    /// Changes that are younger may be lost with all nodes: of the group that is furthest behind.
    var lagMillis: UInt64
    var groups: [GroupLine]
    var nodes: [NodeLine]
    /// Nodes that run and have no `data-backup.to`.
    var nodesWithout: [String]
    var gap: Nullable<GapLine>
    /// Milliseconds since 1970, here and below; 0 for never.
    var catalogueAt: UInt64
    var oldest: UInt64
    var objects: Int
    var bytes: UInt64
    /// Why nothing is stored, or the catalogue is not kept; empty when both are.
    var problem: String
    /// Why more is kept than is to be; empty when it is not.
    var retentionProblem: String
    var keepSeconds: UInt64
    var lastVerify: Nullable<TrialView>
    var lastDrill: Nullable<TrialView>
}

/// A verification or a drill.
struct TrialView: Encodable {
    var operation: UInt32
    var endedAt: UInt64
    var succeeded: Bool
    var outcome: String
}

struct DataBackupListView: Encodable, Sendable {
    struct TableLine: Encodable, Sendable {
        var name: String
        var id: UInt32
        var partitioning: String
        var engine: String
        /// Milliseconds since 1970; 0: since the backup began.
        var since: UInt64
        /// 0: there is one now.
        var until: UInt64
        /// From and to which moments it can be had without a gap up to the newest one; 0 for none.
        var oldest: UInt64
        var newest: UInt64
    }

    struct KeptLine: Encodable, Sendable {
        var moment: String
        var at: UInt64
        var note: String
    }

    var destination: String
    var pages: Int
    var changeSets: Int
    var bytes: UInt64
    var tables: [TableLine]
    var kept: [KeptLine]
    var unusable: [String]
}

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

/// What a restore would do.
struct RestorePlanView: Encodable, Sendable {
    var table: String
    var name: String
    var moment: String
    /// Of the moment, in milliseconds since 1970.
    var at: UInt64
    var partitioning: String
    var engine: String
    var replicas: Int
    var shards: Int
    /// To read.
    var bytes: UInt64
    /// That it takes, about, by the pace of the newest copies; null when there were none.
    var seconds = Nullable<UInt64>(nil)
    /// It has no leader, as it had none.
    var isLeaderless: Bool
    /// What the restored table may lack of that moment; null: nothing.
    var mayLack = Nullable<String>(nil)
}

/// What is there of a lost cluster.
struct ClusterRestoreView: Encodable, Sendable {
    var cluster: String
    /// When anything was stored last, in milliseconds since 1970.
    var newest: UInt64
    var tables: [RestorePlanView]
    /// Tables that cannot be had.
    var problems: [BackupObjectFinding]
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

struct DataVerificationView: Encodable, Sendable {
    var destination: String
    var objects: Int
    var bytes: UInt64
    /// Empty when all is well.
    var findings: [BackupObjectFinding]

    init(_ result: DataVerification, destination: String) {
        self.destination = destination
        objects = result.objects
        bytes = result.bytes
        findings = result.findings.map { BackupObjectFinding(name: $0.name, problem: $0.problem) }
    }

    /// How its operation ended.
    var outcome: Result<String, DatabaseError> {
        guard let first = findings.first else {
            return .success("\(objects) objects were read, all intact")
        }
        return .failure(
            DatabaseError(
                .storageFailed,
                "\(findings.count) of \(objects) objects are damaged or missing: \(first.name) "
                    + first.problem))
    }
}

struct BackupObjectFinding: Encodable, Sendable {
    var name: String
    var problem: String
}

extension ClusterViews {
    func dataBackup(_ keeper: DataBackupKeeper) -> DataBackupStatusView {
        let groups = controller.dataBackup.elements.filter { !$0.isSpared }.map { backup in
            DataBackupStatusView.GroupLine(
                group: backup.source.rawValue,
                node: Nullable(backup.node == .none ? nil : nodeName(backup.node)),
                lagMillis: backup.lag(now: now).count / 1_000_000,
                gap: backup.report?.gap.rawValue ?? 0, pagesDue: backup.report?.pagesDue ?? 0)
        }
        return DataBackupStatusView(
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
        let end = Nanoseconds.seconds(seconds) + DataBackupKeeper.holesInterval
        return DataBackupStatusView.GapLine(
            tables: tables,
            since: (holes.map(\.known.time).filter { $0 > 0 }.min() ?? 0) / 1_000_000,
            until: (clock + end.count) / 1_000_000)
    }

    func dataBackupGapFinding(_ holes: [BackupHole]) -> FindingView? {
        guard let gap = dataBackupGap(holes) else { return nil }
        func time(_ milliseconds: UInt64) -> String {
            Sequencer(endOf: milliseconds * 1_000_000).utc
        }
        let names =
            gap.tables.prefix(8).joined(separator: ", ")
            + (gap.tables.count > 8 ? " and \(gap.tables.count - 8) more" : "")
        return FindingView(
            code: "RK063", severity: gap.since == 0 ? "notice" : "warning",
            text: gap.since == 0
                ? "the data backup has no full copy yet of: \(names)"
                : "no recovery point since \(time(gap.since)) for: \(names); changes did not reach the data backup",
            advice: "no action needed: new copies should finish by \(time(gap.until))")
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

    /// For so long a lag may last before it is worth a word: an object store answers late now and then.
    private static let latePatience = Nanoseconds.seconds(5)
    private static let lateCritical = Nanoseconds.seconds(600)

    func dataBackupFindings() -> [FindingView] {
        guard controller.hasDataBackup else { return [] }
        var findings: [FindingView] = []
        let groups = controller.dataBackup.elements.map { ($0, $0.lag(now: now)) }
        let late = groups.filter { $0.1 > DataBackup.lagMax + Self.latePatience }
        if let worst = late.max(by: { $0.1 < $1.1 }) {
            let problems = controller.nodes.elements.compactMap { node in
                node.backup.flatMap {
                    $0.problem.isEmpty ? nil : "\(node.record.name): \($0.problem)"
                }
            }
            let count = Set(late.map(\.0.source)).count
            findings.append(
                FindingView(
                    code: "RK062",
                    severity: worst.1 >= Self.lateCritical ? "critical" : "warning",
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
                FindingView(
                    code: "RK064", severity: "warning",
                    text: without.prefix(8).map(\.record.name).joined(separator: ", ")
                        + (without.count > 8 ? " and more" : "")
                        + " cannot send to the data backup",
                    advice: "set data-backup.to there as on the other nodes, and restart it"))
        }
        for kind in [OperationRecord.Kind.verifyData, .drill] {
            guard let trial = lastTrial(kind), !trial.succeeded else { continue }
            findings.append(
                FindingView(
                    code: "RK066", severity: "warning",
                    text:
                        "the last \(kind == .drill ? "drill" : "verification") of the data backup failed: \(trial.outcome)",
                    advice:
                        "kvctl ops show \(trial.operation); after fixing the cause: kvctl data-backup "
                        + (kind == .drill ? "drill" : "verify")))
        }
        return findings
    }
}
