// Fetches a JSON page from many daemons, and reads the slow requests from the routers' pages.

import AdminAPI
import Glibc
import ShardCore
import Threads

/// A page of JSON from a daemon's admin server.
public struct DaemonPage: Sendable {
    public var name: String
    public var page: JSONValue
    /// How many milliseconds the daemon's clock is ahead of this machine's; negative if it is behind. It is 0 if the
    /// page has no timestamp or the difference is below `leadMin`.
    let lead: Int

    /// The smallest difference between a daemon's clock and this machine's that is corrected, in milliseconds. The
    /// response's delay could explain a smaller one.
    private static let leadMin = 5_000

    /// Wraps the JSON `page` of the daemon `name`, and computes the offset of that daemon's clock. `clock` is the local
    /// time at which the page arrived, in milliseconds since 1970.
    init(name: String, page: JSONValue, clock: Int = DaemonPage.wallClock) {
        (self.name, self.page) = (name, page)
        let lead = max(0, page["now"].int ?? clock) - clock
        // In whole seconds, or the same request would have another time in each answer.
        self.lead =
            lead.magnitude < Self.leadMin ? 0 : Int((Double(lead / 100) / 10).rounded()) &* 1_000
    }

    private static var wallClock: Int {
        var now = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        return now.tv_sec * 1_000 + now.tv_nsec / 1_000_000
    }

    /// The slow requests on a router's page, oldest first, with their times converted to this machine's clock.
    public var slowRequests: [SlowRequestView] {
        page["requests"].elements.compactMap { entry in
            guard var request = try? entry.decoded(as: SlowRequestView.self) else { return nil }
            request.at &-= lead
            request.router = name
            return request
        }
    }

    /// Fetches `path` from all daemons in parallel. `silent` lists those that returned no page within `timeout`
    /// seconds, with the reason.
    public static func read(
        _ path: String, of daemons: [(name: String, admin: String)], identity: ClientIdentity?,
        timeout: Double
    ) -> (pages: [DaemonPage], silent: [(name: String, reason: String)]) {
        let responses = inParallel(daemons, atOnce: 16) { daemon -> (DaemonPage?, String) in
            do throws(ClientError) {
                let page = try AdminPage.get(
                    path, from: daemon.admin, identity: identity,
                    deadline: Deadline(seconds: timeout))
                guard page.status == 200 else { return (nil, page.body) }
                let json = JSONValue(parsing: Array(page.body.utf8))
                return (
                    json.map { DaemonPage(name: daemon.name, page: $0) }, "its response is not JSON"
                )
            } catch {
                return (nil, error.message)
            }
        }
        var pages: [DaemonPage] = []
        var silent: [(name: String, reason: String)] = []
        for (daemon, (page, reason)) in zip(daemons, responses) {
            if let page {
                pages.append(page)
            } else {
                let words = reason.split(separator: "\n").first ?? "no answer"
                silent.append((daemon.name, String(words)))
            }
        }
        return (pages, silent)
    }
}

public enum SlowRequests {
    /// The number of slow requests that each router keeps.
    public static let keptMax = 128
    /// The length in bytes to which routers truncate a client's name in a slow request.
    public static let clientBytesMax = 128

    /// Returns the time before which some router may have dropped slow requests because its list was full, in
    /// milliseconds since 1970. Returns nil if no router's list is full.
    public static func keptSince(_ routers: [DaemonPage]) -> Int? {
        routers.map(\.slowRequests).filter { $0.count >= keptMax }
            .compactMap { $0.first?.at }.max()
    }

    /// Returns the request's table. Routers report no table for a plain key, which belongs to the keyspace table.
    public static func table(of request: SlowRequestView) -> String {
        request.table.isEmpty && !request.key.isEmpty ? Table.keyspace : request.table
    }

    /// Returns the name of the request's client, or else its user, or else its address.
    public static func client(of request: SlowRequestView) -> String? {
        [request.client, request.user, request.address].first { !$0.isEmpty }
    }

    /// Returns the node of the request's longest attempt, or its `node` if no attempts were recorded. Returns nil if
    /// the longest attempt was a wait while no node was available.
    public static func slowestNode(of request: SlowRequestView) -> String? {
        let longest = request.tried.max { $0.tookMillis < $1.tookMillis }
        return (longest?.node ?? request.node).value
    }

    /// Returns the `limit` newest slow requests of all routers, oldest first. It includes only requests at or after
    /// `since` (milliseconds since 1970) and, unless `table` is nil, only those on that table.
    public static func list(
        _ routers: [DaemonPage], since: UInt64, table: String?, limit: Int
    ) -> [SlowRequestView] {
        routers.flatMap(\.slowRequests).filter {
            UInt64(clamping: $0.at) >= since && (table == nil || Self.table(of: $0) == table)
        }.sorted { $0.at < $1.at }.suffix(limit)
    }
}
