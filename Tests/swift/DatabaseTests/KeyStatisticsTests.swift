// Random keys and fields, and the count of keys with a TTL.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct KeyStatisticsTests {
    private static let count = 1_000

    /// Names sort by number. The values of the first tenth hold most of the bytes, and fill several stretches.
    private func pairs() -> [String] {
        (0..<Self.count).flatMap {
            ["\(Self.count + $0)", String(repeating: "v", count: $0 < 100 ? 3_000 : 1)]
        }
    }

    /// Pearson's test over tenths of the names. A fair draw exceeds 34 in one of 10,000 cases.
    private func expectUniform(_ names: [String], sourceLocation: SourceLocation = #_sourceLocation)
    {
        let mean = Double(names.count) / 10
        let counts = (10..<20).map { tenth in names.count { $0.hasPrefix("\(tenth)") } }
        let deviation = counts.reduce(0.0) { $0 + (Double($1) - mean) * (Double($1) - mean) / mean }
        #expect(
            deviation < 34 && counts.reduce(0, +) == names.count, "\(counts)",
            sourceLocation: sourceLocation)
    }

    @Test(arguments: [0, 2]) func everyKeyHasTheSameChance(database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        let (client, pairs) = (cluster.connect(), self.pairs())
        let writes = stride(from: 0, to: pairs.count, by: 2).map {
            ["SET", pairs[$0], pairs[$0 + 1]]
        }
        _ = try cluster.pipeline([["SELECT", "\(database)"]] + writes, on: client)
        if database == 0 {
            try cluster.admin(API.Split(table: "_keys", at: "1200"))
            try cluster.waitUntilSettled()
        }
        try cluster.run(for: .seconds(3))
        expectUniform(
            try cluster.pipeline(Array(repeating: ["RANDOMKEY"], count: 200), on: client).map(
                \.brief))
    }

    @Test(arguments: ["RANGE", "HASH"]) func everyFieldHasTheSameChance(partitioning: String) throws
    {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.admin(
            API.CreateTable(
                name: "t", partitioning: partitioning,
                splits: partitioning == "RANGE" ? ["1900"] : nil))
        let client = cluster.connect()
        func fields(_ count: Int, times: Int) throws -> [[String]] {
            try cluster.pipeline(
                Array(repeating: ["HRANDFIELD", "t", "\(count)"], count: times), on: client
            )
            .map { $0.elements?.map(\.brief) ?? [] }
        }
        _ = try cluster.pipeline([["HSET", "t"] + pairs()], on: client)
        try cluster.run(for: .seconds(3))
        for count in [200, -200, 600, -2_000] {
            let samples = try fields(count, times: 4)
            #expect(samples.allSatisfy { $0.count == abs(count) })
            #expect(count < 0 || samples.allSatisfy { Set($0).count == count })
            expectUniform(samples.flatMap { $0 })
            expectUniform(samples.flatMap { $0.prefix(50) })
        }
    }

    @Test func largeValuesAreDrawnInSeveralPages() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.admin(API.CreateTable(name: "t", partitioning: "RANGE"))
        let (client, value) = (cluster.connect(), String(repeating: "v", count: 30_000))
        _ = try cluster.pipeline(
            (0..<200).map { ["HSET", "t", "\($0)", "\($0)" + value] }, on: client)
        try cluster.run(for: .seconds(3))
        let reply = try cluster.pipeline([["HRANDFIELD", "t", "50", "WITHVALUES"]], on: client)[0]
        let words = try #require(reply.elements).map(\.brief)
        let fields = stride(from: 0, to: words.count, by: 2).map { words[$0] }
        let hasRightValues = words == fields.flatMap { [$0, $0 + value] }
        #expect(Set(fields).count == 50 && hasRightValues)
    }

    private func keyspace(_ cluster: SimulatedCluster, _ database: Int) throws -> [Int] {
        // A count may pause after the previous one.
        try cluster.say("INFO keyspace")
        try cluster.run(for: .seconds(3))
        let line = try cluster.say("INFO keyspace").split(whereSeparator: \.isNewline)
            .first { $0.hasPrefix("db\(database):") }
        return try #require(line).split(separator: ",").compactMap {
            Int($0.split(separator: "=")[1])
        }
    }

    @Test(arguments: [0, 1, 2]) func keysWithATTLAreCounted(database: Int) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.declareSharded(2)
        try cluster.fillList("l", database: database)
        let large = (0..<20).map { "f\($0) " + String(repeating: "v", count: 2_000) }
            .joined(separator: " ")
        try cluster.say(
            """
            SELECT \(database), SET a 1 EX 1000, SET b 1, SET gone 1 PX 5, EXPIRE l 3000, \
            HSET h:1 f v, EXPIRE h:1 2000, HSET h:2 f v, HEXPIRE h:2 500 FIELDS 1 f, \
            HSET h:3 \(large), EXPIRE h:3 2000, \
            HSET h:4 \(large), HEXPIRE h:4 500 FIELDS 20 \((0..<20).map { "f\($0)" }.joined(separator: " "))
            """)
        let counts = try keyspace(cluster, database)
        #expect(counts.prefix(2) == [7, 4] && (1_990_000..<2_000_000).contains(counts[2]))
        try cluster.say("SELECT \(database), PERSIST a, DEL l, SET h:1 v, PERSIST h:3")
        #expect(try keyspace(cluster, database) == [6, 0, 0])
    }

    @Test func aMovingShardIsCountedAndSampled() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        try cluster.say("SELECT 1, SET a 1 EX 1000, SET y 1 EX 1000, SET z 1 EX 1000")
        _ = try cluster.pauseInMove(of: 1)
        try cluster.say("SELECT 1, PERSIST y, SET x 1 EX 1000")
        #expect(try keyspace(cluster, 1).prefix(2) == [204, 3])
        let key = try cluster.say("SELECT 1, RANDOMKEY").dropFirst(3)
        try cluster.expect("SELECT 1, EXISTS \(key)", "OK 1")
    }
}
