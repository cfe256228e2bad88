// Performs the steps of a plan that involve the backup destination or the source of a restore.

import DeployCore
import KVBase

struct BackupActions {
    private let survey: ApplySurvey
    private let fleet: Fleet
    private let request: ClusterApply.Request
    private let destination: BackupProbe
    private let established: Set<String>
    /// The backup to restore, as `checkSource` found it before the other steps of the restore. Nil until then.
    private var lost: LostCluster?
    /// False once a restore has left out part of the backup.
    private(set) var isRestoreComplete = true

    init(_ survey: ApplySurvey, _ plan: ApplyPlan, _ fleet: Fleet, _ request: ClusterApply.Request)
    {
        established = plan.establishedBackupHosts
        (self.survey, self.fleet, self.request) = (survey, fleet, request)
        destination = BackupProbe(
            topology: survey.topology, fleet: fleet, reader: request.reader,
            credentials: request.secrets.content(of: survey.topology.backup?.credentials))
    }

    /// Finds out whose backup the destination holds and, if `writes` is true, tests whether the hosts can write to it.
    /// It needs no running controller. Returns nil if the topology has no backup.
    func observeDestination(writes: Bool = true) -> BackupObservations? {
        let observed = survey.observed
        let inventory = Inventory(of: survey.topology.name, among: observed.inventories)
        let owner = BackupObservations.Owner(
            clusterID: observed.cluster?.id ?? inventory.clusterID, survey.topology, observed.hosts)
        var seen = destination.run(owner: owner, writes: writes)
        seen?.established = established
        return seen
    }

    /// Throws if the backup destination is unusable. With `--skip-checks`, throws only if the destination holds another
    /// cluster's backup.
    func probe() throws(DeployError) {
        let skipsChecks = request.options.skipsChecks
        let findings = observeDestination(writes: !skipsChecks)?.findings ?? []
        if !skipsChecks, let warning = findings.first(where: { $0.severity == .warning }) {
            fleet.progress.record("warning: \(warning.host ?? "cluster"): \(warning.message)")
        }
        try Self.require(findings.filter { !skipsChecks || $0.code == .foreignBackup })
    }

    func backUp() throws(DeployError) {
        try FirstBackup(calls: survey.calls, progress: fleet.progress).run {
            () throws(DeployError) in
            let owner = BackupObservations.Owner.cluster(try survey.calls.members().id)
            try Self.require(destination.run(owner: owner)?.findings ?? [])
        }
    }

    func source() throws(DeployError) -> RestoreSource {
        guard let inputs = request.restore else {
            throw DeployError(.failed, "internal error: a restore has no source")
        }
        return RestoreSource(
            topology: survey.topology, fleet: fleet, reader: request.reader, inputs: inputs)
    }

    mutating func checkSource() throws(DeployError) { lost = try source().check() }

    func recovery() throws(DeployError) -> SiteRecovery {
        guard let lost, let inputs = request.restore else {
            throw DeployError(.failed, "internal error: the source of the restore was not checked")
        }
        return SiteRecovery(
            topology: survey.topology, fleet: fleet, calls: survey.calls, inputs: inputs,
            lost: lost)
    }

    mutating func restore() throws(DeployError) { isRestoreComplete = try recovery().restore() }

    private static func require(_ findings: [CheckFinding]) throws(DeployError) {
        let failures = findings.filter { $0.severity == .failure }
        guard let first = failures.first else { return }
        let lines = failures.map { "[\($0.code.rawValue)] \($0.host ?? "cluster"): \($0.message)" }
        throw DeployError(.refused, (lines + ["remedy: \(first.remedy)"]).joined(separator: "\n"))
    }
}
