// Transactions that use both a table and a hash, which may have pages.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct TableTransactionTests {
    private static let increments = CounterLoad.increments

    private static func fill(_ count: Int = 400, bytes: Int = 100) -> String {
        let value = String(repeating: "v", count: bytes)
        return "HSET h:1 " + (0..<count).map { "f\($0) \(value)" }.joined(separator: " ")
    }

    /// The table `t` and the hash `h:1` are in one group, and their fields `n` are 0.
    private func start(isPaged: Bool, seed: UInt64 = 1) throws
        -> SimulatedCluster
    {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(
                seed: seed, routers: 2, smallLimits: true,
                controllerSettings: ["groups.initial": "1"]))
        try cluster.say(
            "KV.CREATE t, HSET t n 0, HSET h:1 n 0" + (isPaged ? ", " + Self.fill() : ""))
        return cluster
    }

    private func tableShard(_ cluster: SimulatedCluster) throws -> Shard {
        let core = try #require(cluster.core)
        return try #require(core.shards.elements.first { core.tables[$0.table]?.name == "t" })
    }

    @Test(arguments: [false, true]) func repliesKeepTheirOrder(isPaged: Bool) throws {
        let cluster = try start(isPaged: isPaged)
        defer { cluster.shutDown() }
        try cluster.expect(
            """
            MULTI, HINCRBY h:1 n 2, HSET t a 1 b x, SET s v, HINCRBY t b 1, PING, HMGET t a n, \
            HSETNX t a 2, INCR s, TYPE t, HGET h:1 n, EXPIRE h:1 99, EXEC, \
            HGET t b, GET s, TTL h:1
            """,
            "OK" + String(repeating: " QUEUED", count: 11)
                + " [2 2 OK ERR PONG [1 0] 0 ERR hash 2 1] x v 99")
        try cluster.expect(
            "MULTI, KV.DEL h:1 n, HDEL t n, DEL h:1, EXEC, EXISTS h:1, KV.TABLES",
            "OK QUEUED QUEUED QUEUED [1 1 \(isPaged ? 1 : 0)] 0 [t]")
    }

    @Test(arguments: [false, true]) func aConflictSparesTheTable(isPaged: Bool) throws {
        let cluster = try start(isPaged: isPaged)
        defer { cluster.shutDown() }
        let client = cluster.connect()
        try cluster.expect("WATCH h:1", "OK", on: client)
        try cluster.expect(Self.increments, "OK QUEUED QUEUED [1 1]")
        try cluster.expect(
            "\(Self.increments), HGET t n, WATCH h:1, \(Self.increments)",
            "OK QUEUED QUEUED nil 1 OK OK QUEUED QUEUED [2 2]", on: client)
        try cluster.expect("WATCH new:1", "OK", on: client)
        try cluster.say("MULTI, HGET t n, HSET new:1 f v, EXEC, DEL new:1")
        try cluster.expect(Self.increments, "OK QUEUED QUEUED nil", on: client)
    }

    @Test func growthMakesNoTable() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        for (count, bytes) in [(400, 100), (401, 100), (500, 3_000)] {
            try cluster.say("MULTI, \(Self.fill(count, bytes: bytes)), HINCRBY t n 1, EXEC")
            try cluster.run(for: .seconds(2))
        }
        try cluster.expect("KV.TABLES, HLEN h:1, HGET t n, RENAME h:1 h:2", "[t] 501 3 OK")
    }

    @Test(arguments: [false, true]) func aCommandNamesATableAndAKey(isPaged: Bool) throws {
        let cluster = try start(isPaged: isPaged)
        defer { cluster.shutDown() }
        let queued = "OK QUEUED QUEUED QUEUED "
        try cluster.expect(
            "MULTI, HINCRBY t n 1, HSET h:1 a 1, EXISTS t h:1 none t, EXEC", queued + "[1 1 3]")
        try cluster.expect(
            "MULTI, HINCRBY h:1 n 1, SET s v, MGET t s h:1, EXEC", queued + "[1 OK [nil v nil]]")
        try cluster.expect(
            "MULTI, HINCRBY h:1 n 1, MSET s w t w, GET s, EXEC", queued + "[2 WRONGTYPE v]")
        try cluster.expect(
            "MULTI, KV.DEL h:1 a, DEL s, TOUCH s t, EXEC", queued + "[1 1 1]")
        try cluster.expect(
            "MULTI, HLEN h:1, DEL h:1, EXISTS h:1 t, EXEC", queued + "[\(isPaged ? 401 : 1) 1 1]")
    }

    /// Without a hash the transaction is planned, and with one it is evaluated.
    @Test func commandsOnKeysTreatATableAlikeOnBothPaths() throws {
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        let script = """
            GET t, SET t v, SET t v NX, SET t v GET, INCR t, APPEND t x, GETDEL t, STRLEN t, TYPE t, \
            TTL t, EXPIRE t 9, PERSIST t, OBJECT ENCODING t, OBJECT REFCOUNT t, EXISTS t, MGET t, \
            MSET t v, MSET s v t v, GET s, EXEC
            """
        let client = cluster.connect()
        let planned = try cluster.pipeline(commands("MULTI, \(script)"), on: client).last?.elements
        let evaluated = try cluster.pipeline(commands("MULTI, HLEN h:1, \(script)"), on: client)
            .last?.elements
        #expect(planned?.count == 19)
        #expect(evaluated == planned.map { [.integer(401)] + $0 })
    }

    @Test func aRouterThatHasMissedADropKeepsTheOrderOfCommands() throws {
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        try cluster.run(for: .seconds(1))
        cluster.block(from: try #require(cluster.activeController), to: cluster.routers[0])
        try cluster.expect("DEL t", "1", router: 1)
        try cluster.run(for: .milliseconds(500))
        try cluster.expect(
            "MULTI, HLEN h:1, SET t v, MGET t s, EXEC", "OK QUEUED QUEUED QUEUED [401 OK [v nil]]")
    }

    @Test func eachKeyOfAProgramCountsAgainstQuotas() throws {
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        try cluster.admin(API.SetQuota(kind: "user", name: "default", requests: "100"))
        try cluster.run(for: .seconds(3))
        let keys = (0..<1_000).map { "k\($0)" }.joined(separator: " ")
        try cluster.expect("MULTI, HLEN h:1, EXISTS t \(keys), EXEC", "OK QUEUED QUEUED [401 1]")
        try cluster.expect("GET s", "TRYAGAIN")
    }

    @Test(arguments: ["KV.PUT h:1 a 1", "KV.GET h:1 n", "KV.DEL h:1 n"], [false, true])
    func recordsOfAHashInAnotherGroupAreRefusedAtOnce(command: String, isPaged: Bool) throws {
        let cluster = try start(isPaged: isPaged)
        defer { cluster.shutDown() }
        try cluster.admin(API.Move(shard: tableShard(cluster).id.rawValue, to: "new"))
        try cluster.waitUntilSettled()
        try cluster.expect("MULTI, \(command), HGET t n, EXEC", "OK QUEUED QUEUED ERR")
    }

    @Test func aTransactionAcrossGroupsAppliesNothing() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        try cluster.admin(API.Move(shard: cluster.shards(of: 0)[0].id.rawValue, to: "new"))
        try cluster.waitUntilSettled()
        try cluster.expect(
            "MULTI, KV.PUT t a 1, KV.PUT u a 1, \(Self.fill(bytes: 4_000)), EXEC, HGET t a, HLEN h:1",
            "OK QUEUED QUEUED QUEUED ERR nil 1")
    }

    @Test func aCommandNamesATableWhileItIsDroppedAndCreated() throws {
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        let script = "MULTI, HLEN h:1, EXISTS t h:1, EXEC"
        try cluster.expect(
            "DEL t, \(script), KV.CREATE t, \(script)",
            "1 OK QUEUED QUEUED [401 1] OK OK QUEUED QUEUED [401 2]")
        try cluster.expect(script, "OK QUEUED QUEUED [401 2]", router: 1)
    }

    @Test func aCommandOnATableDoesNotKeepAHashFromGrowing() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        let script = "MULTI, HINCRBY t n 1, \(Self.fill(bytes: 4_000)), EXISTS t h:1, EXEC"
        try cluster.expect(script, "OK QUEUED QUEUED QUEUED [1 400 2]")
        try cluster.expect(
            "\(script), KV.TABLES, EXPIRE h:1 99", "OK QUEUED QUEUED QUEUED [2 0 2] [t] 1")
    }

    @Test func overwritesMakeNoTable() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        let writes = Array(repeating: Self.fill(1, bytes: 20_000), count: 60)
        try cluster.say("MULTI, KV.GET h:1 n, \(writes.joined(separator: ",")), EXEC")
        try cluster.expect("KV.TABLES, HSTRLEN h:1 f0, EXPIRE h:1 99", "[t] 20000 1")
    }

    /// The pages of its fields exceed 4 MiB.
    @Test func aLargeTransactionGivesAHashPages() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        try cluster.expect(
            "MULTI, HINCRBY t n 1, \(Self.fill(3_800, bytes: 1_030)), EXEC, KV.TABLES",
            "OK QUEUED QUEUED [1 3800] [t]")
    }

    /// It rewrites 4.5 MB of hashes, which is more than its request may have.
    @Test func smallChangesToManyInlineHashesFitATransaction() throws {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(controllerSettings: ["groups.initial": "1"]))
        defer { cluster.shutDown() }
        let (keys, value) = ((0..<150).map { "h:\($0)" }, String(repeating: "v", count: 30_000))
        try cluster.say("KV.CREATE t, HSET t n 0")
        for key in keys { try cluster.say("HSET \(key) v \(value)") }
        let increments = (["t"] + keys).map { "HINCRBY \($0) n 1" }
        let reply = try cluster.say("MULTI, \(increments.joined(separator: ", ")), EXEC")
        #expect(reply.hasSuffix("[\(increments.map { _ in "1" }.joined(separator: " "))]"))
        try cluster.expect("KV.TABLES, HGET h:149 n", "[t] 1")
    }

    @Test func aTransactionUsesHashesInAllShardsOfAGroup() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        try cluster.admin(API.Split(table: "_keys", at: "m", to: "none"))
        try cluster.waitUntilSettled()
        #expect(cluster.shards(of: 0).count == 2)
        try cluster.expect(
            "MULTI, HINCRBY h:1 n 1, HSET z:1 f v, HGET z:1 f, EXEC, KV.TABLES",
            "OK QUEUED QUEUED QUEUED [1 1 v] [t]")
    }

    /// It takes too long with pages, and its fields do not fit an inline hash.
    @Test func aTransactionThatCannotSucceedChangesNothing() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        try cluster.configure("program.time", "10ms")
        let fill = Self.fill(30_000, bytes: 10)
        try cluster.expect(
            "MULTI, \(fill), \(fill.replacing(" f", with: " g")), EXEC, KV.TABLES, HLEN h:1",
            "OK QUEUED QUEUED TOOLARGE [t] 1")
    }

    @Test func aTransactionThatIsTooLargeFailsWhole() throws {
        let fieldCount = 19
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        try cluster.say(Self.fill(fieldCount, bytes: 900_000))
        try cluster.say("HSET t big \(String(repeating: "b", count: 900_000))")
        // The leader refuses the changed pages of the first, and replicas the replies of the second.
        let scripts = [
            (0..<fieldCount).map { "HPEXPIRE h:1 99000 FIELDS 1 f\($0)" },
            ["HSET h:1 f0 x"] + Array(repeating: "HGET t big", count: 5),
        ]
        for script in scripts {
            let reply = try cluster.say(
                "MULTI, HINCRBY t n 1, HINCRBY h:1 n 1, \(script.joined(separator: ",")), EXEC")
            #expect(reply.hasSuffix("QUEUED TOOLARGE"))
        }
        try cluster.expect(
            "HSTRLEN h:1 f0, HTTL h:1 FIELDS 1 f0, \(Self.increments)",
            "900000 [-1] OK QUEUED QUEUED [1 1]")
    }

    @Test(arguments: [false, true], [false, true])
    func bothMustBeInOneGroupWhichMayStillBeCopying(isPaged: Bool, movesTableFirst: Bool) throws {
        let cluster = try start(isPaged: isPaged)
        defer { cluster.shutDown() }
        var shards = [try tableShard(cluster).id, cluster.shards(of: 0)[0].id]
        if !movesTableFirst { shards.reverse() }
        try cluster.admin(API.Move(shard: shards[0].rawValue, to: "new"))
        try cluster.waitUntilSettled()
        try cluster.expect(Self.increments, "OK QUEUED QUEUED ERR")
        let target = try #require(cluster.core?.shards[shards[0]]?.group)
        try cluster.admin(API.Move(shard: shards[1].rawValue, to: "\(target.rawValue)"))
        try cluster.wait("the copy") { cluster.operations.last?.step == .copying }
        try cluster.wait("the new owner") {
            (try? cluster.say("MULTI, HGET t none, GET none, EXEC"))?.hasSuffix("]") == true
        }
        try cluster.expect(Self.increments, "OK QUEUED QUEUED [1 1]")
        try cluster.waitUntilSettled()
        try cluster.expect(Self.increments, "OK QUEUED QUEUED [2 2]")
    }

    @Test(arguments: 0..<12) func aSplitSeesPagesThatAreNotApplied(delay: Int) throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        let client = cluster.connect()
        defer { client.close() }
        var replies: [RESPReply]?
        cluster.world.schedule(after: .milliseconds(UInt64(delay))) {
            client.send(commands("MULTI, HSET t n 1, \(Self.fill()), EXEC")) { replies = $0 }
        }
        try cluster.admin(API.Split(table: "_keys", at: "m"))
        try cluster.wait("the reply") { replies != nil }
        try cluster.waitUntilSettled()
        try cluster.expect("HSTRLEN h:1 f399, HGET t n", "100 1")
    }

    @Test func aBusyHashAdmitsOrdinaryWrites() throws {
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        var (count, isStopping) = (0, false)
        func run(on client: RedisConnection) {
            client.send(commands(Self.increments)) { _ in
                count += 1
                if !isStopping { run(on: client) }
            }
        }
        for _ in 0..<6 { run(on: cluster.connect(router: 1)) }
        try cluster.wait("increments") { count > 20 }
        let before = count
        try cluster.expect("EXPIRE h:1 99", "1")
        isStopping = true
        #expect(count - before < 20)
    }

    @Test func aTransactionFindsATableThatIsMissingFromTheMap() throws {
        let cluster = try start(isPaged: false)
        defer { cluster.shutDown() }
        cluster.block(from: try #require(cluster.activeController), to: cluster.routers[0])
        try cluster.expect("KV.CREATE u", "OK", router: 1)
        cluster.world.schedule(after: .milliseconds(100)) { cluster.healNetwork() }
        try cluster.say("MULTI, KV.PUT t a 1, KV.PUT u a 1, EXEC")
        try cluster.expect("KV.TABLES, HGET t a, HGET u a", "[t u] 1 1", router: 1)
    }

    @Test(arguments: 1...UInt64(6)) func countersStayEqualThroughFailovers(seed: UInt64) throws {
        let cluster = try start(isPaged: seed.isMultiple(of: 2), seed: seed)
        defer { cluster.shutDown() }
        let load = CounterLoad(on: cluster)
        for _ in 1...3 {
            try load.advance(by: 40)
            let leader = try #require(cluster.leader(of: cluster.shards(of: 0)[0].group))
            leader.crash()
            try load.advance(by: 6)
            leader.restart()
            try cluster.run(for: .milliseconds(500))
        }
        try load.finish()
    }

    /// `key`: below `n`, the counter moves to the new group; above it, it stays with the hash.
    @Test(arguments: ["a", "z"], [false, true])
    func countersStayEqualThroughASplitOfTheTable(key: String, isCancelled: Bool) throws {
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 200)
        try cluster.say("HSET t " + (0..<2_000).map { "z\($0) \(value)" }.joined(separator: " "))
        // The smaller half moves, or the upper one while the sizes are unknown. These records make that the same half.
        try cluster.say("HSET t " + (0..<3_000).map { "A\($0) \(value)" }.joined(separator: " "))
        let load = CounterLoad(on: cluster)
        try load.advance(by: 20)
        try cluster.admin(API.Split(table: "t", at: key, to: "new"))
        try endCopy(on: cluster, isCancelled: isCancelled)
        let (start, isApart) = (load.count, key == "a" && !isCancelled)
        try cluster.run(for: .milliseconds(200))
        #expect((load.count == start) == isApart)
        try load.finish()
        #expect(load.errors == (key == "a" ? ["ERR"] : []))
    }

    /// Both shards are in the new group while the second is copied.
    @Test(arguments: [false, true], [false, true])
    func countersStayEqualThroughAMove(movesTableFirst: Bool, isCancelled: Bool) throws {
        let cluster = try start(isPaged: true)
        defer { cluster.shutDown() }
        try cluster.say(Self.fill(4_000))
        try cluster.say(Self.fill(1_000).replacing("h:1", with: "t"))
        var shards = [try tableShard(cluster).id, cluster.shards(of: 0)[0].id]
        if !movesTableFirst { shards.reverse() }
        try cluster.admin(API.Move(shard: shards[0].rawValue, to: "new"))
        try cluster.waitUntilSettled()
        let load = CounterLoad(on: cluster)
        let target = try #require(cluster.core?.shards[shards[0]]?.group)
        try cluster.admin(API.Move(shard: shards[1].rawValue, to: "\(target.rawValue)"))
        try endCopy(on: cluster, isCancelled: isCancelled) { try load.advance(by: 20) }
        try load.finish()
        #expect(load.errors == ["ERR"])
        try cluster.expect("HLEN h:1, HLEN t", "4002 1001")
    }

    /// Holds the last operation in mid-copy while `body` runs, and then ends it.
    private func endCopy(
        on cluster: SimulatedCluster, isCancelled: Bool, body: () throws -> Void = {}
    ) throws {
        try cluster.wait("the copy") { cluster.operations.last?.step == .copying }
        let operation = cluster.operations.last!.id.rawValue
        try cluster.admin(API.PauseOperation(operation: operation))
        try cluster.run(for: .milliseconds(100))
        try body()
        if isCancelled {
            try cluster.admin(API.CancelOperation(operation: operation))
        } else {
            try cluster.admin(API.ResumeOperation(operation: operation))
        }
        try cluster.waitUntilSettled()
    }
}

/// Transactions that increment the fields `n` of `t` and `h:1`, beside programs and ordinary writes on that hash. Each
/// must see both counters equal.
private final class CounterLoad {
    static let increments = "MULTI, HINCRBY t n 1, HINCRBY h:1 n 1, EXEC"

    private let cluster: SimulatedCluster
    private var values: [Int64] = []
    private var unknown = 0
    private var running = 0
    private var isStopping = false
    /// The codes of the transactions that failed.
    private(set) var errors: Set<String> = []

    var count: Int { values.count }

    init(on cluster: SimulatedCluster) {
        self.cluster = cluster
        let scripts = [Self.increments, Self.increments, "HINCRBY h:1 other 1", "EXPIRE h:1 9999"]
        for number in 0..<8 {
            running += 1
            run(scripts[number % 4], on: cluster.connect(router: number / 4))
        }
    }

    func advance(by more: Int) throws {
        let goal = count + more
        try cluster.wait("increments") { count >= goal }
    }

    /// Stops the clients, and checks that each transaction took effect once, or not at all.
    func finish() throws {
        isStopping = true
        try cluster.wait("the clients") { running == 0 }
        #expect(Set(values).count == count)
        let total = try #require(Int(try cluster.say("HGET t n")))
        #expect((count...count + unknown).contains(total))
        try cluster.expect("HGET h:1 n", "\(total)")
    }

    private func run(_ script: String, on client: RedisConnection) {
        client.send(commands(script)) { [self] replies in
            if script == Self.increments, let reply = replies?.last { record(reply) }
            if isStopping { running -= 1 } else { run(script, on: client) }
        }
    }

    private func record(_ reply: RESPReply) {
        guard let pair = reply.elements, case .integer(let value) = pair[0] else {
            if reply.brief == "UNKNOWN" { unknown += 1 }
            errors.insert(reply.brief)
            return
        }
        #expect(pair[1] == pair[0])
        values.append(value)
    }
}
