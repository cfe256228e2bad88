// The verb that tells what happened, and what the shell adds to it.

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
                .invalidRequest, "kind is one of \(Self.storyKinds.joined(separator: ", "))")
        }
        readAudit(call) { [unowned self] records, head in
            guard let controller else { return call.fail(notActing) }
            let views = views(of: controller)
            let isOperation = if case .operation = subject { true } else { false }
            let story = views.story(
                AuditTrail(records, head: head).commands(), about: subject,
                steps: call.arguments.steps ?? isOperation, limit: kind == nil ? limit : .max
            ) { call.isAsked($0) }
            do throws(DatabaseError) {
                if story.entries.isEmpty { try views.checkKnown(subject) }
                call.succeed(kind.map { story.newest(limit, of: $0) } ?? story)
            } catch {
                call.fail(error)
            }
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

extension StoryView {
    fileprivate func newest(_ limit: Int, of kind: String) -> StoryView {
        let same = entries.filter { kind == "change" ? $0.isChange : $0.kind == kind }
        return StoryView(entries: same.suffix(limit), omitted: max(0, same.count - limit))
    }
}

extension StoryEntryView {
    /// What a person has changed: no login, nothing that was refused, none of the tables that clients create and drop
    /// through a router. kvctl calls itself `user@host`.
    fileprivate var isChange: Bool {
        guard kind == "command", let command else { return false }
        return (command.caller == "console" || command.caller.contains("@"))
            && command.outcome != "refused"
            && !["console.login", "certs.issue"].contains(command.verb)
    }
}
