// The verbs about the history of load.

import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import OperatorClient
import ShardCore

extension ControllerServer {
    func showHeat(_ call: APICall<API.Heat>) throws(DatabaseError) {
        var question = try heatQuestion(call)
        if question.by == HeatQuestion.slow { return try showSlowHeat(question, call) }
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
        ifKnown(client: client, call) { [unowned self, question] in showLoad(question, call) }
    }

    /// Refuses one that is not in the history: a name that was mistyped is no good news.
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

    private func heatQuestion(_ call: APICall<API.Heat>) throws(DatabaseError) -> HeatQuestion {
        let request = call.request
        let views = try views()
        let word = request.by ?? HeatMeasure.requests.rawValue
        guard let measure = word == HeatQuestion.slow ? .requests : HeatMeasure(rawValue: word)
        else {
            let known = (HeatMeasure.allCases.map(\.rawValue) + [HeatQuestion.slow]).joined(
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
        // For the length of its name.
        _ = try views.subject(API.ListEvents(table: request.table, node: request.node))
        if let name = request.node {
            let node =
                views.controller.nodes.elements.first { $0.record.name == name }?.record.id
                ?? views.forgottenNodes.filter { $0.value == name }.keys.max()
            guard let node else { throw DatabaseError(.refused, "there is no node named \(name)") }
            frame.part = .node(node)
        }
        let client = request.name.map {
            String(decoding: $0.utf8.prefix(SlowRequests.clientBytesMax), as: UTF8.self)
        }
        return HeatQuestion(by: word, frame: frame, node: request.node, client: client)
    }

    private func showLoad(_ question: HeatQuestion, _ call: APICall<API.Heat>) {
        heat.map(question.frame) { [weak self] result in
            guard let self else { return }
            do throws(DatabaseError) {
                try show(try result.get(), question, call)
            } catch {
                call.fail(error)
            }
        }
    }

    private func showSlowHeat(_ question: HeatQuestion, _ call: APICall<API.Heat>)
        throws(DatabaseError)
    {
        guard let controller else { throw notActing }
        let (tables, shards) = (controller.tables.elements, controller.shards.elements)
        let (routers, identity) = (routerPlaces, identityForPages)
        try desk.heat.run("heat-routers") {
            () throws(DatabaseError) -> (HeatMap, HeatQuestion, clients: [String?]) in
            let (pages, silent) = try Self.read("/debug/slow", of: routers, identity)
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
        } _: { [weak self] result in
            guard let self else { return }
            do throws(DatabaseError) {
                let (map, question, clients) = try result.get()
                guard let client = question.client, !clients.contains(client) else {
                    return try show(map, question, call)
                }
                ifKnown(client: client, silence: question.silence, call) {
                    [unowned self] () throws(DatabaseError) in
                    try show(map, question, call)
                }
            } catch {
                call.fail(error)
            }
        }
    }

    /// Those that are asked for; the question gets the notes about them.
    private static func slowRequests(
        _ routers: [DaemonPage], _ known: some Sequence<Table>, _ question: inout HeatQuestion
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
                question.node == nil || question.node == SlowRequests.holder(of: request),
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

    private func show(_ map: HeatMap, _ question: HeatQuestion, _ call: APICall<API.Heat>)
        throws(DatabaseError)
    {
        let views = try views()
        guard !map.knowsTable, let name = question.frame.table else {
            return call.succeed(views.heat(map, question))
        }
        ifKnown(.table(name), call.context) { call.succeed($0.heat(map, question)) }
    }

    /// Of controllers among themselves.
    func copyHeat(_ call: APICall<API.CopyHeat>) throws(DatabaseError) {
        heat.copy(for: call.request) { result in
            switch result {
            case .success(let copy): call.succeed(copy)
            case .failure(let error): call.fail(error)
            }
        }
    }
}
