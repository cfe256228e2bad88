// The controller moves data off filling disks, as far as modes, repair and zones allow.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct DiskSpaceTests {
    /// Table `t` is in group 1, and each of its three disks has 3 GiB left for it.
    private func cluster(nodes: Int = 6, spares: Int = 0, zones: [String] = []) -> FillingCluster {
        undivided(FillingCluster(nodes: nodes, spares: spares, zones: zones, room: 3 << 30))
    }

    /// Keeps `split.large` from dividing the table because of its size alone.
    private func undivided(_ cluster: FillingCluster) -> FillingCluster {
        cluster.simulation.operate(901, .configure(name: "split.bytes", value: "1TiB"))
        cluster.simulation.run(for: .milliseconds(100))
        cluster.simulation.operate(902, .configure(name: "merge.bytes", value: "512GiB"))
        return cluster
    }

    @Test func aGrowingTableLeavesBeforeItsDisksAreFull() {
        let cluster = cluster()
        cluster.run(seconds: 150, growth: 32 << 20)
        #expect(cluster.members.isDisjoint(with: cluster.crowded) && !cluster.wasFull)
        #expect(cluster.operations == Array(repeating: "rebalance replaceReplica done", count: 3))
        #expect(cluster.simulation.store.durable.operations[0].reason.contains("grows by"))
        // The counts of replicas are now as uneven as can be.
        do throws(DatabaseError) {
            let plan = try cluster.simulation.controller?.records.rebalancePlanner.planRebalance(
                now: cluster.simulation.now)
            Issue.record("expected a refusal, got \(String(describing: plan))")
        } catch {
            #expect(error.message.hasPrefix("nothing to rebalance"), "\(error.message)")
        }
    }

    @Test func aNewControllerFinishesTheWork() {
        let cluster = cluster()
        while cluster.operations.isEmpty, !cluster.wasFull {
            cluster.run(seconds: 1, growth: 32 << 20)
        }
        cluster.simulation.crashController()
        cluster.run(seconds: 70, growth: 32 << 20)
        #expect(cluster.members.isDisjoint(with: cluster.crowded) && !cluster.wasFull)
    }

    @Test(arguments: ["off", "propose"]) func theModeOfRebalanceApplies(mode: String) {
        let cluster = cluster()
        cluster.simulation.operate(1, .configure(name: "rebalance", value: mode))
        cluster.run(seconds: 50, growth: 32 << 20)
        #expect(cluster.operations == (mode == "off" ? [] : ["rebalance replaceReplica proposed"]))
        cluster.run(seconds: 20, growth: 0)
        #expect(cluster.operations == (mode == "off" ? [] : ["rebalance replaceReplica cancelled"]))
    }

    @Test func aSpareTakesOverOnlyWithinItsZone() {
        let cluster = cluster(nodes: 3, spares: 1, zones: ["a", "b", "c", "b"])
        cluster.run(seconds: 60, growth: 32 << 20)
        #expect(cluster.members == [0, 2, 3], "\(cluster.operations)")
    }

    @Test func repairComesFirst() {
        let cluster = cluster()
        cluster.run(seconds: 10, growth: 32 << 20)
        cluster.simulation.crash(node: cluster.crowded.sorted()[0])
        cluster.run(seconds: 60, growth: 32 << 20)
        #expect(
            cluster.operations
                == ["repair", "rebalance", "rebalance"].map { "\($0) replaceReplica done" })
    }

    @Test func aGroupThatFitsNowhereGivesHalfAway() {
        let cluster = undivided(
            FillingCluster(nodes: 6, room: 3 << 30, records: 300 << 30, elsewhere: 400 << 30))
        cluster.run(seconds: 60, growth: 32 << 20)
        #expect(
            cluster.operations == ["rebalance split done"], "\(cluster.simulation.log.suffix(5))")
        #expect(cluster.simulation.store.durable.shards.map(\.group.rawValue) == [1, 2])
    }

    @Test func newTablesAvoidCrowdedDisks() {
        let cluster = cluster()
        cluster.run(seconds: 10, growth: 0)
        cluster.simulation.request(2, ControllerSimulationTests.create("u", splits: ["f", "m"]))
        cluster.run(seconds: 2, growth: 0)
        #expect(cluster.simulation.store.durable.shards.map(\.group.rawValue) == [1, 2, 2, 2])
    }
}
