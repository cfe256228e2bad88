import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import LoadHistory
import OperatorClient
import ShardCore

/// Handles the verbs about the load history.
struct HeatVerbs {
    let context: AdminContext
    let heat: HeatStore
    let pages: DaemonPages
    private let jobs: ConsoleJobs

    init(context: AdminContext, heat: HeatStore, pages: DaemonPages) {
        self.context = context
        self.heat = heat
        self.pages = pages
        jobs = ConsoleJobs(
            context.core.loop, instead: "retry, or choose a measure other than slow requests")
    }

    func showHeat(_ call: APICall<API.Heat>) throws(DatabaseError) {
        var question = try heatQuestion(call)
        if question.by == HeatQuery.slow { return try showSlowHeat(question, call) }
        if let node = question.node {
            question.notes.append("Only load on \(node). Per-node history covers the last day.")
        }
        guard let client = question.client else { return showLoad(question, call) }
        guard question.node == nil else {
            throw DatabaseError(
                .invalidRequest,
                "load can be filtered by node or by client, not by both")
        }
        question.frame.part = .client(client)
        question.notes.append("Only load from \(client). Per-client history covers the last day.")
        ifKnown(client: client, call) { [question] in showLoad(question, call) }
    }

    /// Calls `next` if the client is in the load history, and otherwise fails the call, so that a mistyped name does
    /// not look like an idle client. `silence` is a note about unreachable routers for the error message.
    private func ifKnown(
        client: String, silence: String? = nil, _ call: APICall<API.Heat>,
        then next: @escaping () throws(DatabaseError) -> Void
    ) {
        heat.knows(client: client) { result in
            do throws(DatabaseError) {
                guard try result.get() else {
                    throw DatabaseError(
                        .refused,
                        "no load is recorded for client \(client): the history has the "
                            + "\(HeatPart.Kind.clients.countMax) busiest clients of each minute of the last day, "
                            + "by name or else by user, and may lack the last 20 seconds"
                            + (silence.map { ". \($0)" } ?? ""))
                }
                try next()
            } catch {
                call.fail(error)
            }
        }
    }

    private func heatQuestion(_ call: APICall<API.Heat>) throws(DatabaseError) -> HeatQuery {
        let request = call.request
        let views = try context.views()
        let word = request.by ?? HeatMeasure.requests.rawValue
        guard let measure = word == HeatQuery.slow ? .requests : HeatMeasure(rawValue: word)
        else {
            let known = (HeatMeasure.allCases.map(\.rawValue) + [HeatQuery.slow]).joined(
                separator: ", ")
            throw DatabaseError(
                .invalidRequest, "the argument 'by' must be one of \(known), not '\(word)'")
        }
        let hour: UInt64 = 3_600_000
        let until = min(request.until ?? views.wallClock, views.wallClock)
        var frame = HeatMap.Frame(
            table: request.table,
            from: UInt32(clamping: (request.since ?? until - min(until, hour)) / 60_000),
            until: UInt32(clamping: until / 60_000 + 1), measure: measure,
            rows: max(1, min(request.limit ?? 30, 1_000)),
            columns: max(1, min(request.columns ?? 60, 3_000)))
        // This checks the length of the names.
        _ = try views.subject(API.ListEvents(table: request.table, node: request.node))
        if let name = request.node {
            let node =
                views.controller.nodes.elements.first { $0.record.name == name }?.record.id
                ?? views.removedNodes.filter { $0.value == name }.keys.max()
            guard let node else { throw DatabaseError(.refused, "there is no node named \(name)") }
            frame.part = .node(node)
        }
        let client = request.name.map {
            String(decoding: $0.utf8.prefix(SlowRequests.clientBytesMax), as: UTF8.self)
        }
        return HeatQuery(by: word, frame: frame, node: request.node, client: client)
    }

    private func showLoad(_ question: HeatQuery, _ call: APICall<API.Heat>) {
        heat.map(question.frame) { result in
            do throws(DatabaseError) {
                try show(try result.get(), question, call)
            } catch {
                call.fail(error)
            }
        }
    }

    private func showSlowHeat(_ question: HeatQuery, _ call: APICall<API.Heat>)
        throws(DatabaseError)
    {
        let controller = try context.controller()
        let (tables, shards) = (controller.tables.elements, controller.shards.elements)
        let (routers, identity) = (pages.routers, pages.identity)
        try jobs.run("heat-routers") {
            () throws(DatabaseError) -> (HeatMap, HeatQuery, clients: [String?]) in
            let (pages, silent) = try DaemonPages.read("/debug/slow", of: routers, identity)
            var question = question
            let requests = Self.slowRequests(pages, tables, &question)
            if let first = silent.first {
                let more = silent.count > 1 ? " and \(silent.count - 1) more" : ""
                question.silence = "Skipped \(first.name)\(more): \(first.reason)."
            }
            return (
                HeatMap(requests, shards: shards, question.frame), question,
                pages.flatMap(\.slowRequests).map(SlowRequests.client)
            )
        } _: { result in
            do throws(DatabaseError) {
                let (map, question, clients) = try result.get()
                guard let client = question.client, !clients.contains(client) else {
                    return try show(map, question, call)
                }
                ifKnown(client: client, silence: question.silence, call) {
                    () throws(DatabaseError) in
                    try show(map, question, call)
                }
            } catch {
                call.fail(error)
            }
        }
    }

    /// Returns the slow requests in the routers' debug pages that match the table, node and client filters of
    /// `question`, and appends notes about those filters to `question`.
    private static func slowRequests(
        _ routers: [DaemonPage], _ known: some Sequence<Table>, _ question: inout HeatQuery
    ) -> [HeatMap.SlowRequest] {
        var tables: [String: HeatTable] = [:]
        for table in known where table.state != .dropping {
            tables[table.name] = HeatTable(
                id: table.id, name: table.name, partitioning: table.partitioning)
        }
        var requests: [HeatMap.SlowRequest] = []
        for request in routers.flatMap(\.slowRequests) {
            let key = KeyText.key(request.key) ?? []
            let name = SlowRequests.table(of: request)
            guard question.frame.table == nil || question.frame.table == name,
                question.node == nil || question.node == SlowRequests.slowestNode(of: request),
                question.client == nil || question.client == SlowRequests.client(of: request)
            else { continue }
            let minute = UInt32(clamping: request.at / 60_000)
            requests.append(HeatMap.SlowRequest(minute: minute, table: tables[name], key: key))
        }
        if let node = question.node {
            question.notes.append("Only requests that waited longest at \(node).")
        }
        if let client = question.client { question.notes.append("Only requests from \(client).") }
        let isLacking =
            SlowRequests.keptSince(routers).map { $0 / 60_000 >= question.frame.from } ?? false
        question.notes.append(
            "Each router keeps its last \(SlowRequests.keptMax) slow requests while it runs"
                + (isLacking ? ": earlier ones in this period are missing." : "."))
        return requests
    }

    private func show(_ map: HeatMap, _ question: HeatQuery, _ call: APICall<API.Heat>)
        throws(DatabaseError)
    {
        let views = try context.views()
        guard !map.knowsTable, let name = question.frame.table else {
            return call.succeed(views.heat(map, question))
        }
        context.ifKnown(.table(name), call.context) { call.succeed($0.heat(map, question)) }
    }

    /// Responds to another controller with this controller's load history after the requested position, for
    /// replication.
    func copyHeat(_ call: APICall<API.CopyHeat>) throws(DatabaseError) {
        heat.copy(for: call.request) { call.finish($0) }
    }
}
