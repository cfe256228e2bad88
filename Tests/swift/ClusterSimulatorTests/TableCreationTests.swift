// Regression tests for the creation of tables.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import Testing

@Suite struct TableCreationTests {
    /// The second table is placed on the groups of the first, which are not stored yet.
    @Test func concurrentlyCreatedQuorumTablesServeRequests() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        cluster.controllers[0].device.stall(for: .milliseconds(100))
        var results: [Result<CreatedView, DatabaseError>] = []
        for name in ["a", "b"] {
            var request = API.CreateTable(name: name)
            request.consistency = "quorum"
            request.partitioning = "HASH"
            cluster.adminConnection.send(request) { results.append($0) }
        }
        try cluster.wait("both tables") { results.count == 2 }
        for result in results { _ = try result.get() }
        for name in ["a", "b"] {
            try cluster.redis("KV.PUT", name, "k", "v")
            #expect(try cluster.redis("HGET", name, "k").text == "v")
        }
    }
}
