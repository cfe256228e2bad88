import AdminAPI
import ClusterReports
import ControllerCore
import EventLoop
import HealthCore
import KVBase
import ShardCore

/// Handles the verbs that report the cluster's health.
struct StatusVerbs {
    let context: AdminContext
    let health: HealthReporter
    let sessions: SessionTable
    let peers: ControllerPeers
    let backups: BackupServices

    func showStatus(_ call: APICall<API.Status>) throws(DatabaseError) {
        let views = try context.views()
        let (doctor, routers) = (health.report(views), sessions.routers)
        let findings = doctor.findings.filter(\.severity.affectsStatus)
        var view = StatusView(
            cluster: hex(views.controller.cluster),
            controllers: peers.views(), revision: views.controller.revision.rawValue,
            mapRevision: views.controller.mapRevision.rawValue, nodes: views.nodes(),
            groups: views.groups(),
            tables: views.controller.tables.elements.count { $0.state == .active },
            routers: routers.map(RouterIdentity.init).sorted().map {
                RouterView(name: $0.name, resp: $0.resp, admin: $0.admin)
            },
            verdict: doctor.statusVerdict,
            isWhole: views.isFullyReplicated,
            findings: findings.map(\.text),
            notices: doctor.findings.filter { !$0.severity.affectsStatus }.map(\.text),
            upgrade: Nullable(views.upgradeStatusLine))
        (view.health, view.summary) = (doctor.state.name, doctor.summary)
        view.routerMembers = views.routerMembers()
        call.succeed(view)
    }

    func examine(_ call: APICall<API.Doctor>) throws(DatabaseError) {
        let subject = call.request.subject
        let limit = call.request.limit ?? Int.max
        guard limit > 0 else { throw DatabaseError(.invalidRequest, "limit must be at least 1") }
        let views = try context.views()
        let report = health.report(views)
        let matching = report.findings.filter { finding in
            subject == nil || finding.subjects.contains { $0.name == subject }
        }
        var counts: [String: Int] = [:]
        let listed = matching.filter { finding in
            counts[finding.code.rawValue, default: 0] += 1
            return counts[finding.code.rawValue, default: 0] <= limit
        }
        let findings = listed.map { finding in
            DoctorView.Finding(
                code: finding.code.rawValue, severity: finding.severity.name, text: finding.text,
                advice: finding.advice, runbook: finding.runbook,
                subjects: finding.subjects.map {
                    SubjectView(kind: $0.kind.rawValue, name: $0.name)
                }, since: finding.since, causedBy: finding.causedBy?.rawValue)
        }
        var view = DoctorView(
            verdict: report.doctorVerdict, isWhole: views.isFullyReplicated, findings: findings)
        (view.health, view.since, view.summary) = (report.state.name, report.since, report.summary)
        view.hasDataBackup = context.core.controller?.hasDataBackup
        if call.request.limit != nil { view.omitted = matching.count - listed.count }
        call.succeed(view)
    }

    func showOverview(_ call: APICall<API.Overview>) throws(DatabaseError) {
        let overview = ClusterOverview(
            views: try context.views(), telemetry: health.telemetry, controllers: peers.views(),
            metadataBackup: backups.metadata.map {
                MetadataBackupState($0.service, now: context.core.loop.now)
            },
            dataBackup: backups.data?.summary, findings: health.latestFindings)
        call.succeed(overview.view)
    }
}
