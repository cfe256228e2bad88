// Findings about the backups of metadata and data.

import AdminAPI
import BackupCore
import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension MetadataBackupState {
    var finding: Finding? {
        guard
            let severity = HealthPolicy.metadataBackup(
                lag: .milliseconds(lagMillis), hasFailed: problem != nil)
        else {
            return nil
        }
        return Finding(
            .metadataBackupLagging, severity,
            text: "the backup of the metadata in \(destination) is \(lagMillis / 1_000) s behind"
                + (problem.map { ": \($0)" } ?? ""),
            advice: "kvctl backup status; the backup catches up once its destination works. If the "
                + "existing backup is refused, it is left unchanged: set another backup.destination or backup.to"
        )
    }
}

extension ClusterViews {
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
            findings.add(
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
                    "kvctl backup status --scope data; the backup catches up once its destination works",
                // Up to the target, a lag is normal.
                since: wallClock - min(wallClock, (worst.1 - target).count / 1_000_000),
                isKnownError: !problems.isEmpty)
        }
        let without = controller.nodes.elements.filter { $0.isLive && $0.backup == nil }
        if !without.isEmpty {
            findings.add(
                .dataBackupNotConfigured, .warning,
                related: without.map { .node($0.record.name) },
                text: without.prefix(8).map(\.record.name).joined(separator: ", ")
                    + (without.count > 8 ? " and more" : "")
                    + " cannot send to the data backup",
                advice: "give it the backup settings of the other nodes, and restart it")
        }
        for kind in [OperationRecord.Kind.verifyData, .drill] {
            guard let trial = lastTrial(kind), !trial.succeeded else { continue }
            findings.add(
                .dataBackupCheckFailed, .warning,
                about: [.operation(OperationID(trial.operation))],
                text:
                    "the last \(kind == .drill ? "drill" : "verification") of the data backup failed: \(trial.outcome)",
                advice:
                    "kvctl ops show \(trial.operation); after fixing the cause: kvctl backup "
                    + (kind == .drill ? "drill" : "verify --scope data"))
        }
        return findings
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

    /// Returns a finding if the controller cannot maintain the data backup. `state` is nil if the controller has no
    /// backup destination configured.
    func dataBackupMaintenanceFinding(_ state: DataBackupState?) -> Finding? {
        guard controller.isActive else { return nil }
        guard let state else {
            guard controller.hasDataBackup else { return nil }
            return Finding(
                .dataBackupMaintenance, .warning,
                text:
                    "nodes write a data backup, but the active controller \(controller.settings.name) has none configured: old "
                    + "objects are not deleted, and names of new tables are not stored",
                advice: "give every controller the backup settings of the nodes, and restart it")
        }
        if let obstacle = controller.dataBackupObstacle,
            controller.nodes.elements.contains(where: \.isLive)
        {
            return Finding(
                .dataBackupNotConfigured, .warning,
                text: "nothing is stored in the data backup: \(obstacle.message)",
                advice: "give nodes the data-backup settings of the controllers, and restart them")
        }
        if let time = state.emptiedAfter {
            return Finding(
                .dataBackupMaintenance, .warning,
                text:
                    "\(state.destination) was emptied after \(Sequencer(endOf: time * 1_000_000).utc): no earlier point "
                    + "in time can be restored",
                advice:
                    "check for a missing mount, or find out what deletes objects there. A new full backup is in progress"
            )
        }
        let failure = state.problem ?? state.summary?.destinationProblem
        guard let problem = failure ?? state.summary?.retentionProblem else { return nil }
        return Finding(
            .dataBackupMaintenance, failure == nil ? .notice : .warning,
            text:
                "cannot maintain the data backup in \(state.destination): \(problem)",
            advice: "fix the cause; until then the backup keeps growing")
    }
}
