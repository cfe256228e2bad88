// What kvctl puts together itself from answers of many daemons, for who has only a browser: by the same functions.

import ControllerCore
import EventLoop
import FleetCore
import KVBase
import OperatorClient
import ShardCore
import Synchronization
import SystemdSupport
import Trust
import WireProtocol

/// Work for browsers off the loop: one after the other, and only so much of it.
final class ConsoleJobs {
    private static let waitingMax = 8

    private let jobs: BackgroundJobs
    /// What else one can do while too many wait.
    private let instead: String
    private var waiting = 0

    init(_ loop: EventLoop, instead: String) {
        jobs = BackgroundJobs(loop)
        self.instead = instead
    }

    func run<Value: Sendable>(
        _ name: String, _ body: @escaping @Sendable () throws(DatabaseError) -> Value,
        _ completion: @escaping (Result<Value, DatabaseError>) -> Void
    ) throws(DatabaseError) {
        guard waiting < Self.waitingMax else {
            throw DatabaseError(
                .overloaded, "\(waiting) requests are already queued; \(instead)")
        }
        waiting += 1
        jobs.run(name, body) { [unowned self] in
            waiting -= 1
            completion($0)
        }
    }
}

private struct ForecastRequest: Decodable {
    var arguments: ForecastOrder.Asked
}

extension ControllerServer {
    /// Of a daemon's answer, in seconds.
    private static let pageTimeout = 2.0

    func showWho(_ call: AdminCall) throws(DatabaseError) {
        let views = try views()
        let nodes = views.nodes().filter { $0.state != "down" }
            .map { (name: $0.name, admin: $0.admin) }
        let (routers, identity) = (routerPlaces, identityForPages)
        var names: [Int: String] = [:]
        for table in views.controller.tables.elements { names[Int(table.id.rawValue)] = table.name }
        let limit = call.limit(unlessTold: 10, max: 50)
        try desk.inquiries.run("who") { [names] () throws(DatabaseError) -> JSONValue in
            let routers = try Self.read("/debug/who", of: routers, identity)
            let nodes = try Self.read("/debug/who", of: nodes, identity)
            return WhoReport(
                routers: routers.pages, nodes: nodes.pages, tableNames: names, limit: limit
            ).json.without(routers.silent + nodes.silent)
        } _: {
            call.finish($0)
        }
    }

    /// `name`: of a client, or else its user, or else its address.
    func showSlow(_ call: AdminCall) throws(DatabaseError) {
        let (routers, identity) = (routerPlaces, identityForPages)
        let (since, table) = (call.arguments.since ?? 0, call.arguments.table)
        let (until, client) = (call.arguments.until ?? .max, call.arguments.name)
        let limit = call.limit(unlessTold: 20, max: 10_000)
        try desk.inquiries.run("slow") { () throws(DatabaseError) -> JSONValue in
            let (pages, silent) = try Self.read("/debug/slow", of: routers, identity)
            let asked = SlowRequests.list(pages, since: since, table: table, limit: .max).filter {
                request in
                let names = ["client", "user", "address"].map { request[$0].text }
                return UInt64(clamping: request["at"].int ?? 0) < until
                    && (client == nil || names.first { !$0.isEmpty } == client)
            }
            return JSONValue.object(["requests": .array(asked.suffix(limit))]).without(silent)
        } _: {
            call.finish($0)
        }
    }

    /// Of those that answer, and who does not. Off the loop.
    static func read(
        _ path: String, of daemons: [(name: String, admin: String)], _ identity: ClientIdentity?
    ) throws(DatabaseError) -> (pages: [DaemonPage], silent: [(name: String, reason: String)]) {
        let (pages, silent) = DaemonPage.read(
            path, of: daemons, identity: identity, timeout: pageTimeout)
        if pages.isEmpty, let first = silent.first {
            throw DatabaseError(
                .unavailable, "no daemon answers; \(first.name): \(first.reason)")
        }
        return (pages, silent)
    }

    func forecast(_ call: AdminCall) throws(DatabaseError) {
        let request: ForecastRequest
        do { request = try AdminJSON.decode(call.body) } catch {
            throw DatabaseError(.invalidRequest, "invalid forecast request: \(error)")
        }
        let asked = request.arguments
        try asked.question.check()
        guard
            !asked.question.isEmpty || asked.question.seconds != nil || !asked.lose.isEmpty
                || !asked.fill.isEmpty
        else {
            throw DatabaseError(
                .invalidRequest, "no scenario given: specify a failure or a change to simulate")
        }
        let (copy, census) = try clusterCopy()
        let (order, deadline) = (ForecastOrder(asked, census), loop.now + ForecastProcess.patience)
        let (wish, page) = (ForecastWish(), call.arguments.page)
        // A new request from the same page cancels its previous one.
        page.flatMap { desk.wishes[$0] }?.isWithdrawn.store(true, ordering: .relaxed)
        try desk.forecasts.run("forecast") { () throws(DatabaseError) -> Bytes in
            try ForecastProcess.answer(order, for: wish, until: deadline, about: copy)
        } _: { [log, weak desk] result in
            if let page, desk?.wishes[page] === wish { desk?.wishes[page] = nil }
            switch result {
            case .success(let json): call.caller.answer(call.token, json)
            case .failure(let error):
                // The others are about the question.
                if error.code == .unavailable {
                    log.warning("a forecast failed", [LogField("reason", error.message)])
                }
                call.fail(error)
            }
        }
        if let page { desk.wishes[page] = wish }
    }

    var routerPlaces: [(name: String, admin: String)] {
        routers.compactMap { $0.addresses.count > 1 ? ($0.name, $0.addresses[1]) : nil }
    }

    /// Nil as long as there is no certificate: then nobody asks for one.
    var identityForPages: ClientIdentity? {
        try? ClientIdentity(
            keyring.credentials.content, from: "this controller",
            trusted: keyring.credentials.trusted)
    }
}

extension JSONValue {
    /// Names the daemons whose figures are lacking, as kvctl does beside its answer.
    fileprivate func without(_ silent: [(name: String, reason: String)]) -> JSONValue {
        guard case .object(var fields) = self, !silent.isEmpty else { return self }
        fields["without"] = .array(
            silent.map { ["name": .string($0.name), "reason": .string($0.reason)] })
        return .object(fields)
    }
}

extension AdminCall {
    fileprivate func finish(_ result: Result<some Encodable, DatabaseError>) {
        switch result {
        case .success(let answer): succeed(answer)
        case .failure(let error): fail(error)
        }
    }
}
