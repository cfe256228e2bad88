// The router's connections to nodes.

import KVBase
import QuorumCore
import RESP
import RPC
import SimulatedHosts
import Testing

@testable import ClusterSimulator
@testable import RouterRuntime

@Suite struct RouterConnectionTests {
    /// The owner of a connection learns of its close in a later turn. A regression hangs this test.
    @Test func quorumRequestsOnAClosedConnectionAreDropped() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.redis("SET", "k", "v")
        let router = cluster.routers[0]
        let request = QuorumRequest(
            number: 1, replica: ReplicaID(1), shard: ShardID(1), epoch: Epoch(1),
            content: .kept(after: nil))
        let wasClosing = router.process.perform { () -> Bool in
            guard let node = router.server?.nodes[NodeID(1)] else { return false }
            node.client?.connection?.close()
            node.send([request])
            return node.client?.connection?.isOpen == false
        }
        #expect(wasClosing)
        let value = try cluster.redis("GET", "k").text
        #expect(value == "v")
    }
}
