// Replies of Redis 7.2 that depend on both routers and leaders.

import ClusterSimulator
import KVBase
import RESP
import Testing

@Suite struct AnnouncedVersionScenarios {
    @Test(arguments: ["SET s v", "RPUSH s v", "SADD s v", "ZADD s 1 v", "HSET s f v"])
    func aBlockedReadOutlastsAnotherType(change: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SELECT 1, XADD s 1 f v")
        let readers = try ["$", "1"].map {
            try PendingPipeline("SELECT 1, XREAD BLOCK 0 STREAMS s \($0)", cluster)
        }
        try cluster.say("SELECT 1, DEL s, \(change)")
        try cluster.run(for: .seconds(2))
        try cluster.expect("SELECT 1, XREAD BLOCK 0 STREAMS s 1", "OK WRONGTYPE")
        try cluster.say("SELECT 1, DEL s, XADD s 2 f v")
        try cluster.run(for: .milliseconds(100))
        #expect(readers.allSatisfy { $0.replies == "OK [[s [[2-0 [f v]]]]]" })
    }

    @Test(arguments: [
        ("BLPOP q 0", "RPUSH q a, BLPOP q 0.1", "[q a]"),
        ("BLPOP q 0", "RPUSH q a, LPOP q", "[q a]"),
        ("BLPOP q 0", "RPUSH q a, LMOVE q r LEFT LEFT", "[q a]"),
        ("BZPOPMIN q 0", "ZADD q 1 a, BZPOPMIN q 0.1", "[q a 1]"),
    ])
    func aPipelineLeavesItsElementToABlockedClient(pop: String, pipeline: String, reply: String)
        throws
    {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SET other v")
        let blocked = try PendingPipeline(pop, cluster)
        try cluster.run(for: .milliseconds(100))
        try cluster.expect(pipeline, "1 nil")
        try cluster.run(for: .milliseconds(100))
        #expect(blocked.replies == reply)
    }

    @Test func aScriptExistsWhereverItsDigestWorks() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(routers: 2))
        defer { cluster.shutDown() }
        let exists = "SCRIPT EXISTS x e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
        #expect(try cluster.eval("return 1").brief == "1")
        try cluster.expect(exists, "[0 0]", router: 1)
        try cluster.expect(
            "\(exists), MULTI, \(exists), EXEC, SELECT 5, \(exists), SCRIPT FLUSH, \(exists)",
            "[0 1] OK QUEUED [[0 1]] OK [0 1] OK [0 0]")
    }
}
