// What limits the copies of a node: the cluster's `copy.rate`, and the clients of other nodes.

import AdminAPI
import KVBase
import NodeCore
import Testing

@testable import ClusterSimulator

@Suite struct ThrottleTests {
    private func limits(of kind: IOClass, on names: [String], in cluster: TestCluster) -> [UInt64] {
        names.map { name in
            let host = cluster.simulation.node(named: name)?.host
            let labels = ["class": kind.name]
            return UInt64(host?.metric("kvnode_background_limit_bytes_per_second", labels) ?? 0)
        }
    }

    @Test func theLowerCopyRateAppliesAcrossRestarts() throws {
        let cluster = try TestCluster(nodeSettings: ["copy.rate": "2MiB"])
        func waitForLimit(_ limit: UInt64) throws {
            try cluster.poll("a limit of \(limit)") {
                limits(of: .move, on: cluster.nodeNames, in: cluster).allSatisfy { $0 == limit }
            }
        }
        try cluster.set("copy.rate", "1MiB")
        try waitForLimit(1 << 20)
        #expect(limits(of: .verify, on: ["node-1"], in: cluster) == [2 << 20])

        try cluster.restart(["controller-1", "node-2"])
        try cluster.waitUntilHealthy()
        cluster.simulation.node(named: "node-1")?.host.reload(["copy.rate": "2048KiB"])
        try cluster.run(for: .seconds(2))
        try waitForLimit(1 << 20)

        try cluster.set("copy.rate", "4MiB")
        try waitForLimit(2 << 20)
        try cluster.set("copy.rate", "1MiB")
        try waitForLimit(1 << 20)
        try cluster.set("copy.rate", "off")
        try waitForLimit(2 << 20)
    }

    @Test func followersThrottleForTheClientsOfTheirLeader() throws {
        let cluster = try TestCluster(groups: 1)
        let traffic = try Traffic(on: ModelTable(cluster))
        let followers = try cluster.members().followers
        try cluster.poll("throttled followers") {
            limits(of: .repair, on: followers, in: cluster).allSatisfy { $0 <= 32 << 20 }
        }
        #expect(limits(of: .repair, on: ["node-4"], in: cluster) == [IOBudget.unlimited])
        try traffic.finish()
        try cluster.poll("unthrottled followers") {
            limits(of: .repair, on: followers, in: cluster).allSatisfy { $0 == IOBudget.unlimited }
        }
    }
}
