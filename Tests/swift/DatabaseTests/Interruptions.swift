// Clients that leave and permissions that change while a command waits.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

/// A pipeline whose replies the test does not wait for.
final class PendingPipeline {
    let client: RedisConnection
    private(set) var replies: String?

    /// `client`: by default a new connection. Returns after the router has had time to read the commands.
    init(_ script: String, _ cluster: SimulatedCluster, on client: RedisConnection? = nil) throws {
        self.client = client ?? cluster.connect()
        self.client.send(commands(script)) {
            self.replies = $0?.map(\.brief).joined(separator: " ")
        }
        try cluster.run(for: .milliseconds(50))
    }
}

extension SimulatedCluster {
    /// Starts to move the database's first shard, and pauses that during the copy. The cluster needs `smallLimits`.
    func pauseInMove(of database: Int) throws -> UInt32 {
        let value = String(repeating: "x", count: 500)
        try say("SELECT \(database)" + (0..<200).map { ", SET filler\($0) \(value)" }.joined())
        try admin(API.Move(shard: shards(of: database)[0].id.rawValue, to: "new"))
        try wait("the copy") { operations.last?.step == .copying }
        let move = operations.last!.id.rawValue
        try admin(API.PauseOperation(operation: move))
        return move
    }

    /// Runs `body` while the first router holds all requests for nodes, and then lets it send them.
    func withoutNodes(_ body: () throws -> Void) throws {
        for node in nodes { node.crash() }
        try run(for: .milliseconds(100))
        try body()
        for node in nodes { node.restart() }
        try run(for: .seconds(6))
    }

    /// The same for requests to controllers.
    func withoutControllers(_ body: () throws -> Void) throws {
        for controller in controllers { controller.crash() }
        try run(for: .milliseconds(100))
        try body()
        for controller in controllers { controller.restart() }
        try run(for: .seconds(6))
    }
}
