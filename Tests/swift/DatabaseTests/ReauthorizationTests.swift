// Commands that wait while their user loses a permission.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

extension SimulatedCluster {
    /// All connections of these tests belong to the default user, which has no password.
    fileprivate static func startWithUser() throws -> SimulatedCluster {
        let cluster = try start(
            ClusterConfiguration(smallLimits: true, routerSettings: ["request.deadline": "20s"]))
        try cluster.admin(API.ChangeUser(name: "default", isNew: true, rules: [["*", "all"]]))
        try cluster.run(for: .milliseconds(100))
        return cluster
    }

    fileprivate func allow(_ permissions: String) throws {
        try admin(API.ChangeUser(name: "default", rules: [["*", permissions]]))
        try run(for: .milliseconds(100))
    }
}

@Suite struct ReauthorizationTests {
    @Test(arguments: [
        ("BLPOP q 0", "RPUSH q job"), ("BZPOPMIN q 0", "ZADD q 1 job"),
        ("XREAD BLOCK 0 STREAMS q $", "XADD q * f job"),
    ])
    func aBlockedCommandEndsWithItsPermission(command: String, push: String) throws {
        let cluster = try SimulatedCluster.startWithUser()
        defer { cluster.shutDown() }
        try cluster.say("SET k v")
        let worker = try PendingPipeline("\(command), PING", cluster)
        try cluster.allow("read,write")
        #expect(worker.replies == nil)
        try cluster.allow("write")
        #expect(worker.replies == "NOPERM PONG")
        try cluster.say(push)
        try cluster.allow("all")
        try cluster.expect("EXISTS q", "1", on: worker.client)
    }

    @Test func aFlushThatWaitsForAMoveEndsWithItsPermission() throws {
        let cluster = try SimulatedCluster.startWithUser()
        defer { cluster.shutDown() }
        let move = try cluster.pauseInMove(of: 1)
        let flush = try PendingPipeline("SELECT 1, FLUSHDB", cluster)
        try cluster.allow("read,write")
        // Cancelling ends the move while the controller still holds the first attempt.
        try cluster.admin(API.CancelOperation(operation: move))
        try cluster.wait("the reply") { flush.replies != nil }
        #expect(flush.replies == "OK NOPERM")
        try cluster.expect("SELECT 1, DBSIZE", "OK 200")
    }

    /// Each command takes another path through the router.
    @Test(arguments: [
        ("SET n 1", "TRYAGAIN"), ("HSET t n 1", "TRYAGAIN"), ("MSET n 1 m 1", "TRYAGAIN"),
        ("RPUSH n 1, LLEN n, SADD n 1", "NOPERM 0 NOPERM"), ("COPY k n", "NOPERM"),
        ("MULTI, SET n 1, EXEC", "OK QUEUED [NOPERM]"),
        ("MULTI, RPUSH n 1, EXEC", "OK QUEUED [NOPERM]"),
        ("GET k", "v"),
    ])
    func aCommandThatWaitsForALeaderIsCheckedAgain(script: String, replies: String) throws {
        let cluster = try SimulatedCluster.startWithUser()
        defer { cluster.shutDown() }
        try cluster.say("SET k v, KV.CREATE t, HSET t f v")
        var pending: PendingPipeline?
        try cluster.withoutNodes {
            pending = try PendingPipeline(script, cluster)
            try cluster.allow("read")
        }
        #expect(pending?.replies == replies)
        try cluster.expect("EXISTS n, HEXISTS t n", "0 0")
    }

    @Test func aWriteThatKeepsItsPermissionKeepsWaiting() throws {
        let cluster = try SimulatedCluster.startWithUser()
        defer { cluster.shutDown() }
        try cluster.say("SET k v")
        var pending: [PendingPipeline] = []
        try cluster.withoutNodes {
            pending = try ["INCR a", "RPUSH b 1", "MULTI, RPUSH c 1, EXEC", "MSET d 1 e 1"].map {
                try PendingPipeline($0, cluster)
            }
            try cluster.allow("write,read")
        }
        #expect(pending.map(\.replies) == ["1", "1", "OK QUEUED [1]", "OK"])
    }
}
