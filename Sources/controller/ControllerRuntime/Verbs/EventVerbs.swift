import AdminAPI
import ClusterReports
import KVBase

/// Handles the verbs that read the decision log and the event log.
struct EventVerbs {
    let context: AdminContext

    private static let eventKinds = [
        "command", "operation", "decision", "leaders", "daemon", "finding", "relief", "alert",
        "change",
    ]

    func listDecisions(_ call: APICall<API.ListDecisions>) throws(DatabaseError) {
        let views = try context.views()
        let subject = try views.subject(call.request)
        let found = views.decisions(
            about: subject, limit: call.request.entryLimit(max: 1_000), where: call.request.includes
        )
        // A subject that no longer exists is valid as long as it has entries.
        context.ifKnown(found.decisions.isEmpty ? subject : nil, call.context) { _ in
            call.succeed(found)
        }
    }

    func listEvents(_ call: APICall<API.ListEvents>) throws(DatabaseError) {
        let subject = try context.views().subject(call.request)
        let (kind, limit) = (call.request.kind, call.request.entryLimit(max: 5_000))
        if let kind, !Self.eventKinds.contains(kind) {
            throw DatabaseError(
                .invalidRequest, "kind must be one of \(Self.eventKinds.joined(separator: ", "))")
        }
        let words = try EventSearch(call.request.words ?? "")
        let isOperation = if case .operation = subject { true } else { false }
        context.withCommands(call.context) { (views, commands) throws(DatabaseError) in
            let all = views.entries(
                commands, about: subject, steps: call.request.steps ?? isOperation
            ) { call.request.includes($0) }
            if all.isEmpty { try views.checkKnown(subject, commands) }
            let found = all.filter { entry in
                (kind == nil || (kind == "change" ? entry.isChange : entry.kind == kind))
                    && words.matches(entry)
            }
            call.succeed(
                TimelineView(
                    entries: found.suffix(limit).map { views.view($0) },
                    omitted: max(0, found.count - limit), words: call.request.words))
        }
    }

    func compareState(_ call: APICall<API.CompareState>) throws(DatabaseError) {
        let subject = try context.views().subject(call.request)
        if case .operation = subject {
            throw DatabaseError(
                .invalidRequest, "operations cannot be compared: name a table, node, group or shard"
            )
        }
        let (since, limit) = (call.request.since, max(1, min(call.request.limit ?? .max, 5_000)))
        context.withCommands(call.context) { (views, commands) throws(DatabaseError) in
            let found = views.comparison(with: since, commands, about: subject, limit: limit)
            if found.differences.isEmpty { try views.checkKnown(subject, commands) }
            call.succeed(found)
        }
    }
}
