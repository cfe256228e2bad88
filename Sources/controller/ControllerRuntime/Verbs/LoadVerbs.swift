// What kvctl puts together itself from answers of many daemons, for who has only a browser: by the same functions.

import AdminAPI
import ClusterReports
import ControllerCore
import EventLoop
import FleetCore
import HealthCore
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

extension ControllerServer {
    /// Of a daemon's answer, in seconds.
    private static let pageTimeout = 2.0

    func showWho(_ call: APICall<API.Who>) throws(DatabaseError) {
        let views = try views()
        let nodes = views.nodes().filter { $0.state != "down" }
            .map { (name: $0.name, admin: $0.admin) }
        let (routers, identity) = (routerPlaces, identityForPages)
        let tables = desk.tables.value(
            items: views.controller.shards.elements.count, now: views.now
        ) {
            views.tables()
        }
        let limit = max(1, min(call.request.limit ?? 10, 50))
        try desk.inquiries.run("who") { () throws(DatabaseError) -> WhoView in
            let routers = try Self.read("/debug/who", of: routers, identity)
            let nodes = try Self.read("/debug/who", of: nodes, identity)
            var view = WhoReport(
                routers: routers.pages, nodes: nodes.pages, tables: tables, limit: limit
            ).view
            view.without = Self.skipped(routers.silent + nodes.silent)
            return view
        } _: {
            call.finish($0)
        }
    }

    func showSlow(_ call: APICall<API.ListSlowRequests>) throws(DatabaseError) {
        let (routers, identity) = (routerPlaces, identityForPages)
        let request = call.request
        let limit = max(1, min(request.limit ?? 20, 10_000))
        try desk.inquiries.run("slow") { () throws(DatabaseError) -> SlowRequestsView in
            let (pages, silent) = try Self.read("/debug/slow", of: routers, identity)
            let matching = SlowRequests.list(pages, since: 0, table: request.table, limit: .max)
                .filter {
                    request.includes(UInt64(clamping: $0.at))
                        && (request.name == nil || SlowRequests.client(of: $0) == request.name)
                }
            return SlowRequestsView(requests: matching.suffix(limit), without: Self.skipped(silent))
        } _: {
            call.finish($0)
        }
    }

    private static func skipped(_ daemons: [(name: String, reason: String)]) -> [SkippedDaemonView]?
    {
        daemons.isEmpty ? nil : daemons.map { SkippedDaemonView(name: $0.name, reason: $0.reason) }
    }

    /// Fetches a page from each daemon, and lists those that did not respond. Blocks.
    static func read(
        _ path: String, of daemons: [(name: String, admin: String)], _ identity: ClientIdentity?
    ) throws(DatabaseError) -> (pages: [DaemonPage], silent: [(name: String, reason: String)]) {
        let (pages, silent) = DaemonPage.read(
            path, of: daemons, identity: identity, timeout: pageTimeout)
        if pages.isEmpty, let first = silent.first {
            throw DatabaseError(
                .unavailable, "no daemon responds; \(first.name): \(first.reason)")
        }
        return (pages, silent)
    }

    func forecast(_ call: APICall<API.RunForecast>) throws(DatabaseError) {
        let asked = call.request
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
        let (wish, page) = (ForecastCancellation(), call.request.page)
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

extension APICall {
    fileprivate func finish(_ result: Result<Request.Response, DatabaseError>) {
        switch result {
        case .success(let answer): succeed(answer)
        case .failure(let error): fail(error)
        }
    }
}
