// How a new replica is compared with its group, and what happens to replicas that differ.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

/// Replica 13 on n3 is replaced by replica 14 on n4, which has caught up. Their group has only shard 1.
private struct Comparison {
    var cluster = FakeClusterState()
    var record = OperationRecord(
        id: OperationID(7), kind: .replaceReplica, step: .catchingUp, group: GroupID(1),
        old: FakeClusterState.placement(on: 3), new: FakeClusterState.placement(on: 4))
    var machine: ReplicaReplacement
    var now = FakeClusterState.start
    private var index: UInt64 = 1_000

    init() throws {
        machine = try #require(ReplicaReplacement(at: .catchingUp))
        cluster.shards.remove(ShardID(2))
        cluster.groups.observe(newcomer: FakeClusterState.report(of: record.new.replica))
        cluster.report(members: [(14, .learner, match: 1_000)])
    }

    /// Returns the next stored step, if any.
    mutating func advance() -> OperationRecord.Step? {
        let actions = machine.advance(
            OperationSnapshot(starting: record), in: cluster, now: now)
        for case .verdict(let verdict, _) in actions { add(verdict, next: 8) }
        return actions.storedChange?.record.step
    }

    mutating func add(_ verdict: ReplicaVerdicts.Verdict, next: UInt32) {
        cluster.verdicts.add(verdict, in: GroupID(1), next: OperationID(next), now: .origin)
    }

    /// Replicas 11 to 14 report these digests, or none for 0, once they have been asked.
    mutating func report(_ digests: [UInt64]) -> OperationRecord.Step? {
        #expect(advance() == nil)
        index += 1
        for (replica, value) in zip(UInt32(11)..., digests) where value != 0 {
            _ = cluster.shards.observe(
                ShardDigest(
                    group: GroupID(1), replica: ReplicaID(replica), shard: ShardID(1),
                    epoch: Epoch(3), index: LogIndex(index), digest: value, records: 5))
        }
        return advance()
    }

    var outvoted: [UInt32] { cluster.verdicts.outvoted.elements.map(\.replica.rawValue) }

    /// Those of tables 1 and 2 for which the new replica is no witness.
    var unconfirmedTables: [UInt32] {
        [1, 2].filter { cluster.verdicts.isUnconfirmed(record.new.replica, for: TableID($0)) }
    }
}

@Suite struct CopyComparisonTests {
    @Test(
        arguments: [
            ([7, 7, 7, 7], .swapping, []), ([7, 7, 0, 7], .swapping, []), ([7, 0, 0, 7], nil, []),
            ([7, 7, 7, 0], nil, []), ([7, 7, 7, 8], .retracting, []),
            ([7, 8, 7, 8], .retracting, [12]), ([7, 8, 7, 7], .swapping, [12]),
            ([7, 8, 9, 8], nil, []),
        ] as [([UInt64], OperationRecord.Step?, [UInt32])])
    func theVotersDecide(digests: [UInt64], step: OperationRecord.Step?, outvoted: [UInt32]) throws
    {
        var run = try Comparison()
        let next = run.report(digests)
        #expect(next == step && run.outvoted == outvoted)
    }

    @Test func aVoterThatNeverSendsADigestDelaysButDoesNotBlock() throws {
        var run = try Comparison()
        run.cluster.stop(3)
        var steps = [run.report([7, 0, 0, 7])]
        for _ in 0..<3 {
            _ = run.machine.commandEnded(
                CommandOutcome(id: 1, controllerTerm: Term(1), error: nil),
                about: .shard(ShardID(1)),
                OperationSnapshot(starting: run.record), in: run.cluster, now: run.now)
            run.now = run.now + .seconds(20)
            steps.append(run.advance())
        }
        #expect(steps == [nil, nil, nil, .swapping])
        #expect(run.unconfirmedTables == [1, 2])
    }

    @Test func aMovingShardLeavesOnlyItsTableUnconfirmed() throws {
        var run = try Comparison()
        let work = ShardWork(
            table: TableID(1), shard: ShardID(1), moving: ShardID(1), source: GroupID(1),
            target: GroupID(2))
        let move = OperationRecord(
            id: OperationID(6), kind: .move, step: .copying, group: GroupID(1), work: work)
        run.cluster.operations = Operations([move], next: 8, now: run.now)
        let next = run.advance()
        #expect(next == .swapping && run.unconfirmedTables == [1])
    }

    @Test func aCopyVotesOnTheTablesThatWereCompared() throws {
        var run = try Comparison()
        run.add(.unconfirmed(ReplicaID(12), .only([TableID(2)])), next: 1)
        let next = run.report([7, 7, 8, 7])
        #expect(next == .swapping && run.outvoted == [13])
    }

    @Test(arguments: [.all, .only([TableID(1)])] as [UnconfirmedTables])
    func anUnconfirmedCopyDoesNotVoteBesideItsSource(tables: UnconfirmedTables) throws {
        var run = try Comparison()
        run.add(.unconfirmed(ReplicaID(12), tables), next: 1)
        let next = run.report([8, 8, 7, 8])
        #expect(next == nil && run.outvoted == [] && run.machine.comparison.isDisputed)
    }

    @Test func aDisputeEndsOnlyWithTheDigestOfItsLoser() throws {
        var run = try Comparison()
        run.add(.disputed(ShardID(1), among: [ReplicaID(11), ReplicaID(12)]), next: 8)
        let (early, late) = (run.report([7, 0, 7, 7]), run.report([7, 8, 7, 7]))
        #expect(early == nil && late == .swapping && run.outvoted == [12])
    }

    @Test func aComparisonResumesOnceAVerificationHasEndedItsDispute() throws {
        var run = try Comparison()
        let disputed = run.report([7, 8, 9, 8])
        run.add(.decided(ShardID(1), outvoted: []), next: 9)
        let next = run.report([7, 7, 7, 7])
        #expect(disputed == nil && next == .swapping)
    }

    @Test func aSingleVoterSufficesButConfirmsNothing() throws {
        var run = try Comparison()
        run.cluster.stop(2, 3)
        let next = run.report([7, 0, 0, 7])
        #expect(next == .swapping && run.unconfirmedTables == [1, 2])
    }

    @Test(arguments: [(7, true), (8, false)] as [(UInt32, Bool)])
    func onlyAnOperatorWhoKnewOfTheDisputeDecidesIt(knownFrom: UInt32, decides: Bool) throws {
        var run = try Comparison()
        run.cluster.stop(2)
        run.add(.disputed(ShardID(1), among: [ReplicaID(11), ReplicaID(13)]), next: knownFrom)
        let next = run.report([7, 0, 8, 7])
        #expect(next == (decides ? .swapping : nil) && run.outvoted == (decides ? [13] : []))
    }
}

@Suite(.simulation) struct ReplicaComparisonTests {
    /// A cluster with two spares, in which the replica of group 1 at this placement index differs.
    private func cluster(damaging index: Int) throws -> (ClusterSimulation, [Placement]) {
        let options = ShardOperationTests.options(spares: 2)
        let simulation = ShardOperationTests.cluster(seed: 3, options)
        let placements = Self.placements(simulation)
        try #require(placements.count == 3)
        simulation.corruptReplica = placements[index].replica
        return (simulation, placements)
    }

    private static func placements(_ simulation: ClusterSimulation) -> [Placement] {
        simulation.store.durable.groups.first { $0.group.id == GroupID(1) }?.group.placements ?? []
    }

    @Test func aRepairWaitsUntilTheDeadReplicaBreaksTheTie() throws {
        let (simulation, before) = try cluster(damaging: 1)
        let dead = try #require(simulation.nodes.firstIndex { $0.id == before[2].node })
        simulation.crash(node: dead)
        simulation.run(for: .seconds(60))
        #expect(Self.placements(simulation) == before)
        let diverged = try #require(simulation.controller?.records.divergedReplicas.first)
        #expect(diverged.disputedShard != nil && diverged.nodes.count == 2)

        simulation.start(node: dead)
        simulation.run(for: .seconds(30))
        let after = Self.placements(simulation)
        #expect(after.contains(before[0]) && !after.contains(before[1]))
        #expect(simulation.controller?.records.divergedReplicas.isEmpty == true)
        #expect(simulation.violations == [])
    }

    /// A move would copy one replica's records, and then delete those of the others.
    @Test(
        arguments: [
            .move(ShardID(1), to: .group(GroupID(2))), .merge(ShardID(1)),
            .split(SplitRequest(table: "t", at: Bytes("f".utf8), to: nil)),
        ] as [OperationRequest])
    func aDisputedShardStaysAsItIs(request: OperationRequest) throws {
        let simulation = ShardOperationTests.cluster(seed: 3)
        let (before, replicas) = (
            ShardOperationTests.shards(simulation), Self.placements(simulation).map(\.replica)
        )
        simulation.controller?.records.record(
            .disputed(ShardID(1), among: replicas), in: GroupID(1))
        simulation.operate(1, request)
        simulation.run(for: .seconds(3))
        #expect(ShardOperationTests.failure(simulation, 1).contains("RK042"))
        #expect(ShardOperationTests.shards(simulation) == before)

        simulation.controller?.records.record(.decided(ShardID(1), outvoted: []), in: GroupID(1))
        simulation.operate(2, request)
        simulation.run(for: .seconds(3))
        #expect(ShardOperationTests.steps(simulation) == [.done])
    }

    @Test(arguments: [true, false])
    func aMoveThatHasNotBegunWaitsWhileItsSourceIsInDoubt(isDisputed: Bool) throws {
        let simulation = ShardOperationTests.cluster(seed: 3)
        var cluster = try #require(simulation.controller?.records)
        let work = ShardWork(
            table: try #require(cluster.shards[ShardID(1)]).table, shard: ShardID(1),
            moving: ShardID(1),
            source: GroupID(1), target: GroupID(2))
        let move = OperationRecord(kind: .move, step: .forming, group: GroupID(1), work: work)
        #expect(MoveLimits(cluster: cluster).obstacle(to: move, work) == nil)

        let placements = Self.placements(simulation)
        let leaders = placements.filter { $0.node == simulation.leader(of: GroupID(1)) }
        cluster.record(
            isDisputed
                ? .disputed(ShardID(1), among: placements.map(\.replica))
                : .decided(ShardID(1), outvoted: leaders.map(\.replica)), in: GroupID(1))
        let obstacle = MoveLimits(cluster: cluster).obstacle(to: move, work) ?? ""
        #expect(obstacle.contains("RK042"))
    }

    @Test func aDisputeIsStoredUntilItIsDecided() throws {
        let simulation = ShardOperationTests.cluster(seed: 3)
        let replicas = Self.placements(simulation).map(\.replica)
        simulation.controller?.records.record(
            .disputed(ShardID(1), among: replicas), in: GroupID(1))
        let dispute = try #require(simulation.controller?.records.verdicts.disputes[ShardID(1)])
        simulation.run(for: .seconds(1))
        simulation.crashController()
        simulation.run(for: .seconds(4))
        let restored = simulation.controller?.records.verdicts.disputes[ShardID(1)]
        #expect(restored == dispute)

        simulation.controller?.records.record(.decided(ShardID(1), outvoted: []), in: GroupID(1))
        simulation.run(for: .seconds(1))
        #expect(simulation.store.durable.disputes.isEmpty)
    }

    /// The comparison of a copy outvotes replicas too, and leaves no verification behind.
    @Test func aReplicaStaysOutvotedThroughAFailoverUntilItIsReplaced() throws {
        let (simulation, before) = try cluster(damaging: 1)
        simulation.controller?.records.record(
            .decided(ShardID(1), outvoted: [before[1].replica]), in: GroupID(1))
        simulation.run(for: .milliseconds(500))
        try #require(simulation.store.durable.operations.isEmpty)
        simulation.crashController()
        simulation.run(for: .seconds(20))
        #expect(!Self.placements(simulation).contains(before[1]))
        #expect(simulation.store.durable.outvoted.isEmpty)
    }

    @Test func balancingLeavesAGroupWithADisputeAlone() throws {
        let simulation = ShardOperationTests.cluster(seed: 3)
        var cluster = try #require(simulation.controller?.records)
        let replicas = Self.placements(simulation).map(\.replica)
        cluster.record(.disputed(ShardID(1), among: replicas), in: GroupID(1))
        let blocked = cluster.groups.elements.filter { cluster.obstacle(in: $0) != nil }
        #expect(blocked.map(\.record.id) == [GroupID(1)])
    }

    @Test(arguments: [.all, .only([TableID(1), TableID(3)])] as [UnconfirmedTables])
    func aCopyStaysUnconfirmedThroughAFailoverUntilAVerification(tables: UnconfirmedTables) throws {
        let simulation = ShardOperationTests.cluster(
            seed: 3, ShardOperationTests.options(spares: 2))
        let copy = try #require(Self.placements(simulation).first?.replica)
        func unconfirmed() -> [TableID] {
            [1, 2, 3].map { TableID($0) }.filter {
                simulation.controller?.records.verdicts.isUnconfirmed(copy, for: $0) == true
            }
        }
        simulation.controller?.records.record(.unconfirmed(copy, tables), in: GroupID(1))
        simulation.run(for: .seconds(1))
        simulation.crashController()
        simulation.run(for: .seconds(4))
        #expect(unconfirmed().map(\.rawValue) == (tables == .all ? [1, 2, 3] : [1, 3]))

        simulation.operate(1, .configure(name: "verify.period", value: "20s"))
        simulation.run(for: .seconds(30))
        #expect(unconfirmed().isEmpty)
        #expect(simulation.store.durable.copies.isEmpty)
    }

    @Test(arguments: [false, true])
    func aPeriodicVerificationHasAnOutvotedReplicaReplacedAndKept(failsOver: Bool) throws {
        let (simulation, before) = try cluster(damaging: 0)
        simulation.operate(1, .configure(name: "verify.period", value: "20s"))
        simulation.run(for: .seconds(30)) { ShardOperationTests.steps(simulation) == [.failed] }
        try #require(simulation.store.durable.operations.first?.isPeriodicVerification == true)
        if failsOver { simulation.crashController() }
        simulation.run(for: .seconds(4))
        #expect(simulation.leader(of: GroupID(1)) != before[0].node)
        simulation.run(for: .seconds(10))
        #expect(!Self.placements(simulation).contains(before[0]))
        #expect(simulation.nodes.contains { $0.holds(before[0].replica) })
    }
}
