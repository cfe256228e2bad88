// How clients are answered, added up over routers.

import AdminAPI
import Testing

@testable import OperatorClient

@Suite struct ResponseReportTests {
    /// `counts`: up to 1 ms, up to 2 ms, and above.
    private static func router(_ counts: [Int64], errors: Int64 = 0, at: Int64 = 0) -> DaemonPage {
        let durations = counts.enumerated().map { index, count -> JSONValue in
            ["above_us": .integer(Int64(index) * 1_000), "count": .integer(count)]
        }
        let trouble: JSONValue = ["at": .integer(at), "slow": 1, "errors": .integer(errors)]
        let responses: JSONValue = [
            "commands": .integer(counts.reduce(0, +)), "errors": .integer(errors),
            "durations": .array(durations), "troubles_ms": 9_000, "troubles": [trouble],
        ]
        return DaemonPage(name: "new", page: ["answers": responses])
    }

    @Test(arguments: [-420_000, 0, 600_000]) func timesAreByTheClockOfWhoAsks(lead: Int64) throws {
        let (now, step): (Int64, Int64) = (3_000_000_000, 300_000)
        let trouble: JSONValue = ["at": .integer((now + lead) / step * step), "slow": 1]
        let page = DaemonPage(
            name: "router",
            page: [
                "now": .integer(now + lead), "requests": [["at": .integer(now + lead - 900)]],
                "answers": ["commands": 1, "troubles": [trouble]],
            ], clock: Int(now) + 30)
        let slow = SlowRequests.list([page], since: UInt64(now - 1_000), table: nil, limit: 9)
        #expect(slow.map(\.at) == [Int(now) - 900])
        let at = try #require(ResponseReport([page])?.troubles.first?.at)
        #expect(abs(Int64(at) - now) <= step)
    }

    @Test func plainKeysAreOfTheirTable() {
        let requests: JSONValue = [
            ["table": "", "key": "k"], ["table": "", "key": ""], ["table": "a", "key": "k"],
        ]
        let page = DaemonPage(name: "router", page: ["requests": requests])
        #expect(SlowRequests.list([page], since: 0, table: "_keys", limit: 9).count == 1)
    }

    @Test func theSlowestPercentIsThatOfAllRouters() throws {
        let routers = [
            Self.router([980, 0, 0], errors: 2, at: 5), Self.router([0, 20, 0], errors: 1, at: 5),
        ]
        let report = try #require(ResponseReport(routers))
        #expect(report.commands == 1_000 && report.errors == 3 && report.troubleSeconds == 9)
        #expect(abs((report.p99Milliseconds ?? 0) - 1.5) < 1e-6)
        #expect(report.troubles.map(\.slow) == [2] && report.troubles.map(\.errors) == [3])
        #expect(
            ResponseReport([Self.router([1, 0, 9])])?.p99Milliseconds == 2,
            "the last bucket has no end")
        #expect(ResponseReport([Self.router([0, 0, 0])])?.p99Milliseconds == nil)
    }

    @Test func olderRoutersAreNamed() {
        let old = DaemonPage(name: "old", page: ["span_ms": 60_000])
        #expect(ResponseReport([old]) == nil)
        #expect(
            ResponseReport([old, Self.router([1, 0, 0])])?.routersWithoutStatistics == ["old"])
    }

    @Test func aSlowRequestIsOfTheNodeThatHadItLongest() throws {
        let tried: JSONValue = [
            ["node": "frozen", "took_ms": 900], ["node": "next", "took_ms": 2],
        ]
        func holder(_ entry: JSONValue) throws -> String? {
            SlowRequests.slowestNode(of: try entry.decoded())
        }
        #expect(try holder(["node": "next", "tried": tried]) == "frozen")
        #expect(try holder(["node": "next", "tried": []]) == "next")
    }

    @Test func aSlowRequestKeepsTheRoutersFieldNamesAndNulls() {
        var entry: [String: JSONValue] = [
            "at": 5, "took_ms": 900, "command": "HGET", "result": "ok", "table": "t", "key": "k",
            "bytes": 3, "client": "cart", "user": "shop", "address": "10.0.0.1", "queue_ms": 1,
            "upstream_ms": .null, "node": .null,
            "tried": [["node": "n", "took_ms": 899, "reason": .null]],
        ]
        let page = DaemonPage(name: "router-1", page: ["requests": [.object(entry)]])
        entry["router"] = "router-1"
        #expect(JSONValue(encoding: page.slowRequests) == [.object(entry)])
    }
}
