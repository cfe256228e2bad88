// A write with IF that fails aborts its whole transaction, on every path by which a transaction runs.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct ConditionalTransactionTests {
    /// How the records `a` and `z` of `accounts` are stored.
    enum Storage: CaseIterable {
        case table, inlineHash, pagedHash, hashInSplitKeyspace
    }

    private func start(_ storage: Storage, at version: FormatVersion = .highest) throws
        -> SimulatedCluster
    {
        var configuration = ClusterConfiguration(
            smallLimits: true, controllerSettings: ["groups.initial": "1"])
        configuration.controllerOptions.initialFormat = version
        let cluster = try SimulatedCluster.start(configuration)
        try cluster.say("KV.CREATE log, SET n 0")
        if storage == .table { try cluster.say("KV.CREATE accounts") }
        if storage == .hashInSplitKeyspace {
            try cluster.admin(API.Split(table: "_keys", at: "m", to: "none"))
            try cluster.waitUntilSettled()
        }
        try cluster.say("HSET accounts a 5 z 5")
        if storage == .pagedHash { try cluster.say("KV.PUT accounts a 5") }
        return cluster
    }

    private func sequencer(_ field: String, _ cluster: SimulatedCluster) throws -> String {
        try #require(try cluster.redis("KV.GET", "accounts", field).elements?[1].text)
    }

    private func exec(_ script: String, _ cluster: SimulatedCluster) throws -> RESPReply {
        let client = cluster.connect()
        defer { client.close() }
        return try #require(cluster.pipeline(commands("MULTI, \(script), EXEC"), on: client).last)
    }

    /// Runs a transfer with an outdated condition, and then with the current one, each after the command `other`.
    private func checkTransfer(after other: String, _ cluster: SimulatedCluster) throws {
        let outdated = try sequencer("z", cluster)
        try cluster.say("HSET accounts a 5 z 6")
        let state = "HGETALL accounts, GET n, HLEN log, HLEN other, LLEN list"
        let before = try cluster.say(state)
        let debit = "\(other), KV.PUT accounts a 4 IF \(try sequencer("a", cluster))"
        for credit in [
            "KV.PUT accounts z 7 IF \(outdated)", "KV.PUT accounts z 7 IF ABSENT",
            "KV.DEL accounts z IF \(outdated)", "KV.DEL absent z IF \(outdated)",
        ] {
            #expect(try exec("\(debit), \(credit)", cluster) == .null, "\(other), \(credit)")
        }
        try cluster.expect(state, before)
        let credit = "KV.PUT accounts z 7 IF \(try sequencer("z", cluster))"
        let reply = try exec("\(debit), \(credit)", cluster)
        #expect(reply.elements?.count { !$0.isError } == 3, "\(other): \(reply)")
        #expect(try reply.elements?.last?.text == sequencer("z", cluster))
        try cluster.expect("HMGET accounts a z", "[4 7]")
    }

    @Test(arguments: Storage.allCases) func aTransferIsAppliedWholeOrNotAtAll(storage: Storage)
        throws
    {
        let cluster = try start(storage)
        defer { cluster.shutDown() }
        var others = ["HINCRBY accounts count 1", "INCR n", "HSET log k v", "HSET other k v"]
        if storage != .table { others.append("RPUSH list x") }
        for other in others { try checkTransfer(after: other, cluster) }
        try cluster.expect("KV.TABLES", storage == .table ? "[accounts log]" : "[log]")
    }

    @Test(arguments: Storage.allCases) func aConditionSeesEarlierWritesOfItsRecord(storage: Storage)
        throws
    {
        let cluster = try start(storage)
        defer { cluster.shutDown() }
        let old = try sequencer("a", cluster)
        for script in [
            "HSET accounts a 6, KV.PUT accounts a 7 IF \(old)",
            "KV.PUT accounts b 1 IF ABSENT, KV.PUT accounts b 2 IF ABSENT",
        ] {
            #expect(try exec(script, cluster) == .null)
        }
        _ = try exec("KV.DEL accounts a IF \(old), KV.PUT accounts a 8 IF ABSENT", cluster)
        try cluster.expect("HMGET accounts a b", "[8 nil]")
    }

    @Test(arguments: [Storage.table, .inlineHash])
    func aConditionThatCannotBeCheckedAborts(storage: Storage) throws {
        let cluster = try start(storage)
        defer { cluster.shutDown() }
        for (write, code) in [
            ("KV.PUT accounts z 1 IF None", "ERR"), ("KV.PUT accounts z 1 IF", "ERR"),
            ("KV.PUT n z 1 IF ABSENT", "WRONGTYPE"),
        ] {
            #expect(try exec("HSET accounts a 0, INCR n, \(write)", cluster).brief == code)
        }
        try cluster.expect("HGET accounts a, GET n", "5 0")
        // Other errors do not roll back, and a value is no option.
        #expect(try exec("INCR n, KV.PUT n z IF", cluster).brief == "[1 WRONGTYPE]")
    }

    @Test(arguments: [Storage.table, .pagedHash]) func aConditionHoldsDuringAMove(storage: Storage)
        throws
    {
        let cluster = try start(storage)
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 200)
        try cluster.say(
            "HSET accounts " + (0..<3_000).map { "f\($0) \(value)" }.joined(separator: " "))
        let (a, z) = try (sequencer("a", cluster), sequencer("z", cluster))
        let core = try #require(cluster.core)
        let name = storage == .table ? "accounts" : "_keys"
        let shard = try #require(core.shards.elements.first { core.tables[$0.table]?.name == name })
        try cluster.admin(API.Move(shard: shard.id.rawValue, to: "new"))
        try cluster.wait("the copy") { cluster.operations.last?.step == .copying }
        try cluster.admin(API.PauseOperation(operation: cluster.operations.last!.id.rawValue))
        let debit = "KV.PUT accounts a 4 IF \(a)"
        #expect(try exec("\(debit), KV.PUT accounts z 6 IF ABSENT", cluster) == .null)
        try cluster.expect("HMGET accounts a z", "[5 5]")
        _ = try exec("\(debit), KV.PUT accounts z 6 IF \(z)", cluster)
        try cluster.expect("HMGET accounts a z", "[4 6]")
    }

    @Test(arguments: [Storage.table, .inlineHash])
    func theLowestFormatAbortsOrRefuses(storage: Storage) throws {
        let cluster = try start(storage, at: .lowest)
        defer { cluster.shutDown() }
        let reply = try exec("INCR n, HSET accounts a 0, KV.PUT accounts z 1 IF ABSENT", cluster)
        #expect(reply.brief == (storage == .table ? "nil" : "ERR"))
        try cluster.expect("GET n, HMGET accounts a z", "0 [5 5]")
    }
}
