// Moves without copying, in which the two groups' replicas on one disk get out of step.

import AdminAPI
import KVBase
import NodeCore
import RESP
import ShardCore
import SimulatedHosts
import StorageAPI
import Testing

@testable import ClusterSimulator
@testable import ControllerCore
@testable import NodeRuntime

/// The simulator's invariants compare every replica's records after each command.
@Suite final class HandoverTests {
    private static let recordCount = 50

    private let cluster: SimulatedCluster
    private let shard: Shard
    private let source: GroupID
    private let target: GroupID
    /// It leads neither group at first.
    private let follower: SimulatedNode

    init() throws {
        var configuration = ClusterConfiguration(
            spares: 1, controllerSettings: ["groups.initial": "2"])
        configuration.hasHandovers = true
        configuration.controllerOptions.shortDelays = true
        let cluster = try SimulatedCluster.start(configuration)
        self.cluster = cluster
        try cluster.admin(API.CreateTable(name: "t", partitioning: "RANGE"))
        for number in 0..<Self.recordCount { try cluster.redis("HSET", "t", "k\(number)", "old") }
        let core = try #require(cluster.core)
        let shard = try #require(core.shards.elements.first { core.tables[$0.table]?.name == "t" })
        let target = try #require(core.groups.elements.first { $0.record.id != shard.group }).record
            .id
        self.shard = shard
        self.target = target
        source = shard.group
        follower = try #require(
            cluster.nodes.first { node in
                node.replicas.count == 2 && !node.replicas.contains(where: \.isLeader)
            })
        try cluster.run(for: .seconds(1))
    }

    deinit { cluster.shutDown() }

    private func replica(_ group: GroupID, on node: SimulatedNode) throws -> GroupReplica {
        try #require(node.server?.replicas[group])
    }

    private func run(_ operation: OperationView?) throws {
        let id = OperationID(try #require(operation).id)
        #expect(try cluster.waitForOperation(id).step == .done)
    }

    private func move(to group: GroupID, copy: Bool? = nil) throws {
        let request = API.Move(shard: shard.id.rawValue, to: group.description, copy: copy)
        try run(cluster.admin(request).operation)
    }

    private func count(in engine: any StorageEngine, _ store: StoreID, on node: SimulatedNode)
        -> Int
    {
        var count = 0
        node.process.inspect {
            try? engine.scan(StorageLayout.range(store, shard.table, .all)) { _, _ in
                count += 1
                return true
            }
        }
        return count
    }

    private func records(of group: GroupID, on node: SimulatedNode) -> Int? {
        node.server?.replicas[group].map { count(in: $0.store.engine, $0.store.id, on: node) }
    }

    /// Of all stores, below the map.
    private func physicalRecords(on node: SimulatedNode) throws -> Int {
        let engine = try #require(node.server).disks[0].engine(.lsm).base
        return (1...20).reduce(0) { $0 + count(in: engine, StoreID($1), on: node) }
    }

    private func expectAllRecords(in group: GroupID, value: String = "old") throws {
        try cluster.wait("all replicas of the owner to have the records, and no others") {
            cluster.nodes.allSatisfy { node in
                node.replicas.allSatisfy {
                    records(of: $0.group, on: node) == ($0.group == group ? Self.recordCount : 0)
                        && ($0.state.shards[shard.id] != nil) == ($0.group == group)
                }
            }
        }
        try cluster.waitUntilSettled()
        #expect(try cluster.redis("HGET", "t", "k7").text == value)
    }

    private func starve(_ group: GroupID) throws {
        cluster.replicaInvariants.starved = try replica(group, on: follower).id
    }

    @Test func aMoveAndItsReturnCopyNothing() throws {
        try move(to: target)
        try expectAllRecords(in: target)
        #expect(try replica(target, on: follower).store.engine.map.spans.count == 2)
        try cluster.redis("HSET", "t", "k7", "new")
        try move(to: source)
        try expectAllRecords(in: source, value: "new")
        #expect(try replica(source, on: follower).store.engine.map.isEmpty)
        #expect(cluster.recorder.coverage["handover.takes"] == 6)
    }

    @Test func aCopyReturnsToTheRangeThatWasHandedOver() throws {
        try move(to: target)
        try move(to: source, copy: true)
        try expectAllRecords(in: source)
        #expect(cluster.recorder.coverage["handover.takes"] == 3)
        try cluster.wait("the former copy's deletion") {
            (try? physicalRecords(on: follower)) == Self.recordCount
        }
    }

    @Test func theTargetWaitsForASourceThatLags() throws {
        try starve(source)
        try move(to: target)
        try cluster.run(for: .seconds(1))
        #expect(try replica(target, on: follower).store.state.shards[shard.id] == nil)
        cluster.replicaInvariants.starved = .none
        try expectAllRecords(in: target)
        #expect(cluster.recorder.coverage["handover.takes"] == 3)
    }

    @Test func theSourceKeepsItsRecordsForATargetThatLags() throws {
        try starve(target)
        try move(to: target)
        try cluster.run(for: .seconds(2))
        #expect(cluster.replicaInvariants.state(of: source)?.shards[shard.id] == nil)
        #expect(records(of: source, on: follower) == Self.recordCount)
        cluster.replicaInvariants.starved = .none
        try expectAllRecords(in: target)
        #expect(cluster.recorder.coverage["handover.takes"] == 3)
    }

    @Test func aTargetWhoseNeighbourStoppedGetsASnapshot() throws {
        try starve(source)
        try move(to: target)
        let stranded = try replica(target, on: follower).id
        follower.damage(source)
        cluster.replicaInvariants.starved = .none
        try expectAllRecords(in: target)
        #expect(cluster.recorder.coverage["handover.stranded"] == 1)
        #expect(try replica(target, on: follower).id == stranded)
    }

    /// Each node that has made no checkpoint since the fence replays all three commands, and takes the records again.
    @Test func aCrashOfAllNodesReplaysTheHandoverInOrder() throws {
        try move(to: target)
        try cluster.redis("HSET", "t", "k7", "new")
        try expectAllRecords(in: target, value: "new")
        for node in cluster.nodes { node.crash() }
        for node in cluster.nodes { node.start() }
        try cluster.run(for: .seconds(1))
        try expectAllRecords(in: target, value: "new")
        #expect((4...6).contains(cluster.recorder.coverage["handover.takes"]))
        #expect(cluster.recorder.coverage["handover.stranded"] == 0)
    }

    /// The survivor lacks either the fence or the takeover, so one of its two replicas waits for the other.
    @Test(arguments: [true, false])
    func aRecoveryFromALaggingNodeKeepsTheRecords(sourceLags: Bool) throws {
        try starve(sourceLags ? source : target)
        try move(to: target)
        try cluster.run(for: .seconds(2))
        let lost = cluster.nodes.filter { $0 !== follower && !$0.replicas.isEmpty }
        for node in lost { node.crash() }
        cluster.replicaInvariants.starved = .none
        cluster.replicaInvariants.isPastLost = true
        for group in [target, source] {
            for _ in 0..<60 where !isRecovering(group) {
                try cluster.run(for: .seconds(1))
                _ = try? cluster.admin(API.RecoverGroup(group: group.rawValue))
            }
            try #require(isRecovering(group))
        }
        try cluster.run(for: .seconds(90))
        #expect(cluster.core?.operations.quorumRecovery == nil)
        #expect(try cluster.redis("HGET", "t", "k7").text == "old")
        let owner = try #require(cluster.core?.shards.elements.first { $0.table == shard.table })
            .group
        #expect(records(of: owner, on: follower) == Self.recordCount)
    }

    private func isRecovering(_ group: GroupID) -> Bool {
        cluster.core?.operations.elements.contains {
            $0.record.kind == .revive && $0.record.group == group
        } == true
    }

    @Test(arguments: [true, false])
    func deletingEitherReplicaFreesOnlyItsOwnRecords(ofOwner: Bool) throws {
        try move(to: target)
        try expectAllRecords(in: target)
        let removed = ofOwner ? target : source
        try run(cluster.admin(API.Replace(node: follower.name, group: removed.rawValue)).operation)
        try cluster.wait("the replica's removal") { follower.server?.replicas[removed] == nil }
        try cluster.run(for: .seconds(5))
        try expectAllRecords(in: target)
        #expect(try physicalRecords(on: follower) == (ofOwner ? 0 : Self.recordCount))
    }
}
