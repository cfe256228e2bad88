// The same page of many daemons, and what is read from them together.

import Threads

/// A page of JSON from a daemon's admin server.
public struct DaemonPage: Sendable {
    public var name: String
    public var page: JSONValue

    /// Asks all of them at once. Those that do not answer in `timeout` seconds are named, with the reason.
    public static func read(
        _ path: String, of daemons: [(name: String, admin: String)], identity: ClientIdentity?,
        timeout: Double
    ) -> (pages: [DaemonPage], silent: [(name: String, reason: String)]) {
        let answers = inParallel(daemons, atOnce: 16) { daemon -> (JSONValue?, String) in
            do throws(ClientError) {
                let page = try AdminPage.get(
                    path, from: daemon.admin, identity: identity,
                    deadline: Deadline(seconds: timeout))
                guard page.status == 200 else { return (nil, page.body) }
                return (JSONValue(parsing: Array(page.body.utf8)), "it answers no JSON")
            } catch {
                return (nil, error.message)
            }
        }
        var pages: [DaemonPage] = []
        var silent: [(name: String, reason: String)] = []
        for (daemon, (page, reason)) in zip(daemons, answers) {
            if let page {
                pages.append(DaemonPage(name: daemon.name, page: page))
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

    /// From when on no router has let one go, in milliseconds since 1970; nil when none has.
    public static func keptSince(_ routers: [DaemonPage]) -> Int? {
        routers.map { $0.page["requests"].elements }.filter { $0.count >= keptMax }
            .compactMap { $0.first?["at"].int }.max()
    }

    /// What people know its client by.
    public static func client(of request: JSONValue) -> String? {
        ["client", "user", "address"].map { request[$0].text }.first { !$0.isEmpty }
    }

    /// The node that had it longest; nil when it waited longer for one.
    public static func holder(of request: JSONValue) -> String? {
        let longest = request["tried"].elements.max {
            ($0["took_ms"].int ?? 0) < ($1["took_ms"].int ?? 0)
        }
        return (longest ?? request)["node"].string
    }

    /// Those of all routers, the newest last. `since`: in milliseconds since 1970.
    public static func list(
        _ routers: [DaemonPage], since: UInt64, table: String?, limit: Int
    ) -> [JSONValue] {
        routers.flatMap { router in
            router.page["requests"].elements.compactMap { request -> JSONValue? in
                guard case .object(var fields) = request,
                    UInt64(clamping: request["at"].int ?? 0) >= since,
                    table == nil || request["table"].string == table
                else { return nil }
                fields["router"] = .string(router.name)
                return .object(fields)
            }
        }.sorted { ($0["at"].int ?? 0) < ($1["at"].int ?? 0) }.suffix(limit)
    }
}
