// Routers with `hashes.convert`, whose programs report the hashes that are to become tables.

import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct HashConversionTests {
    private func start() throws -> SimulatedCluster {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(routerSettings: ["hashes.convert": "true"]))
        try cluster.say("SET k v")
        return cluster
    }

    private func value(_ byteCount: Int) -> String { String(repeating: "v", count: byteCount) }

    @Test func aPipelineOfSmallWritesNeverOverflowsTheRecord() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let writes = (0..<300).map { ["HSET", "h:1", "f\($0)", value(10_000)] }
        #expect(Set(try cluster.pipeline(writes, on: cluster.connect())) == [.integer(1)])
        try cluster.expect("KV.TABLES, HLEN h:1", "[h:1] 300")
    }

    @Test func transactionsConvertAHashThatStaysLarge() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        for _ in 0..<2 {
            try cluster.say("MULTI, HSET h:1 f \(value(40_000)), EXEC")
            try cluster.run(for: .seconds(2))
        }
        try cluster.expect("KV.TABLES, HSTRLEN h:1 f", "[h:1] 40000")
    }

    @Test func writesThatFitOnlyATableTogetherConvertTheHash() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.expect(
            "MULTI, HSET h:1 a \(value(600_000)), HSET h:1 b \(value(600_000)), EXEC, KV.TABLES",
            "OK QUEUED QUEUED [1 1] [h:1]")
    }

    @Test func aTransactionThatIsTooLongForATableConvertsNothing() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let writes = Array(repeating: "HSET h:1 f \(value(300))", count: 5_000)
        try cluster.say("MULTI, \(writes.joined(separator: ",")), EXEC")
        try cluster.expect("KV.TABLES, HLEN h:1", "[] 1")
    }

    /// These transactions could not use the table afterwards.
    @Test func transactionsWithCollectionsConvertNothing() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        for count in 1...3 {
            try cluster.expect(
                "MULTI, HSET h:1 f\(count) \(value(40_000)), RPUSH list x, EXEC",
                "OK QUEUED QUEUED [1 \(count)]")
            try cluster.run(for: .seconds(2))
        }
        try cluster.expect("KV.TABLES", "[]")
    }

    @Test func aHashWithATTLRefusesAWholeWriteThatDoesNotFit() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let write = "HSET h:1 b x c \(value(600_000))"
        try cluster.expect(
            "HSET h:1 a x, EXPIRE h:1 99, HSET h:1 a \(value(600_000)), \(write), HLEN h:1",
            "1 1 0 TOOLARGE 1")
        try cluster.expect(
            "MULTI, \(write), INCR n, EXEC, HLEN h:1, KV.TABLES",
            "OK QUEUED QUEUED [TOOLARGE 1] 1 []")
    }

    @Test func aReplyMayExceedTheLimitOfAProgram() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.say("HSET h:1 a x, EXPIRE h:1 99, HSET h:1 a \(value(900_000))")
        let reads = [["HMGET", "h:1"] + Array(repeating: "a", count: 12)]
        let replies = try cluster.pipeline(
            reads + [["HRANDFIELD", "h:1", "-12", "WITHVALUES"]], on: cluster.connect())
        #expect(replies.map { $0.elements?.count { $0.bytes?.count == 900_000 } } == [12, 12])
    }
}
