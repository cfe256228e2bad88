// Shares of tables and clients, added up over daemons.

import AdminAPI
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

    @Test func keysAndTablesOfAllNodesAreRankedTogether() {
        func key(_ name: String, in database: Int64 = 0, _ bytes: Int64, _ growth: JSONValue)
            -> JSONValue
        {
            [
                "database": .integer(database), "key": .string(name), "type": "list",
                "bytes": .integer(bytes), "growth": growth,
            ]
        }
        func table(_ name: String, id: UInt32, bytes: UInt64) -> TableView {
            TableView(
                name: name, id: id, partitioning: "RANGE", engine: "LSM", replicas: 3,
                state: "active", shards: .count(1), groups: [], bytes: bytes, records: 0,
                acks: "majority", reads: 0, writes: 0)
        }
        let nodes: [JSONValue] = [
            [
                "keys": [key("q", 900_000, 50), key("old", 800_000, -9)],
                "table_growth": [["table": 2, "growth": 40]],
            ],
            // This node has just lost `q` of database 0.
            [
                "keys": [key("q", 890_000, 50), key("q", in: 3, 70_000, .null)],
                "table_growth": [["table": 2, "growth": 30]],
            ],
            // A node of an earlier release reports neither.
            ["span_ms": 1],
        ]
        let tables = [
            table("_keys", id: 1, bytes: 9_000_000), table("orders", id: 2, bytes: 100_000),
            table("tiny", id: 3, bytes: 10),
        ]
        let pages = nodes.map { DaemonPage(name: "node", page: $0) }
        let view = WhoReport(routers: [], nodes: pages, tables: tables, limit: 9).view
        #expect(view.largestKeys.map(\.key) == ["q", "old", "orders", "q"])
        #expect(view.largestKeys.map(\.growthBytes.value) == [50, -9, 70, nil])
        #expect(view.growingKeys.map(\.type) == ["table", "list"])
        let short = WhoReport(routers: [], nodes: pages, tables: tables, limit: 1).view
        #expect((short.largestKeys + short.growingKeys).map(\.key) == ["q", "orders"])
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

    @Test func aScriptOutranksManyReadsAtTheMeasuredPrice() throws {
        func line(_ name: String, id: Int64, effort: Int64, timed: Int64, weight: Int64)
            -> JSONValue
        {
            [
                "table": .integer(id), "id": .integer(id), "name": .string(name),
                "effort": .integer(effort),
                "node_timed_ns": .integer(timed * 1_000_000),
                "node_weight": .integer(weight * 1_000_000),
            ]
        }
        let lines = [
            line("shop", id: 1, effort: 90, timed: 0, weight: 495),
            line("reports", id: 2, effort: 10, timed: 2_970, weight: 0),
        ]
        func node(_ tables: [JSONValue], untimed: Int64, p99: Int64) -> DaemonPage {
            let script: JSONValue = [
                "name": "script 1f", "calls": 10, "errors": 0, "aborts": 1, "cpu_ns": 1_485_000_000,
                "p99_us": .integer(p99),
            ]
            return DaemonPage(
                name: "node",
                page: [
                    "span_ms": 1_000, "untimed_ns": .integer(untimed * 1_000_000),
                    "tables": .array(tables), "commands": [script],
                ])
        }
        let view = WhoReport(
            routers: [page(lines, clients: lines)],
            nodes: [node(lines, untimed: 600, p99: 2_000), node([], untimed: 395, p99: 7_000)],
            tableNames: [1: "a", 2: "b"], limit: 9
        ).view
        #expect(view.clients.map(\.name) == ["reports", "shop"])
        #expect(view.clients.map(\.nodesPercent) == [75, 25])
        #expect(view.tables.map(\.nodesPercent) == [75, 25])
        let script = try #require(view.commands.first)
        #expect(
            [script.nodesPercent, script.calls, script.aborts, script.p99Ms] == [75, 20, 2, 7])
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
