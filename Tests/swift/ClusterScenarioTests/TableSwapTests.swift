// The order of commands around a table swap, for each kind of table.

import AdminAPI
import RESP
import Testing

@Suite struct TableSwapTests {
    enum Kind: String, CaseIterable {
        case range = "SPLIT m"
        case leaderAcks = "ACKS LEADER PARTITION HASH VRANGES 4"
        case quorum = "CONSISTENCY QUORUM VRANGES 4"
    }

    private let swap = API.SwapTables(table: "live", with: "copy")

    @Test(arguments: Kind.allCases)
    func clientsSwitchOnceAndLoseNoWrite(kind: Kind) throws {
        let cluster = try startCluster(kind)
        // Each writer repeats: read `a`, write a new field, read `z`. These are the replies.
        var logs: [[String]] = [[], []]
        func field(_ writer: Int, _ position: Int) -> String {
            key(position, prefix: ["b", "x"][writer])
        }
        var hasSeenNew = false
        let writers = ClientLoops(cluster, count: 2) { writer in
            let position = logs[writer].count
            if position % 3 == 1 {
                return Pipeline([["HSET", "live", field(writer, position), "1"]]) {
                    logs[writer].append($0[0].string)
                }
            }
            let allowed = hasSeenNew ? ["new"] : ["old", "new"]
            return Pipeline([["HGET", "live", position % 3 == 0 ? "a" : "z"]]) { replies in
                let marker = replies[0].string
                #expect(allowed.contains(marker))
                if marker == "new" { hasSeenNew = true }
                logs[writer].append(marker)
            }
        }
        let reader = ClientLoops(cluster, count: 1) { _ in
            Pipeline([["HGETALL", "live"]]) { replies in
                let records = replies[0].pairs
                #expect(records["a"] != nil && records["a"] == records["z"])
            }
        }
        try writers.waitForProgress(6)
        try cluster.complete(swap)
        try writers.waitForProgress(6)
        try writers.stop()
        try reader.stop()

        let tables = try ["new": cluster.records(of: "live"), "old": cluster.records(of: "copy")]
        for (writer, log) in logs.enumerated() {
            #expect(log.first == "old" && log.suffix(2).contains("new"))
            for position in stride(from: 1, to: log.count - 1, by: 3) {
                let holders = Set(tables.filter { $1[field(writer, position)] != nil }.keys)
                #expect(holders.isSubset(of: [log[position - 1], log[position + 1]]))
                #expect(holders.count == 1 || kind == .quorum && holders.count == 2)
            }
        }
    }

    @Test(arguments: Kind.allCases)
    func aStaleRouterCannotReachTheOldTable(kind: Kind) throws {
        let cluster = try startCluster(kind, routers: 2)
        func viaStaleRouter(_ command: String) throws -> RESPReply {
            try cluster.pipeline([words(command)], router: 1)[0]
        }
        #expect(try viaStaleRouter("HSET live a old") == .integer(0))
        try cluster.whilePartitioned("router-2", from: "controller-1") {
            try cluster.complete(swap)
            #expect(try cluster.redis("HGET", "live", "a") == "new")
            #expect(try viaStaleRouter("HGET live a").isError)
            #expect(try viaStaleRouter("HSET live z late").isError)
        }
        try cluster.poll("the new map") {
            let reply = try viaStaleRouter("HGET live a")
            #expect(reply.isError || reply.string == "new")
            return !reply.isError
        }
        #expect(try cluster.records(of: "copy") == ["a": "old", "z": "old"])
    }

    @Test(arguments: Kind.allCases)
    func pipelinesAndTransactionsSurviveManySwaps(kind: Kind) throws {
        let cluster = try startCluster(kind)
        // Quorum tables have neither counters nor transactions.
        let isRaft = kind != .quorum
        let writers = [
            (table: "live", field: "b", increments: isRaft, isAtomic: false),
            (table: "copy", field: "x", increments: isRaft, isAtomic: false),
            (table: "live", field: "t", increments: false, isAtomic: isRaft),
        ]
        var counts = [0, 0, 0]
        let clients = ClientLoops(cluster, count: 3) { number in
            let writer = writers[number]
            var commands: [[String]] = []
            for _ in 0..<20 {
                counts[number] += 1
                commands.append(["HSET", writer.table, writer.field, "\(counts[number])"])
                if writer.increments {
                    commands.append(["HINCRBY", writer.table, writer.field + "-sum", "1"])
                }
            }
            return Pipeline(writer.isAtomic ? [["MULTI"]] + commands + [["EXEC"]] : commands) {
                replies in
                #expect(!writer.isAtomic || replies.last?.elements?.count { !$0.isError } == 20)
            }
        }
        for _ in 0..<12 {
            try cluster.complete(swap)
            try clients.waitForProgress(1)
        }
        try clients.stop()

        let tables = try ["live", "copy"].map(cluster.records)
        func values(_ field: String) -> [Int] {
            tables.compactMap { $0[field].flatMap { Int($0) } }
        }
        for (writer, count) in zip(writers, counts) {
            #expect(values(writer.field).count == 2 && values(writer.field).max() == count)
            if writer.increments { #expect(values(writer.field + "-sum").reduce(0, +) == count) }
        }
    }

    /// Fields `a` and `z` identify each table.
    private func startCluster(_ kind: Kind, routers: Int = 1) throws -> TestCluster {
        let cluster = try TestCluster(routers: routers)
        for (name, marker) in [("live", "old"), ("copy", "new")] {
            try ModelTable(cluster, name, options: words(kind.rawValue)).put([
                "a": marker, "z": marker,
            ])
        }
        return cluster
    }
}
