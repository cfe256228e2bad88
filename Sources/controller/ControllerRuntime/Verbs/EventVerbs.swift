// The calls that read the event log, and the findings and alerts that the shell adds to it.

import AdminAPI
import ClusterReports
import ControllerCore
import HealthCore
import KVBase

extension ControllerServer {
    static let findingsInterval = Nanoseconds.seconds(5)
    private static let storyKinds = [
        "command", "operation", "decision", "leaders", "daemon", "finding", "relief", "alert",
        "change",
    ]

    func listDecisions(_ call: APICall<API.ListDecisions>) throws(DatabaseError) {
        let views = try views()
        let subject = try views.subject(call.request)
        let found = views.decisions(
            about: subject, limit: call.request.entryLimit(max: 1_000), where: call.request.includes
        )
        // A subject that no longer exists is valid as long as it has entries.
        ifKnown(found.decisions.isEmpty ? subject : nil, call.context) { _ in call.succeed(found) }
    }

    func listEvents(_ call: APICall<API.ListEvents>) throws(DatabaseError) {
        let subject = try views().subject(call.request)
        let (kind, limit) = (call.request.kind, call.request.entryLimit(max: 5_000))
        if let kind, !Self.storyKinds.contains(kind) {
            throw DatabaseError(
                .invalidRequest, "kind must be one of \(Self.storyKinds.joined(separator: ", "))")
        }
        let words = try EventWording(call.request.words ?? "")
        let isOperation = if case .operation = subject { true } else { false }
        withCommands(call.context) { (views, commands) throws(DatabaseError) in
            let all = views.entries(
                commands, about: subject, steps: call.request.steps ?? isOperation
            ) { call.request.includes($0) }
            if all.isEmpty { try views.checkKnown(subject, commands) }
            let found = all.filter { entry in
                (kind == nil || (kind == "change" ? entry.isChange : entry.kind == kind))
                    && words.areIn(entry)
            }
            call.succeed(
                StoryView(
                    entries: found.suffix(limit).map { views.view($0) },
                    omitted: max(0, found.count - limit), words: call.request.words))
        }
    }

    func compareState(_ call: APICall<API.CompareState>) throws(DatabaseError) {
        let subject = try views().subject(call.request)
        if case .operation = subject {
            throw DatabaseError(
                .invalidRequest, "operations cannot be compared: name a table, node, group or shard"
            )
        }
        let (since, limit) = (call.request.since, max(1, min(call.request.limit ?? .max, 5_000)))
        withCommands(call.context) { (views, commands) throws(DatabaseError) in
            let found = views.comparison(with: since, commands, about: subject, limit: limit)
            if found.differences.isEmpty { try views.checkKnown(subject, commands) }
            call.succeed(found)
        }
    }

    /// Refuses a subject that never was. The store, which may not answer, is asked only about one that nothing else names.
    func ifKnown(
        _ subject: EventSubject?, _ call: AdminCall, then body: @escaping (ClusterViews) -> Void
    ) {
        if let views = try? views(), (try? views.checkKnown(subject, [])) != nil {
            return body(views)
        }
        withCommands(call) { (views, commands) throws(DatabaseError) in
            try views.checkKnown(subject, commands)
            body(views)
        }
    }

    /// The store is asked only if the audit log has grown.
    private func withCommands(
        _ call: AdminCall,
        _ body: @escaping (ClusterViews, [AuditedCommandView]) throws(DatabaseError) -> Void
    ) {
        let answer = { [unowned self] () -> Void in
            do throws(DatabaseError) {
                try body(try views(), auditBook.read.all)
            } catch {
                call.fail(error)
            }
        }
        guard auditBook.read.next != controller?.auditHead.next else { return answer() }
        readAudit(call) { [unowned self] records, head in
            auditBook.read.follow(records, head: head)
            answer()
        }
    }

    /// The core tells of what lasts, and of alerts.
    func noteFindings() {
        guard isActing else { return }
        health.scanSpareCapacity(self)
        step(.findings(findings()))
        let alerts = pages.alerts.takeAll()
        if !alerts.isEmpty { step(.alerts(alerts)) }
    }

    private func findings() -> [ObservedFinding] {
        guard let controller else { return [] }
        let report = health.report(self, views(of: controller))
        // The log must not call a finding resolved because something worse has taken its place.
        return (report.findings + report.masked)
            .filter { !$0.severity.isNotice }.map {
                ObservedFinding(code: $0.code.rawValue, text: $0.text, links: EventLinks($0))
            }
    }
}
