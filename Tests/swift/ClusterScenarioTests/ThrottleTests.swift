// What limits the copies of a node: the cluster's `copy.rate`, and the clients of the leaders that it follows.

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

    @Test func theComparisonOfANewReplicaDoesNotCountAgainstTheCopyRate() throws {
        let cluster = try TestCluster(groups: 1, nodeSettings: ["copy.rate": "8MiB"])
        try ModelTable(cluster).fill(384, valueBytes: 64 << 10)
        let began = cluster.simulation.wallClock
        try cluster.complete(API.Replace(node: cluster.members().followers[0]))
        // The copy takes 3 s, and a comparison at its rate would take as long again.
        let elapsed = Nanoseconds(cluster.simulation.wallClock - began)
        #expect(elapsed > .seconds(2) && elapsed < .seconds(5))
    }

    @Test func followersKnowThatClientsWaitForThem() throws {
        let cluster = try TestCluster(groups: 1)
        let traffic = try Traffic(on: ModelTable(cluster))
        let followers = try cluster.members().followers
        try cluster.poll("slower scans") {
            limits(of: .scan, on: followers, in: cluster).allSatisfy { $0 == 16 << 20 }
        }
        #expect(limits(of: .scan, on: ["node-4"], in: cluster) == [128 << 20])
        #expect(
            limits(of: .repair, on: followers, in: cluster).allSatisfy { $0 == IOBudget.unlimited })
        try traffic.finish()
        try cluster.poll("faster scans") {
            limits(of: .scan, on: followers, in: cluster).allSatisfy { $0 == 128 << 20 }
        }
    }
}
