// Commands that wait while their client closes the connection.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct DepartureTests {
    /// So that a request which nothing withdraws outlasts a restart of all nodes or controllers.
    private static let patient = ClusterConfiguration(routerSettings: ["request.deadline": "20s"])

    /// The size of the last reply makes the session congested as soon as it has another command.
    @Test(arguments: ["BLPOP q 0", "BLMOVE q r LEFT LEFT 0, PING"])
    func aCongestedSessionNoticesThatItsClientHasLeft(script: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let (worker, element) = (cluster.connect(), String(repeating: "x", count: 900_000))
        for _ in 0..<6 { try cluster.say("RPUSH large \(element)") }
        try cluster.say("LRANGE large 0 -1", on: worker)
        try PendingPipeline(script, cluster, on: worker).client.close()
        try cluster.run(for: .milliseconds(50))
        try cluster.say("RPUSH q job")
        try cluster.run(for: .seconds(2))
        try cluster.expect("LRANGE q 0 -1", "[job]")
    }

    @Test(arguments: [false, true]) func aPopDoesNotWaitForALeaderAlone(hasLeft: Bool) throws {
        let cluster = try SimulatedCluster.start(Self.patient)
        defer { cluster.shutDown() }
        try cluster.say("RPUSH q job")
        try cluster.withoutNodes {
            let worker = try PendingPipeline("RPUSH log a, BLPOP q 0", cluster)
            if hasLeft { worker.client.close() }
        }
        // A client that has closed only its own side still expects the push to happen.
        try cluster.expect("LLEN log", "1")
        try cluster.withoutNodes {
            let worker = try PendingPipeline("BLPOP log 0", cluster)
            if hasLeft { worker.client.close() }
        }
        try cluster.expect("LLEN log", hasLeft ? "1" : "0")
    }

    /// A cancelled move ends while the controller still holds the first attempt.
    @Test(arguments: ["FLUSHDB", "FLUSHALL", "FLUSHDB, PING"], [false, true])
    func aFlushStopsWaitingForAMove(script: String, isCancelled: Bool) throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        let move = try cluster.pauseInMove(of: 1)
        let flush = try PendingPipeline("SELECT 1, \(script)", cluster)
        try cluster.run(for: .seconds(2))
        #expect(flush.replies == nil)
        flush.client.close()
        try cluster.run(for: .milliseconds(10))
        try cluster.expect("SELECT 1, SET new 1", "OK OK")
        if isCancelled {
            try cluster.admin(API.CancelOperation(operation: move))
        } else {
            try cluster.admin(API.ResumeOperation(operation: move))
        }
        try cluster.waitUntilSettled()
        try cluster.run(for: .seconds(2))
        try cluster.expect("SELECT 1, DBSIZE", "OK 201")
    }

    @Test(arguments: ["FLUSHDB", "FLUSHALL", "KV.DROP t", "DEL t"], [false, true])
    func aDeletionDoesNotWaitForAControllerAlone(command: String, hasLeft: Bool) throws {
        let cluster = try SimulatedCluster.start(Self.patient)
        defer { cluster.shutDown() }
        try cluster.say("SET k v, KV.CREATE t, HSET t f v")
        try cluster.withoutControllers {
            let pending = try PendingPipeline(command, cluster)
            if hasLeft { pending.client.close() }
        }
        try cluster.expect("EXISTS k t", hasLeft ? "2" : "1")
    }

    @Test func inputBehindAWaitKeepsItsOrder() throws {
        let cluster = try SimulatedCluster.start(Self.patient)
        defer { cluster.shutDown() }
        try cluster.say("SET k v")
        var pipelines: [PendingPipeline] = []
        try cluster.withoutControllers {
            for script in ["SELECT 3, INCR n", "INCR n, FLUSHDB", "INCR n", "INCR n"] {
                pipelines.append(try PendingPipeline(script, cluster, on: pipelines.first?.client))
            }
        }
        #expect(pipelines.map(\.replies) == ["OK 1", "2 OK", "1", "2"])
    }
}
