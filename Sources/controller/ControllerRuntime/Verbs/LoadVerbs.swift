import AdminAPI
import ClusterReports
import ControllerCore
import HealthCore
import KVBase
import OperatorClient

/// Handles the verbs behind `kvctl load who` and `kvctl load slow`. They fetch and combine the debug pages of many
/// daemons, with the same code that kvctl uses.
final class LoadVerbs {

    private let context: AdminContext
    private let pages: DaemonPages
    private let jobs: ConsoleJobs
    /// The cached table views with their sizes. Computing them walks all shards, and each open console page calls the
    /// verb `who` every few seconds.
    private var tableCache = CachedCheck<[TableView]>()

    init(context: AdminContext, pages: DaemonPages) {
        self.context = context
        self.pages = pages
        jobs = ConsoleJobs(
            context.core.loop,
            instead: "kvctl load who and kvctl load slow query the daemons directly")
    }

    func showWho(_ call: APICall<API.Who>) throws(DatabaseError) {
        let views = try context.views()
        let nodes = views.nodes().filter { $0.state != "down" }
            .map { (name: $0.name, admin: $0.admin) }
        let (routers, identity) = (pages.routers, pages.identity)
        let tables = tableCache.value(
            items: views.controller.shards.elements.count, now: views.now
        ) {
            views.tables()
        }
        let limit = max(1, min(call.request.limit ?? 10, 50))
        try jobs.run("who") { () throws(DatabaseError) -> WhoView in
            let routers = try DaemonPages.read("/debug/who", of: routers, identity)
            let nodes = try DaemonPages.read("/debug/who", of: nodes, identity)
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
        let (routers, identity) = (pages.routers, pages.identity)
        let request = call.request
        let limit = max(1, min(request.limit ?? 20, 10_000))
        try jobs.run("slow") { () throws(DatabaseError) -> SlowRequestsView in
            let (pages, silent) = try DaemonPages.read("/debug/slow", of: routers, identity)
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
}
