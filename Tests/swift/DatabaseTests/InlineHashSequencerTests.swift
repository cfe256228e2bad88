// `KV.` commands must return the sequencer that an inline hash has once its writes are applied.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct InlineHashSequencerTests {
    private func start(_ version: FormatVersion) throws -> SimulatedCluster {
        var configuration = ClusterConfiguration(routers: 2)
        configuration.controllerOptions.initialFormat = version
        let cluster = try SimulatedCluster.start(configuration)
        try cluster.say("HSET h:1 n 0 other 0")
        return cluster
    }

    @Test(arguments: [FormatVersion.lowest, .highest])
    func aReadFollowsAWriteOfItsPipeline(version: FormatVersion) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        for read in ["KV.GET h:1 n", "KV.GET h:1 n QUORUM", "KV.LIST h:1"] {
            let replies = try cluster.pipeline(
                commands("HINCRBY h:1 n 1, \(read)"), on: cluster.connect())
            #expect(try replies[1].brief == cluster.say(read))
        }
    }

    @Test(arguments: [FormatVersion.lowest, .highest])
    func aTransactionReturnsTheSequencersBeforeAndAfterItsWrite(version: FormatVersion) throws {
        let cluster = try start(version)
        defer { cluster.shutDown() }
        let before = try cluster.say("KV.GET h:1 n")
        let reply = try cluster.say(
            "MULTI, KV.GET h:1 n, HINCRBY h:1 n 1, KV.GET h:1 n, KV.DEL h:1 other, KV.LIST h:1, EXEC"
        )
        let (after, list) = try (cluster.say("KV.GET h:1 n"), cluster.say("KV.LIST h:1"))
        #expect(reply.hasSuffix("[\(before) 1 \(after) 1 \(list)]"))
        try cluster.expect("KV.TABLES, OBJECT ENCODING h:1", "[] listpack")
    }

    @Test(arguments: ["RPUSH list x", "PUBLISH news x", "HSET h:2 f LARGE"])
    func aTransactionThatNeedsPagesOrAProgramReturnsItsSequencer(command: String) throws {
        let cluster = try start(.highest)
        defer { cluster.shutDown() }
        let command = command.replacing("LARGE", with: String(repeating: "v", count: 40_000))
        let reply = try cluster.say("MULTI, HINCRBY h:1 n 1, \(command), KV.GET h:1 n, EXEC")
        #expect(reply.hasSuffix(try cluster.say("KV.GET h:1 n") + "]"))
    }

    /// In a split `_keys`, KV.PUT cannot give the hash pages.
    @Test(arguments: ["KV.PUT h:1 n 1", "MULTI, KV.PUT h:1 n 1, EXEC"])
    func aPutReturnsTheSequencerOfItsHash(script: String) throws {
        let cluster = try start(.highest)
        defer { cluster.shutDown() }
        try cluster.admin(API.Split(table: "_keys", at: "m", to: "none"))
        try cluster.waitUntilSettled()
        let reply = try cluster.say(script)
        let written = try #require(reply.firstMatch(of: #/[0-9a-f]{16}-[0-9a-f-]{17}/#)).output
        try cluster.expect("KV.GET h:1 n, OBJECT ENCODING h:1", "[1 \(written)] listpack")
    }

    /// A quorum read is logged, and so meets the unapplied writes of other clients. Each value has one sequencer.
    @Test func quorumReadsOfABusyHashAgreeWithLeasedReads() throws {
        let cluster = try start(.highest)
        defer { cluster.shutDown() }
        var sequencers: [String: Set<String>] = [:]
        var (quorumReads, running, isStopping) = (0, 0, false)
        func run(_ script: String, on client: RedisConnection) {
            client.send(commands(script)) { replies in
                if let pair = replies?.last?.elements {
                    sequencers[pair[0].brief, default: []].insert(pair[1].brief)
                    if script.hasSuffix("QUORUM") { quorumReads += 1 }
                }
                if isStopping { running -= 1 } else { run(script, on: client) }
            }
        }
        let scripts = ["HINCRBY h:1 n 1", "HINCRBY h:1 n 1", "KV.GET h:1 n", "KV.GET h:1 n QUORUM"]
        for number in 0..<8 {
            running += 1
            run(scripts[number % 4], on: cluster.connect(router: number / 4))
        }
        try cluster.wait("quorum reads") { quorumReads >= 100 }
        isStopping = true
        try cluster.wait("the clients") { running == 0 }
        #expect(sequencers.count > 20 && sequencers.values.allSatisfy { $0.count == 1 })
    }
}
