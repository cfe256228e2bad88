// The same page of many daemons, and what is read from them together.

import AdminAPI
import Glibc
import ShardCore
import Threads

/// A page of JSON from a daemon's admin server.
public struct DaemonPage: Sendable {
    public var name: String
    public var page: JSONValue
    /// Milliseconds by which the daemon's clock is ahead of this machine's; 0 when it does not tell its time.
    let lead: Int

    /// Less may be the time that the answer took.
    private static let leadMin = 5_000

    /// `clock`: when it came, in milliseconds since 1970.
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

    /// Those of a router, oldest first, and dated by this machine's clock.
    public var slowRequests: [SlowRequestView] {
        page["requests"].elements.compactMap { entry in
            guard var request = try? entry.decoded(as: SlowRequestView.self) else { return nil }
            request.at &-= lead
            request.router = name
            return request
        }
    }

    /// Asks all of them at once. Those that do not answer in `timeout` seconds are named, with the reason.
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
    /// By each router.
    public static let keptMax = 128
    /// That routers tell of a client's name.
    public static let clientBytesMax = 128

    /// From when on no router has let one go, in milliseconds since 1970; nil when none has.
    public static func keptSince(_ routers: [DaemonPage]) -> Int? {
        routers.map(\.slowRequests).filter { $0.count >= keptMax }
            .compactMap { $0.first?.at }.max()
    }

    /// Routers name none for plain keys.
    public static func table(of request: SlowRequestView) -> String {
        request.table.isEmpty && !request.key.isEmpty ? Table.keyspace : request.table
    }

    /// What people know its client by.
    public static func client(of request: SlowRequestView) -> String? {
        [request.client, request.user, request.address].first { !$0.isEmpty }
    }

    /// The node that had it longest; nil when it waited longer for one.
    public static func holder(of request: SlowRequestView) -> String? {
        let longest = request.tried.max { $0.tookMillis < $1.tookMillis }
        return (longest?.node ?? request.node).value
    }

    /// Those of all routers, the newest last. `since`: in milliseconds since 1970.
    public static func list(
        _ routers: [DaemonPage], since: UInt64, table: String?, limit: Int
    ) -> [SlowRequestView] {
        routers.flatMap(\.slowRequests).filter {
            UInt64(clamping: $0.at) >= since && (table == nil || Self.table(of: $0) == table)
        }.sorted { $0.at < $1.at }.suffix(limit)
    }
}
