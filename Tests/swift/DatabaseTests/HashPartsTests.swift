// Commands on a hash of database 0 that is larger than a frame.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

/// Tests with `isTable` run on a table too, which is the reference.
@Suite struct HashPartsTests {
    private static let names = (100..<160).map { "f\($0)" }
    private static let value = String(repeating: "v", count: 200_000)
    private static let pairs = names.flatMap { [$0, $0 + value] }

    /// The hash `h:1` has 12 MB, which is more than one frame holds.
    private func start(isTable: Bool = false) throws -> SimulatedCluster {
        let cluster = try SimulatedCluster.start()
        if isTable { try cluster.expect("KV.CREATE h:1", "OK") }
        let replies = try cluster.pipeline([["HSET", "h:1"] + Self.pairs], on: cluster.connect())
        #expect(replies == [.integer(60)])
        return cluster
    }

    @Test(arguments: [false, true]) func commandsWithFieldsRunInParts(isTable: Bool) throws {
        let cluster = try start(isTable: isTable)
        defer { cluster.shutDown() }
        func run(_ head: String) throws -> [String] {
            let command = commands(head)[0] + ["FIELDS", "61", "none"] + Self.names
            let reply = try cluster.pipeline([command], on: cluster.connect())[0]
            return reply.elements?.map(\.brief) ?? [reply.brief]
        }
        let values = ["nil"] + Self.names.map { $0 + Self.value }
        func each(_ reply: String) -> [String] { ["-2"] + Self.names.map { _ in reply } }
        #expect(try run("HEXPIREAT h:1 4000000000 NX") == each("1"))
        #expect(try run("HPERSIST h:1") == each("1"))
        #expect(try run("HGETEX h:1 EXAT 5000000000") == values)
        #expect(try run("HEXPIRETIME h:1") == each("5000000000"))
        let set = ["HSETEX", "h:1", "EXAT", "6000000000", "FIELDS", "60"] + Self.pairs
        #expect(try cluster.pipeline([set], on: cluster.connect()) == [.integer(1)])
        #expect(try run("HEXPIRETIME h:1") == each("6000000000"))
        #expect(try run("HGETDEL h:1") == values)
        try cluster.expect("HLEN h:1", "0")
    }

    @Test(arguments: [false, true]) func largeSamplesRunInParts(isTable: Bool) throws {
        let cluster = try start(isTable: isTable)
        defer { cluster.shutDown() }
        for (count, expected) in [(50, 50), (900, 60), (-70, 70)] {
            let reply = try cluster.redis("HRANDFIELD", "h:1", "\(count)", "WITHVALUES")
            let words = try #require(reply.elements).map(\.brief)
            let fields = stride(from: 0, to: words.count, by: 2).map { words[$0] }
            #expect(fields.count == expected && (count < 0 || Set(fields).count == expected))
            #expect(words == fields.flatMap { [$0, $0 + Self.value] })
        }
        try cluster.expect("HRANDFIELD h:1 -400 WITHVALUES", "TOOLARGE")
    }

    /// With the default limit on memory, the command needs no parts.
    @Test func aFailedPartOfHGETDELKeepsTheEarlierValues() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.configure("program.memory", "8MiB")
        let (client, observer) = (cluster.connect(), cluster.connect())
        var replies: [RESPReply]?
        client.send([["HGETDEL", "h:1", "FIELDS", "60"] + Self.names]) { replies = $0 }
        var length = 60
        while length > 50, replies == nil {
            length = try #require(Int(try cluster.say("HLEN h:1", on: observer)))
        }
        for node in cluster.nodes { node.crash() }
        try cluster.wait("the reply", timeout: .seconds(60)) { replies != nil }

        let elements = try #require(replies?.first?.elements)
        let values = elements.prefix { !$0.isError }.map(\.brief)
        #expect(elements.count == 60 && (1..<60).contains(values.count))
        #expect(values == Self.names.prefix(values.count).map { $0 + Self.value })
        #expect(elements.count { $0.isError } == 60 - values.count)
    }

    @Test(arguments: [["HGETDEL", "h:1"], ["HGETEX", "h:1", "PXAT", "1"]])
    func onlyReturnedValuesAreDeleted(words: [String]) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let (names, value) = ((0..<76).map { "f\($0)" }, String(repeating: "v", count: 1_000_000))
        for name in names { #expect(try cluster.redis("HSET", "h:1", name, value) == .integer(1)) }
        try cluster.configure("program.memory", "8MiB")
        let command = words + ["FIELDS", "\(names.count)"] + names
        let elements = try #require(
            try cluster.pipeline([command], on: cluster.connect())[0].elements)
        let returned = elements.prefix { $0.bytes?.count == 1_000_000 }.count
        try #require(elements.count == names.count && returned < names.count)
        #expect(returned * 1_000_000 >= 64 << 20 && elements[returned].brief == "TOOLARGE")
        try cluster.expect("HLEN h:1", "\(names.count - returned)")
    }

    @Test func aFieldOfTheLargestSizeSurvivesAMoveAndACopy() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let largest = String(repeating: "v", count: Limits.valueBytesMax)
        try cluster.expect("HSET h:1 a \(largest), HEXPIRE h:1 999 FIELDS 1 a", "1 [1]")
        #expect(try !cluster.redis("KV.PUT", "h:1", "b", largest).isError)
        try cluster.admin(API.Move(shard: cluster.shards(of: 0)[0].id.rawValue, to: "new"))
        try cluster.waitUntilSettled()
        try cluster.expect(
            "KV.TABLES, HSTRLEN h:1 a, COPY h:1 c DB 1, SELECT 1, HSTRLEN c b, HSET c b \(largest)v",
            "[] 1048576 1 OK 1048576 TOOLARGE")
    }

    @Test func tableCommandsRefuseKeys() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.say("HSET small:1 f v, SET string v")
        try cluster.fillList("list")
        for key in ["h:1", "small:1", "string", "list"] {
            try cluster.expect(
                "KV.DESCRIBE \(key), KV.DROP \(key), EXISTS \(key)", "ERR ERR 1")
            #expect(try cluster.redis("KV.CREATE", key, "IFMISSING").isError)
        }
    }
}
