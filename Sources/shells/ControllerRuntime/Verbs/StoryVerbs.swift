// The verbs that tell what happened and what to do about it, and what the shell adds to it.

import ControllerCore
import KVBase

extension ControllerServer {
    static let findingsInterval = Nanoseconds.seconds(5)
    private static let storyKinds = [
        "command", "operation", "decision", "leaders", "daemon", "finding", "relief", "alert",
        "change",
    ]

    func tellStory(_ call: AdminCall) throws(DatabaseError) {
        let subject = try views().subject(call.arguments)
        let (kind, limit) = (call.arguments.kind, call.limit(max: 5_000))
        if let kind, !Self.storyKinds.contains(kind) {
            throw DatabaseError(
                .invalidRequest, "kind must be one of \(Self.storyKinds.joined(separator: ", "))")
        }
        let words = try StoryWords(call.arguments.words ?? "")
        let isOperation = if case .operation = subject { true } else { false }
        withCommands(call) { (views, commands) throws(DatabaseError) in
            let all = views.entries(
                commands, about: subject, steps: call.arguments.steps ?? isOperation
            ) { call.isAsked($0) }
            if all.isEmpty { try views.checkKnown(subject, commands) }
            let found = all.filter { entry in
                (kind == nil || (kind == "change" ? entry.isChange : entry.kind == kind))
                    && words.areIn(entry)
            }
            call.succeed(
                StoryView(
                    entries: found.suffix(limit).map { views.view($0) },
                    omitted: max(0, found.count - limit), words: call.arguments.words))
        }
    }

    func compareWithThen(_ call: AdminCall) throws(DatabaseError) {
        let subject = try views().subject(call.arguments)
        if case .operation = subject {
            throw DatabaseError(
                .invalidRequest, "operations cannot be compared: name a table, node, group or shard"
            )
        }
        let (since, limit) = (try required(call.arguments.since, "since"), call.limit(max: 5_000))
        withCommands(call) { (views, commands) throws(DatabaseError) in
            let found = views.comparison(with: since, commands, about: subject, limit: limit)
            if found.differences.isEmpty { try views.checkKnown(subject, commands) }
            call.succeed(found)
        }
    }

    /// Refuses a subject that never was. The store, which may not answer, is asked only about one that nothing else names.
    func ifKnown(
        _ subject: StorySubject?, _ call: AdminCall, then body: @escaping (ClusterViews) -> Void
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

    func openRunbook(_ call: AdminCall) throws(DatabaseError) {
        let code = try required(call.arguments.name, "name")
        let subject = try views().subject(call.arguments)
        try desk.runbooks.run("runbook") { () throws(DatabaseError) -> Runbook in
            try RunbookPages.runbook(code)
        } _: { [weak self] result in
            switch result {
            case .success(let runbook): self?.show(runbook, about: subject, call)
            case .failure(let error): call.fail(error)
            }
        }
    }

    private func show(_ runbook: Runbook, about subject: StorySubject?, _ call: AdminCall) {
        ifKnown(subject, call) { [unowned self] views in
            let found = views.examine(
                with: ownFindings(), looksAhead: ["RK030", "RK053"].contains(runbook.code))
            let matter = views.matter(
                of: runbook.code, about: subject, told: call.arguments.words ?? "",
                findings: found.findings)
            call.succeed(RunbookView(runbook, matter, standing: views.standing(of:)))
        }
    }

    /// The core tells of what lasts, and of alerts.
    func noteFindings() {
        guard isActing else { return }
        countHeirs()
        step(.findings(findings()))
        let alerts = pages.alerts.takeAll()
        if !alerts.isEmpty { step(.alerts(alerts)) }
    }

    private func findings() -> [Finding] {
        guard let controller else { return [] }
        return views(of: controller).examine(with: ownFindings(), looksAhead: false).findings
            .filter { !$0.isNotice }.map { Finding(code: $0.code, text: $0.text) }
    }
}
