// A router of release 0.5 has inline hashes converted to tables, while clients use them through a current router.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import ShardCore
import Testing

@Suite struct HashConversionTests {
    private func start(seed: UInt64) throws -> SimulatedCluster {
        var configuration = ClusterConfiguration(
            seed: seed, controllerSettings: ["groups.initial": "1"])
        configuration.controllerOptions.initialFormat = .lowest
        let cluster = try SimulatedCluster.start(configuration)
        try cluster.say("KV.CREATE t, HSET t f v, HSET a:1 n 0, HSET z:1 n 0")
        return cluster
    }

    /// Repeats `round` during the conversions, and once more after them.
    private func convert(_ names: [String], in cluster: SimulatedCluster, round: () throws -> Void)
        throws
    {
        for name in names { try #require(cluster.activeController).convertHash(named: name) }
        try cluster.waitUntilResolved(every: .zero) {
            try round()
            let tables = cluster.core?.tables.elements.filter { $0.state == .active } ?? []
            return Set(names).isSubset(of: tables.map(\.name)) ? nil : "a hash is not converted"
        }
        try round()
    }

    @Test(arguments: 1...UInt64(5)) func aPipelineFollowsItsHashIntoATable(seed: UInt64) throws {
        let cluster = try start(seed: seed)
        defer { cluster.shutDown() }
        let client = cluster.connect()
        var count = 0
        try convert(["a:1"], in: cluster) {
            try cluster.expect(
                """
                HINCRBY a:1 n 1, HSET t f v, TYPE a:1, HINCRBY a:1 n 1, HGET a:1 n, \
                MULTI, HINCRBY a:1 n 1, EXEC
                """,
                "\(count + 1) 0 hash \(count + 2) \(count + 2) OK QUEUED [\(count + 3)]", on: client
            )
            count += 3
        }
        try cluster.expect("KV.TABLES, HLEN a:1, DEL a:1, KV.TABLES", "[a:1 t] 1 1 [t]")
    }

    @Test(arguments: 1...UInt64(6)) func aPipelineFollowsHashesOfTwoShards(seed: UInt64) throws {
        let cluster = try start(seed: seed)
        defer { cluster.shutDown() }
        try cluster.admin(API.Split(table: "_keys", at: "m", to: "none"))
        try cluster.waitUntilSettled()
        try #require(cluster.shards(of: 0).count == 2)
        let client = cluster.connect()
        var count = 0
        try convert(["z:1", "a:1"], in: cluster) {
            let (one, two) = (count + 1, count + 2)
            try cluster.expect(
                """
                HINCRBY a:1 n 1, HINCRBY z:1 n 1, HGETALL z:1, HINCRBY z:1 n 1, TYPE a:1, \
                HLEN a:1, HINCRBY a:1 n 1, HGET z:1 n
                """,
                "\(one) \(one) [n \(one)] \(two) hash 1 \(two) \(two)", on: client)
            count += 2
        }
        try cluster.expect("KV.TABLES", "[a:1 t z:1]")
    }
}
