// One user fills a budget of a leader, and another is not affected.

import AdminAPI
import ClusterSimulator
import ControllerCore
import Cryptography
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct UserShareScenarios {
    private static let password = "long-enough-password"

    private func start() throws -> SimulatedCluster {
        let cluster = try SimulatedCluster.start()
        try cluster.say("SET k 1, SELECT 1, SET k 1")
        return cluster
    }

    /// Connects as a user with all permissions. `default` needs no password.
    private func logIn(_ name: String, to cluster: SimulatedCluster) throws -> RedisConnection {
        var change = API.ChangeUser(name: name, isNew: true)
        change.rules = [["*", "all"]]
        if name != "default" {
            change.password = "only"
            change.secret = HexText.encode(Password.verifier(of: Bytes(Self.password.utf8)))
        }
        try cluster.admin(change)
        try cluster.run(for: .seconds(1))
        let client = cluster.connect()
        if name != "default" {
            try cluster.expect("AUTH \(name) \(Self.password)", "OK", on: client)
        }
        return client
    }

    @Test func theRequestsBehindALongScriptAreShared() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let script = try logIn("default", to: cluster)
        let shop = try logIn("shop", to: cluster)
        for node in cluster.nodes { node.process.stallWorkers(prefix: "program", for: .seconds(3)) }
        script.send([
            ["SELECT", "1"], ["EVAL", "for i = 1, 5e5 do end redis.call('del', 'k')", "0"],
        ]) { _ in }
        try cluster.run(for: .milliseconds(100))
        let value = String(repeating: "x", count: 1_000_000)
        var replies: [String] = []
        let writers = (0..<18).map { _ in cluster.connect() }
        for writer in writers {
            writer.send([["SELECT", "1"], ["SET", "large", value]]) {
                replies.append($0?.last?.brief ?? "")
            }
        }
        try cluster.wait("the refusals") { replies.count == 2 }
        try cluster.expect("SELECT 1, SET order \(value)", "OK OK", on: shop)
        try cluster.wait("the replies") { replies.count == 18 }
        #expect(replies == ["TRYAGAIN", "TRYAGAIN"] + Array(repeating: "OK", count: 16))
    }

    @Test func aTableRecordsItsCreator() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let shop = try logIn("shop", to: cluster)
        try cluster.say("KV.CREATE table, KV.PUT hash k v", on: shop)
        let created = try #require(cluster.core).tables.records.elements.filter { $0.creator != 0 }
        #expect(created.map(\.name) == ["table"])
    }

    @Test func loadedScriptsOutlastAnotherUsersFlood() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let (flood, shop) = (try logIn("default", to: cluster), try logIn("shop", to: cluster))
        let own = try cluster.pipeline([["SCRIPT", "LOAD", "return 'shop'"]], on: shop)[0].brief
        let others = try cluster.pipeline(
            (0...1_024).map { ["SCRIPT", "LOAD", "return \($0)"] }, on: flood)
        let exists = "SCRIPT EXISTS \(own) \(others[0].brief) \(others[1].brief)"
        // A restart empties the router's cache, which has all of them.
        cluster.routers[0].restart()
        try cluster.waitUntilSettled()
        try cluster.expect("\(exists), SCRIPT FLUSH, \(exists)", "[1 0 1] OK [0 0 0]")
    }
}
