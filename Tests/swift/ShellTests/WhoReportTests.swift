// Shares of tables and clients, added up over daemons.

import Testing

@testable import OperatorClient

@Suite struct WhoReportTests {
    private func page(_ tables: [JSONValue], clients: [JSONValue] = [], seconds: Int64 = 60)
        -> DaemonPage
    {
        DaemonPage(
            name: "daemon",
            page: [
                "span_ms": .integer(seconds * 1_000), "busy_ms": 500, "tables": .array(tables),
                "clients": .array(clients),
            ])
    }

    @Test func sharesAreThoseOfTheWorkForRequests() {
        // The last one only follows.
        let nodes = [
            page([["table": 1, "effort": 600]], seconds: 120), page([["table": 2, "effort": 100]]),
            page([]),
        ]
        let report = WhoReport(routers: [], nodes: nodes, tableNames: [1: "a", 2: "b"], limit: 9)
        #expect(report.tables.map { $0.nodes.rounded() } == [75, 25])
    }

    @Test func aTableHasOneLineAndThoseWithoutANameShareOne() {
        let router = page([
            ["table": "a", "id": 1, "effort": 4], ["table": "a", "id": 2, "effort": 4],
            ["table": "table 3", "id": 3, "effort": 1], ["table": "table 5", "id": 5, "effort": 3],
        ])
        let node = page([1, 2, 3, 4, 5].map { ["table": .integer($0), "effort": 1] })
        let report = WhoReport(
            routers: [router], nodes: [node], tableNames: [2: "a", 5: "b"], limit: 9)
        #expect(report.tables.map(\.name) == [["a"], [WhoReport.dropped], ["b"]])
    }

    @Test func aClientHasTheTablesThatItUsesAtAnyRouter() {
        let routers = [["a"], ["a", "small"]].map { (tables: [String]) in
            page([], clients: [["name": "cart", "tables": .array(tables.map { .string($0) })]])
        }
        let report = WhoReport(routers: routers, nodes: [], tableNames: [:], limit: 9)
        #expect(report.clients.map(\.tables) == [["a", "small"]])
    }
}
