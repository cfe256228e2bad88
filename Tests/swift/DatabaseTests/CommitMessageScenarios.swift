// The messages of scripts and transactions whose client gets no reply.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@Suite struct CommitMessageScenarios {
    private static let publishers = [
        [["EVAL", "redis.call('SET', 'k', 1) redis.call('PUBLISH', 'a', 'm')", "0"]],
        [["MULTI"], ["SET", "k", "1"], ["PUBLISH", "a", "m"], ["EXEC"]],
    ]

    /// Starts a cluster with a subscriber to `a` and one to `b` at the second router, and a publisher at the first.
    /// `nodes` hold database 1, and are not the hub.
    private func start() throws -> (
        SimulatedCluster, nodes: [SimulatedNode], subscribers: [RedisConnection],
        publisher: RedisConnection
    ) {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(nodes: 6, routers: 2))
        let publisher = cluster.connect()
        try cluster.say("SET other v, SELECT 1, SET other v", on: publisher)
        try cluster.admin(API.Move(shard: cluster.shards(of: 1)[0].id.rawValue, to: "new"))
        try cluster.waitUntilSettled()
        let subscribers = try ["a", "b"].map {
            let client = cluster.connect(router: 1)
            try cluster.say("SUBSCRIBE \($0)", on: client)
            return client
        }
        try cluster.say("PUBLISH c m, GET k", on: publisher)
        let group = cluster.shards(of: 1)[0].group
        let hub = cluster.leader(of: cluster.shards(of: 0)[0].group)
        let nodes = cluster.nodes.filter { $0.replicas.contains { $0.group == group } }
        try #require(!nodes.contains { $0 === hub })
        return (cluster, nodes, subscribers, publisher)
    }

    @Test(arguments: publishers) func aKilledClientStillPublishes(commands: [[String]]) throws {
        let (cluster, nodes, subscribers, publisher) = try start()
        defer { cluster.shutDown() }
        var message: String?
        for node in nodes { node.process.pause() }
        publisher.send(commands) { _ in }
        try cluster.run(for: .milliseconds(50))
        try cluster.say("CLIENT KILL TYPE normal")
        try cluster.run(for: .milliseconds(50))
        try #require(publisher.isClosed)
        for node in nodes { node.process.resume() }
        try cluster.run(for: .milliseconds(200))
        // The unread message takes the place of the reply.
        subscribers[0].send([["PING"]]) { message = $0?[0].brief }
        try cluster.run(for: .milliseconds(50))
        #expect(message == "[message a m]")
        try cluster.expect("SELECT 1, GET k", "OK 1")
    }

    @Test(arguments: publishers) func anUnknownOutcomeClosesSubscribers(commands: [[String]]) throws
    {
        let (cluster, nodes, subscribers, publisher) = try start()
        defer { cluster.shutDown() }
        for node in nodes { node.process.pause() }
        try #require(try cluster.pipeline(commands, on: publisher).last?.brief == "UNKNOWN")
        try cluster.run(for: .milliseconds(200))
        #expect(subscribers.map(\.isClosed) == [true, commands[0][0] == "EVAL"])
    }
}
