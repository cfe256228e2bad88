// Inline hashes in a split `_keys`. They cannot get pages there.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct SplitKeyspaceTests {
    private static let versions = [FormatVersion.lowest, .highest]
    private static let increments = "MULTI, HINCRBY a:1 n 1, HINCRBY z:1 n 1, EXEC"

    /// `_keys` is split at `m`. Its shards and the table `t` are in one group.
    private func start(
        _ version: FormatVersion = .highest, seed: UInt64 = 1
    ) throws -> SimulatedCluster {
        var configuration = ClusterConfiguration(
            seed: seed, routers: 2, controllerSettings: ["groups.initial": "1"])
        configuration.controllerOptions.initialFormat = version
        let cluster = try SimulatedCluster.start(configuration)
        try cluster.say("KV.CREATE t, SET k v")
        try cluster.admin(API.Split(table: "_keys", at: "m", to: "none"))
        try cluster.waitUntilSettled()
        try #require(cluster.shards(of: 0).count == 2)
        return cluster
    }

    private func upperShard(_ cluster: SimulatedCluster) throws -> Shard {
        try #require(cluster.shards(of: 0).first { $0.range.end == nil })
    }

    private func isOperating(_ cluster: SimulatedCluster) -> Bool {
        cluster.operations.contains { !$0.isFinished }
    }

    // MARK: Pipelines

    @Test func aPipelineNeedsOneProgramForEachShard() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        func sent() throws -> Double {
            try cluster.run(for: .seconds(1))
            try cluster.say("PING")
            return try #require(cluster.routers[0].metric("kvrouter_operations_total"))
        }
        let before = try sent()
        try cluster.expect(
            (1...10).map { _ in "HINCRBY a:1 n 1, HINCRBY z:1 n 1, RPUSH b x" }
                .joined(separator: ","),
            (1...10).map { "\($0) \($0) \($0)" }.joined(separator: " "))
        #expect(try sent() - before < 6)
    }

    @Test func eachKeyKeepsItsOrderThroughMergesSplitsAndFailovers() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let client = cluster.connect()
        var count = 0
        func incrementWhileOperating() throws {
            repeat {
                let rounds = count + 1...count + 3
                let script = rounds.flatMap { _ in
                    ["a", "g", "z"].map { "HINCRBY \($0):1 n 1, INCR \($0), HGET \($0):1 n" }
                }
                let replies = rounds.flatMap { repeatElement("\($0)", count: 9) }
                try cluster.expect(
                    script.joined(separator: ","), replies.joined(separator: " "), on: client)
                count += 3
                try cluster.run(for: .milliseconds(10))
            } while isOperating(cluster) && count < 3_000
        }
        let first = try #require(cluster.shards(of: 0).first { $0.range.start.isEmpty })
        try cluster.admin(API.Merge(shard: first.id.rawValue))
        try incrementWhileOperating()
        #expect(cluster.shards(of: 0).count == 1)
        try cluster.admin(API.Split(table: "_keys", at: "c", to: "new"))
        try incrementWhileOperating()
        #expect(Set(cluster.shards(of: 0).map(\.group)).count == 2)
        try #require(cluster.leader(of: upperShard(cluster).group)).restart()
        try incrementWhileOperating()
    }

    // MARK: Large hashes

    @Test(arguments: versions) func aFullHashRefusesWritesAndStaysAHash(version: FormatVersion)
        throws
    {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 100_000)
        try cluster.expect(
            (0..<11).map { "HSET z:1 f\($0) \(value)" }.joined(separator: ","),
            String(repeating: "1 ", count: 10) + "TOOLARGE")
        try cluster.run(for: .seconds(2))
        let queuedPut = version < .recordsInHashes ? "ERR" : "[TOOLARGE]"
        for (key, value) in [("z:1", value), ("a:1", largestValue)] {
            let (set, put) = ("HSET \(key) small x new \(value)", "KV.PUT \(key) new \(value)")
            try cluster.expect("\(set), \(put)", "TOOLARGE TOOLARGE")
            try cluster.expect("MULTI, \(set), EXEC", "OK QUEUED [TOOLARGE]")
            try cluster.expect("MULTI, \(put), EXEC", "OK QUEUED \(queuedPut)")
        }
        try cluster.expect("HLEN z:1, EXISTS a:1, HSET z:1 small x", "10 0 1")
        try cluster.run(for: .seconds(2))
        try cluster.expect("KV.TABLES, EXPIRE z:1 99", "[t] 1")
    }

    @Test func aReplyMayExceedTheLimitOfAProgram() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        try cluster.expect("HSET z:1 a \(String(repeating: "v", count: 900_000))", "1")
        let reads = [
            ["HMGET", "z:1"] + Array(repeating: "a", count: 12),
            ["HRANDFIELD", "z:1", "-12", "WITHVALUES"],
        ]
        let replies = try cluster.pipeline(reads, on: cluster.connect())
        #expect(replies.map { $0.elements?.count { $0.bytes?.count == 900_000 } } == [12, 12])
    }

    @Test(arguments: versions) func aHashWithATTLStaysInline(version: FormatVersion) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 400_000)
        try cluster.say("HSET z:1 a 1, EXPIRE z:1 999")
        for (field, added) in [("a", "0"), ("b", "1")] {
            try cluster.expect("HSET z:1 \(field) \(value)", added)
            try cluster.run(for: .seconds(2))
        }
        try cluster.expect(
            "HSET z:1 c \(value), MULTI, HSET z:1 c \(value), HSET a:1 f v, EXEC, HLEN z:1, KV.TABLES",
            "TOOLARGE OK QUEUED QUEUED [TOOLARGE 1] 2 [t]")
    }

    // MARK: Transactions

    @Test(arguments: versions) func aWatchedKeyMayBeInAnotherShard(version: FormatVersion) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let client = cluster.connect()
        let script = "MULTI, HINCRBY a:1 n 1, EXEC"
        for (count, change) in [(1, "HSET z:1 f v, DEL z:1, HSET z:1 f v"), (2, "HDEL z:1 f")] {
            try cluster.expect("WATCH z:1, \(script)", "OK OK QUEUED [\(count)]", on: client)
            try cluster.expect("WATCH z:1", "OK", on: client)
            try cluster.say(change)
            try cluster.expect(script, "OK QUEUED nil", on: client)
        }
    }

    @Test(arguments: versions) func aTransactionCannotSpanGroups(version: FormatVersion) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        try cluster.admin(API.Move(shard: upperShard(cluster).id.rawValue, to: "new"))
        try cluster.waitUntilSettled()
        let reply = try cluster.pipeline(commands(Self.increments), on: cluster.connect()).last
        #expect("\(try #require(reply))".contains("are in different groups"))
        try cluster.expect(
            "EXISTS a:1 z:1, MULTI, HSET z:1 n 1, HSET z:2 n 1, EXEC", "0 OK QUEUED QUEUED [1 1]")
    }

    /// It takes longer than the event loop allows, and rewrites more than a transaction of plain operations may log.
    @Test(arguments: versions) func aTransactionChangesManyHashes(version: FormatVersion) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let keys = (0..<240).map { "\($0.isMultiple(of: 2) ? "a" : "z"):\($0)" }
        for key in keys {
            try cluster.say("HSET \(key) v \(String(repeating: "v", count: 30_000))")
        }
        let increments = keys.map { "HINCRBY \($0) n 1" }.joined(separator: ",")
        for count in 1...2 {
            let reply = try cluster.pipeline(
                commands("MULTI, \(increments), EXEC"), on: cluster.connect()
            ).last
            #expect(reply == .array(keys.map { _ in .integer(Int64(count)) }))
        }
        try cluster.expect("HINCRBY a:0 n 1, HINCRBY z:1 n 1, SET z v", "3 3 OK")
    }

    /// A follower then gets the large entry behind other entries, in one turn.
    @Test(arguments: versions) func aTransactionWritesNearlyAFrame(version: FormatVersion) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let leader = try cluster.leader(of: upperShard(cluster).group)
        let follower = try #require(cluster.nodes.first { $0 !== leader })
        follower.crash()
        for number in 0..<4 {
            try cluster.say("SET b\(number) \(String(repeating: "v", count: 900_000))")
        }
        let writes = (0..<16).map { "SETRANGE a\($0) 999999 x" }.joined(separator: ",")
        let reply = try cluster.say("MULTI, \(writes), HSET z:1 f v, EXEC")
        #expect(reply.hasSuffix("1000000 1]"))
        follower.restart()
        try cluster.run(for: .seconds(3))
        try #require(leader).crash()
        try cluster.expect("HINCRBY z:1 n 1, STRLEN a15", "1 1000000")
    }

    /// Its effects fit no log entry, although its commands do.
    @Test(arguments: versions) func aTransactionOfAlmost16MiBFailsWhole(version: FormatVersion)
        throws
    {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let writes = (0..<16).map { "SETRANGE a\($0) 1044999 x" }.joined(separator: ",")
        let reply = try cluster.say("MULTI, \(writes), HINCRBY z:1 n 1, EXEC, HINCRBY z:1 n 1")
        #expect(reply.hasSuffix("QUEUED TOOLARGE 1"))
        try cluster.expect("STRLEN a0, STRLEN a15", "0 0")
    }

    /// The reply has 9 MB, which only a transaction on one shard can return.
    @Test(arguments: versions, ["a:1", "z:2", "t"])
    func aTransactionRepeatsALargeField(version: FormatVersion, counter: String) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 30_000)
        try cluster.say("HSET z:1 f \(value)")
        let fields = Array(repeating: "f", count: 300).joined(separator: " ")
        let script = "MULTI, HINCRBY \(counter) n 1, HMGET z:1 \(fields), EXEC, HGET \(counter) n"
        let replies = try cluster.pipeline(commands(script), on: cluster.connect())
        let results = try #require(replies[3].elements)
        #expect(results[0] == .integer(1) && replies[4].brief == "1")
        if counter == "z:2" {
            #expect(results[1].elements?.count == 300)
        } else {
            #expect(results[1].brief == "TOOLARGE")
        }
    }

    @Test(arguments: versions) func theWritesOfABulkLoadFailTogether(version: FormatVersion)
        throws
    {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 1_000_000)
        let writes = (0..<5).map { "HSET a:1 f\($0) \(value)" }.joined(separator: ",")
        try cluster.say("MULTI, \(writes), EXEC")
        try cluster.expect("HLEN a:1, KV.TABLES", "0 [t]")
    }

    /// One shard is copied back from another group, and the copy is paused, so the transaction needs a record of the
    /// former owner.
    @Test(arguments: versions, [0, 1])
    func aTransactionUsesAShardThatIsBeingCopied(version: FormatVersion, index: Int) throws {
        var configuration = ClusterConfiguration(
            smallLimits: true, controllerSettings: ["groups.initial": "1"])
        configuration.controllerOptions.initialFormat = version
        let cluster = try SimulatedCluster.start(configuration)
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 200)
        try cluster.say(
            (0..<2_000).map { "SET a.\($0) \(value), SET z.\($0) \(value)" }.joined(separator: ","))
        try cluster.say("KV.CREATE t, \(Self.increments)")
        try cluster.admin(API.Split(table: "_keys", at: "m", to: "none"))
        try cluster.waitUntilSettled()
        let home = try upperShard(cluster).group
        let shard = cluster.shards(of: 0)[index].id.rawValue
        try cluster.admin(API.Move(shard: shard, to: "new"))
        try cluster.waitUntilSettled()
        try cluster.admin(API.Move(shard: shard, to: "\(home.rawValue)"))
        try cluster.wait("the copy") { cluster.operations.last?.step == .copying }
        let operation = cluster.operations.last!.id.rawValue
        try cluster.admin(API.PauseOperation(operation: operation))
        try cluster.run(for: .milliseconds(200))
        try cluster.expect(Self.increments, "OK QUEUED QUEUED [2 2]")
        try cluster.admin(API.ResumeOperation(operation: operation))
        try cluster.waitUntilSettled()
        try cluster.expect(Self.increments, "OK QUEUED QUEUED [3 3]")
    }

    @Test(arguments: 1...UInt64(4)) func countersStayEqualThroughChanges(seed: UInt64) throws {
        let cluster = try start(seed: seed)
        defer { cluster.shutDown() }
        var (values, unknownCount, running, isStopping) = ([Int64](), 0, 0, false)
        func run(_ script: String, on client: RedisConnection) {
            client.send(commands(script)) { replies in
                if script == Self.increments, let reply = replies?.last {
                    if let pair = reply.elements, case .integer(let value) = pair[0] {
                        #expect(pair[1] == pair[0])
                        values.append(value)
                    } else if reply.brief == "UNKNOWN" {
                        unknownCount += 1
                    }
                }
                if isStopping { running -= 1 } else { run(script, on: client) }
            }
        }
        func advance() throws {
            let goal = values.count + 20
            try cluster.wait("increments") { values.count >= goal && !isOperating(cluster) }
        }
        let scripts = [Self.increments, Self.increments, "HINCRBY z:1 other 1", "EXPIRE a:1 9999"]
        for number in 0..<8 {
            running += 1
            run(scripts[number % 4], on: cluster.connect(router: number / 4))
        }
        try advance()
        try cluster.admin(API.Split(table: "_keys", at: "x", to: "none"))
        try advance()
        try #require(cluster.leader(of: upperShard(cluster).group)).restart()
        try advance()
        let first = try #require(cluster.shards(of: 0).first { $0.range.start.isEmpty })
        try cluster.admin(API.Merge(shard: first.id.rawValue))
        try advance()
        isStopping = true
        try cluster.wait("the clients") { running == 0 }
        #expect(Set(values).count == values.count)
        let total = try #require(Int(try cluster.say("HGET a:1 n")))
        #expect((values.count...values.count + unknownCount).contains(total))
        try cluster.expect("HGET z:1 n", "\(total)")
    }
}
