// Programs that outlast their slice of the event loop. Stalled worker threads keep them running.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct LongProgramTests {
    /// Takes 5 ms of a simulated loop.
    private static let work = "for i = 1, 5e5 do end"
    private static let increment =
        "local n = redis.call('get', 'n') \(work) redis.call('set', 'n', n + 1) return n + 1"
    /// Fits a slice of the loop, but its 2.4 MB need a large commit.
    private static let largeWrite =
        "for i = 1, 3 do redis.call('setrange', (ARGV[1] or 'k') .. i, '800000', 'x') end"
        + " return redis.call('incr', 'n')"

    /// A script in database 1 whose reply the test does not wait for.
    private final class Script {
        private(set) var reply: String?
        private let client: RedisConnection

        init(_ source: String, command: String = "EVAL", _ cluster: SimulatedCluster) throws {
            client = cluster.connect()
            client.send([["SELECT", "1"], [command, source, "0"]]) {
                self.reply = $0?.last?.brief
            }
            try cluster.run(for: .milliseconds(100))
        }
    }

    /// Databases 1 and 2 are in the only group.
    private func start(smallLimits: Bool = false, realEngines: Bool = false) throws
        -> SimulatedCluster
    {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(
                smallLimits: smallLimits, realEngines: realEngines,
                controllerSettings: ["groups.initial": "1"]))
        try cluster.say("SELECT 1, SET n 1, SELECT 2, SET n 1")
        try #require(cluster.shards(of: 1)[0].group == cluster.shards(of: 2)[0].group)
        return cluster
    }

    private func stallWorkers(of cluster: SimulatedCluster, seconds: UInt64) {
        for node in cluster.nodes {
            node.process.stallWorkers(prefix: "program", for: .seconds(seconds))
        }
    }

    /// It runs for longer than `request.deadline`.
    @Test func aLongProgramDelaysOnlyItsShard() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        stallWorkers(of: cluster, seconds: 12)
        let script = try Script(Self.increment, cluster)
        let plain = try PendingPipeline("SELECT 1, GET n, APPEND n 0, GET n", cluster)
        let evaluated = try PendingPipeline("SELECT 1, RPUSH l a", cluster)
        try cluster.expect("SELECT 2, INCR n, RPUSH l a, GET n", "OK 2 1 2")
        try cluster.run(for: .seconds(10))
        #expect(script.reply == nil && plain.replies == nil && evaluated.replies == nil)
        try cluster.run(for: .seconds(3))
        #expect(script.reply == "2" && plain.replies == "OK 2 2 20" && evaluated.replies == "OK 1")
    }

    @Test func largeCommitsDoNotKeepOvertakingALongProgram() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        stallWorkers(of: cluster, seconds: 2)
        let holder = try Script(Self.increment, cluster)
        let script = try Script(Self.increment, cluster)
        var (sent, answered) = (0, 0)
        func send(on client: RedisConnection) {
            guard sent < 12 else { return }
            sent += 1
            client.send([["SELECT", "1"], ["EVAL", Self.largeWrite, "0", "k\(sent)-"]]) { _ in
                answered += 1
                send(on: client)
            }
        }
        let clients = (0..<3).map { _ in cluster.connect() }
        for client in clients { send(on: client) }
        try cluster.run(for: .milliseconds(100))
        try #require(holder.reply == nil)
        try cluster.wait("the replies") { script.reply != nil && answered == 12 }
        // One commit passes in the round in which the script turns out to be long.
        #expect(holder.reply == "2" && script.reply == "4")
        try cluster.expect("SELECT 1, GET n", "OK 15")
    }

    /// The second script waits for the first, and is not long itself.
    @Test func scriptKillEndsOnlyLongScripts() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.expect("SCRIPT KILL", "NOTBUSY")
        stallWorkers(of: cluster, seconds: 2)
        let long = try Script("redis.call('set', 'n', 9) while true do end", cluster)
        let short = try Script("return redis.call('incr', 'n')", cluster)
        try cluster.expect("MULTI, SCRIPT KILL, EXEC, SCRIPT KILL", "OK QUEUED [NOTBUSY] OK")
        try cluster.run(for: .seconds(3))
        #expect(long.reply == "ERR" && short.reply == "2")
        try cluster.expect("SCRIPT KILL", "NOTBUSY")
    }

    @Test func scriptKillSparesALargeCommitThatWaitsForItsTurn() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        stallWorkers(of: cluster, seconds: 2)
        let read = try Script("while true do end", command: "EVAL_RO", cluster)
        let long = try Script(Self.increment, cluster)
        let write = try Script(Self.largeWrite, cluster)
        try cluster.run(for: .seconds(1))
        try #require(write.reply == nil)
        try cluster.expect("SCRIPT KILL", "OK")
        try cluster.run(for: .seconds(3))
        #expect([read.reply, long.reply, write.reply] == ["ERR", "ERR", "2"])
    }

    @Test func queuedLongReadsDelayNoLargeCommit() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        stallWorkers(of: cluster, seconds: 5)
        let reads = try (0..<2).map { _ in try Script(Self.work, command: "EVAL_RO", cluster) }
        let write = try Script(Self.largeWrite, cluster)
        try cluster.run(for: .seconds(2))
        #expect(write.reply == "2" && reads.allSatisfy { $0.reply == nil })
    }

    @Test func aLongReadDelaysNoWrite() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        stallWorkers(of: cluster, seconds: 2)
        let script = try Script(
            "\(Self.work) return redis.call('get', 'n')", command: "EVAL_RO", cluster)
        try cluster.expect("SELECT 1, INCR n, RPUSH l a", "OK 2 1")
        #expect(script.reply == nil)
        try cluster.run(for: .seconds(3))
        #expect(script.reply == "1")
    }

    @Test(arguments: ["crash", "stop", "isolate"], [false, true])
    func aLongProgramTakesEffectOnceThroughALeaderChange(fault: String, realEngines: Bool) throws {
        let cluster = try start(realEngines: realEngines)
        defer { cluster.shutDown() }
        let leader = try #require(cluster.leader(of: cluster.shards(of: 1)[0].group))
        leader.process.stallWorkers(prefix: "program", for: .seconds(60))
        let script = try Script(Self.increment, cluster)
        let write = try PendingPipeline("SELECT 1, INCRBY n 10", cluster)
        try cluster.run(for: .seconds(7))
        try #require(script.reply == nil && write.replies == nil)
        switch fault {
        case "crash": leader.crash()
        case "stop": leader.stop()
        default: cluster.isolate(leader)
        }
        try cluster.wait("the replies") { script.reply != nil && write.replies != nil }
        #expect([["2", "OK 12"], ["12", "OK 11"]].contains([script.reply!, write.replies!]))
        try cluster.expect("SELECT 1, GET n", "OK 12")
    }

    @Test func aLongProgramStartsAgainAfterAFlush() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        stallWorkers(of: cluster, seconds: 2)
        let script = try Script("\(Self.work) return redis.call('incr', 'n')", cluster)
        try cluster.expect("SELECT 1, FLUSHDB", "OK OK")
        try cluster.wait("the reply") { script.reply != nil }
        #expect(script.reply == "1")
        try cluster.expect("SELECT 1, GET n", "OK 1")
    }

    @Test func aLongProgramFollowsItsShard() throws {
        let cluster = try start(smallLimits: true)
        defer { cluster.shutDown() }
        stallWorkers(of: cluster, seconds: 10)
        let script = try Script(Self.increment, cluster)
        try cluster.run(for: .seconds(7))
        let shard = cluster.shards(of: 1)[0]
        try cluster.admin(API.Move(shard: shard.id.rawValue, to: "new"))
        try cluster.wait("the move") { cluster.shards(of: 1)[0].group != shard.group }
        try #require(script.reply == nil)
        try cluster.wait("the reply") { script.reply != nil }
        #expect(script.reply == "2")
        try cluster.expect("SELECT 1, GET n", "OK 2")
    }

    @Test func whatALongProgramRenewsDoesNotExpire() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.fillList("l", database: 1)
        try cluster.say("SELECT 1, PEXPIRE l 500")
        stallWorkers(of: cluster, seconds: 20)
        let script = try Script("\(Self.work) return redis.call('persist', 'l')", cluster)
        try cluster.run(for: .seconds(1))
        try cluster.say("SELECT 2, INCR n")
        let read = try PendingPipeline("SELECT 1, EXISTS l", cluster)
        try cluster.run(for: .seconds(21))
        #expect(script.reply == "1" && read.replies == "OK 1")
        #expect(try cluster.say("SELECT 1, LINDEX l 150").hasPrefix("OK element-150-"))
    }

    @Test(arguments: [("SET k v, DEL k", "nil"), ("INCR n", "nil"), ("SET other v", "[1]")])
    func aLongTransactionChecksItsWatches(change: String, reply: String) throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let client = cluster.connect()
        try cluster.say("SELECT 1, WATCH n k", on: client)
        // The first attempt finds the keys unchanged, and the transaction then waits for the other script's worker.
        stallWorkers(of: cluster, seconds: 2)
        _ = try Script(Self.work, command: "EVAL_RO", cluster)
        var found: String?
        client.send([["MULTI"], ["EVAL", "\(Self.work) return 1", "0"], ["EXEC"]]) {
            found = $0?.last?.brief
        }
        try cluster.run(for: .milliseconds(100))
        try cluster.say("SELECT 1, \(change)")
        try #require(found == nil)
        try cluster.wait("the reply") { found != nil }
        #expect(found == reply)
    }

    @Test(arguments: [
        ("program.time", "50ms", "1s", "for i = 1, 1e7 do end"),
        ("program.memory", "8MiB", "200MiB", "local s = ('x'):rep(4e7)"),
        (
            "program.memory", "8MiB", "200MiB",
            "local t = {} for i = 1, 400 do t[i] = ('x'):rep(1e5) .. i end"
        ),
    ])
    func theOperatorSetsTheLimits(name: String, low: String, high: String, work: String) throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let source = "redis.call('incr', 'n') pcall(function() \(work) end) return 1"
        try cluster.configure(name, low)
        let reply = try cluster.eval(source, database: 1)
        #expect(reply.brief == "ERR" && "\(reply)".contains("setting \(name)"))
        try cluster.configure(name, high)
        #expect(try cluster.eval(source, database: 1).brief == "1")
        try cluster.expect("SELECT 1, GET n", "OK 2")
    }

    @Test func versionsOfAPageDoNotAccumulate() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.configure("program.memory", "8MiB")
        let source = "for i = 1, 300 do redis.call('set', 'k', ('x'):rep(1e5) .. i) end return 1"
        #expect(try cluster.eval(source, database: 1).brief == "1")
    }

    @Test func aScriptChangesMoreThanALogEntryHolds() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let source = "for i = 1, 20 do redis.call('rpush', 'l', ('x'):rep(9e5) .. i) end return 1"
        #expect(try cluster.eval(source, database: 1).brief == "1")
        try cluster.expect("SELECT 1, LLEN l", "OK 20")
    }

    @Test func aScriptAndAClientReadMoreThanAFrame() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let push =
            "RPUSH l" + String(repeating: " " + String(repeating: "x", count: 900_000), count: 5)
        try cluster.expect("SELECT 1, \(push), \(push)", "OK 5 10")
        let read = [["SELECT", "1"], ["LRANGE", "l", "0", "-1"]]
        let reply = try cluster.pipeline(read, on: cluster.connect())[1]
        #expect(reply.elements?.map(\.bytes?.count) == Array(repeating: 900_000, count: 10))
        #expect(
            try cluster.eval("return #redis.call('lrange', 'l', 0, -1)", database: 1).brief == "10")
    }
}
