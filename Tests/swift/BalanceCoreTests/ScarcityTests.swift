// Data moves only for nodes that are short of CPU.

import BalanceCore
import KVBase
import Testing

@Suite struct ScarcityTests {
    @Test(arguments: [false, true]) func ampleCPUCausesNoCopyAndNoOverload(measuresCPU: Bool) {
        let cluster = ModelCluster(nodes: 6)
        cluster.snapshot.policy.busyCPU = 500
        if measuresCPU { cluster.measureCPU() }
        cluster.run(400, Traffic(rate: 28_000))
        #expect(cluster.steps.isEmpty && cluster.balancer.overloads.isEmpty)
        cluster.run(20, Traffic(rate: 60_000))
        #expect(cluster.movedBytes > 0)
    }

    @Test func aMeasurementOverridesAHighEstimate() {
        let cluster = ModelCluster(nodes: 6)
        cluster.snapshot.policy.busyCPU = 500
        cluster.snapshot.nodes[0].cpu = 200
        cluster.run(60, Traffic(rate: 70_000))
        #expect(cluster.steps.isEmpty && cluster.balancer.overloads.isEmpty)
    }

    @Test func aNodeThatReceivesLittleButAsksForMuchIsRelieved() {
        let cluster = ModelCluster(nodes: 3)
        cluster.measureCPU()
        cluster.run(60, Traffic(rate: 6_000, writing: 0))
        #expect(cluster.steps.isEmpty)
        cluster.snapshot.nodes[0].demand = 1_000
        cluster.run(60)
        #expect(cluster.imbalance < 1.1)
    }

    @Test func aNodeThatUsesMostOfASmallQuotaIsRelievedFully() {
        let cluster = ModelCluster(nodes: 6)
        cluster.measureCPU(limit: 50)
        cluster.run(150, Traffic(rate: 12_000, writing: 0, readCost: 3))
        #expect(cluster.steps.first?.at ?? .max <= 12)
        #expect(cluster.imbalance < 1.1)
        #expect(cluster.checks.map(\.check.verdict) == [.met])
    }

    @Test func aBusyNodeIsNotSpreadOverAWholeLargeCluster() {
        let cluster = ModelCluster(nodes: 40)
        cluster.measureCPU()
        cluster.run(150, Traffic(rate: 60_000))
        #expect((4...20).contains(cluster.loadedGroups))
    }

    @Test func aNodeWithAmpleCPUKeepsItsShardsWhileAnotherIsRelieved() {
        let cluster = ModelCluster(
            nodes: 12, groups: [[1, 2, 3], [4, 5, 6]], shards: 2, loaded: 2)
        cluster.measureCPU()
        cluster.run(
            150, Traffic(keys: 0..<500_000, rate: 70_000),
            Traffic(keys: 500_000..<1_000_000, rate: 20_000))
        #expect(cluster.movedBytes > 0)
        #expect(!cluster.steps.contains { $0.step.group == GroupID(2) })
    }

    @Test func aNodeWithALowerLimitGetsLessLoad() {
        let cluster = ModelCluster(nodes: 3)
        cluster.measureCPU()
        cluster.snapshot.nodes[2].cpuLimit = 100
        cluster.run(150, Traffic(rate: 80_000, writing: 0))
        #expect(cluster.snapshot.nodes.allSatisfy { $0.cpu! < 450 }, "\(cluster.costs)")
    }

    @Test func aSetRateAndAnOperatorNeedNoShortage() {
        let cluster = ModelCluster(nodes: 3)
        cluster.measureCPU()
        cluster.run(20, Traffic(rate: 6_000, readCost: 3))
        #expect(
            !cluster.preview().isEmpty)
        #expect(cluster.steps.isEmpty)
        cluster.snapshot.policy.busyRate = 2_000
        cluster.run(60)
        #expect(cluster.imbalance < 1.1)
    }
}
