// Moves without copying, against simulated nodes whose groups keep their shards as real ones do.

import FleetCore
import KVBase
import NodeCore
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct HandoverOperationTests {
    private typealias Base = ShardOperationTests

    private static let move = OperationRequest.move(ShardID(1), to: .group(GroupID(2)))

    private func cluster(
        seed: UInt64 = 1, nodes: Int = 3, spares: Int = 0, disks: [String] = ["/a"],
        allowsHandovers: Bool = true
    ) throws -> ClusterSimulation {
        var options = Base.options(nodes: nodes, spares: spares)
        options.disks = disks
        options.settings.allowsHandovers = allowsHandovers
        options.settings.releaseAfter = .seconds(60)
        let simulation = Base.cluster(seed: seed, options)
        try #require(simulation.controller?.formatVersion == .highest)
        return simulation
    }

    private func methods(_ simulation: ClusterSimulation) -> [MoveMethod.Kind?] {
        simulation.store.durable.operations.map { $0.work?.method?.kind }
    }

    @Test func aSplitItsReversalAndAMergeLeaveNoFormerCopy() throws {
        let simulation = try cluster()
        let split = SplitRequest(table: "t", at: Bytes("f".utf8), to: .group(GroupID(2)))
        let requests: [OperationRequest] = [
            .split(split), .reverse(OperationID(1)), .merge(ShardID(3)),
        ]
        for (number, request) in requests.enumerated() {
            simulation.operate(UInt64(number + 1), request)
            simulation.run(for: .seconds(1))
        }
        #expect(Base.steps(simulation) == [.done, .done, .done], "\(simulation.log.suffix(40))")
        #expect(methods(simulation) == [.handover, .handover, .handover])
        #expect(Base.shards(simulation).map(\.group) == [GroupID(1), GroupID(1)])
        ControllerSimulationTests.expectConverged(simulation, "handovers")
    }

    private func replicas(on index: Int, _ simulation: ClusterSimulation) throws -> [ReplicaID] {
        try [GroupID(1), GroupID(2)].map { group in
            try #require(
                simulation.controller?.records.groups[group]?.record.placements
                    .first { $0.node == simulation.nodes[index].id }?.replica)
        }
    }

    @Test(arguments: [false, true])
    func aHandoverKeepsACopyFromVotingBesideItsSource(failsOver: Bool) throws {
        let simulation = try cluster()
        let (copies, others) = (try replicas(on: 1, simulation), try replicas(on: 2, simulation))
        let table = try #require(Base.shards(simulation).first?.table)
        let (earlier, unrelated) = (TableID(70), TableID(71))
        simulation.controller?.records.record(.unconfirmed(copies[0], .all), in: GroupID(1))
        simulation.controller?.records.record(
            .unconfirmed(copies[1], .only([earlier])), in: GroupID(2))
        simulation.controller?.records.record(
            .unconfirmed(others[0], .only([unrelated])), in: GroupID(1))
        simulation.operate(1, Self.move)
        simulation.run(for: .seconds(2)) { Base.steps(simulation) == [.done] }
        try #require(methods(simulation) == [.handover])
        if failsOver { simulation.crashController() }
        simulation.run(for: .seconds(4))
        func unconfirmed(_ replica: ReplicaID) -> [TableID] {
            [table, earlier, unrelated].filter {
                simulation.controller?.records.verdicts.isUnconfirmed(replica, for: $0) == true
            }
        }
        #expect(unconfirmed(copies[1]) == [table, earlier] && unconfirmed(others[1]) == [])

        simulation.operate(2, .configure(name: "verify.period", value: "20s"))
        simulation.run(for: .seconds(30))
        #expect(simulation.store.durable.copies.isEmpty)
    }

    /// The new owner could be led from the disk with the wrong records.
    @Test func aGroupWithAnOutvotedReplicaHandsNothingOver() throws {
        let simulation = try cluster()
        var records = try #require(simulation.controller?.records)
        #expect(HandoverPolicy(records, from: GroupID(1)).objection(to: GroupID(2)) == nil)
        let wrong = try replicas(on: 1, simulation)[0]
        records.record(.decided(ShardID(1), outvoted: [wrong]), in: GroupID(1))
        let objection = HandoverPolicy(records, from: GroupID(1)).objection(to: GroupID(2))
        #expect(objection?.contains("RK042") == true)
    }

    @Test func aReplicaThatIsOutvotedDuringAHandoverPassesThatOn() throws {
        let simulation = try cluster()
        let wrong = try replicas(on: 1, simulation)
        simulation.lockedShard = ShardID(1)
        simulation.operate(1, Self.move)
        simulation.run(for: .seconds(1))
        try #require(Base.steps(simulation) == [.switching])
        simulation.controller?.records.record(
            .decided(ShardID(1), outvoted: [wrong[0]]), in: GroupID(1))
        simulation.lockedShard = nil
        simulation.run(for: .seconds(2)) { Base.steps(simulation).first == .done }
        try #require(methods(simulation).first == .handover)
        #expect(simulation.controller?.records.verdicts.isOutvoted(wrong[1]) == true)
    }

    @Test func aLargeCommitDelaysAHandoverButCausesNoCopy() throws {
        let simulation = try cluster()
        simulation.lockedShard = ShardID(1)
        simulation.operate(1, Self.move)
        simulation.run(for: .seconds(20))
        #expect(Base.steps(simulation) == [.switching])
        simulation.lockedShard = nil
        simulation.run(for: .seconds(1))
        #expect(Base.steps(simulation) == [.done] && methods(simulation) == [.handover])
    }

    @Test func aGroupHandsOverOneShardAtATime() throws {
        let simulation = try cluster()
        simulation.operate(1, .split(SplitRequest(table: "t", at: Bytes("f".utf8), to: nil)))
        simulation.run(for: .seconds(1))
        simulation.latePerMille = 1_000
        let own = Base.shards(simulation).filter { $0.group == GroupID(1) }
        try #require(own.count == 2)
        for (number, shard) in own.enumerated() {
            simulation.operate(UInt64(number + 2), .move(shard.id, to: .group(GroupID(2))))
        }
        var mostPending = 0
        simulation.run(for: .seconds(20)) {
            let steps = Base.steps(simulation)
            let pending = steps.count { $0 == .switching } + simulation.store.durable.former.count
            mostPending = max(mostPending, pending)
            return steps == [.done, .done, .done]
        }
        #expect(mostPending == 1 && methods(simulation).suffix(2) == [.handover, .handover])
        #expect(Base.shards(simulation).allSatisfy { $0.group == GroupID(2) })
    }

    @Test func aCopyCanBeRequested() throws {
        let simulation = try cluster()
        simulation.operate(1, .move(ShardID(1), to: .any, forcesCopy: true))
        simulation.run(for: .seconds(2))
        #expect(Base.steps(simulation) == [.done] && methods(simulation) == [.copy])
        #expect(simulation.store.durable.former.map(\.departure) == [.copied])
    }

    @Test func theSettingMakesAllMovesCopy() throws {
        let simulation = try cluster(allowsHandovers: false)
        simulation.operate(1, Self.move)
        simulation.run(for: .seconds(2))
        #expect(Base.steps(simulation) == [.done] && methods(simulation) == [nil])
        #expect(simulation.store.durable.former.map(\.departure) == [.copied])
    }

    @Test(arguments: [3, 6])
    func aNewGroupSharesTheDisksUnlessOtherNodesAreFree(nodes: Int) throws {
        let simulation = try cluster(nodes: nodes)
        let controller = try #require(simulation.controller)
        let target: MoveTarget = nodes == 3 ? .new : .any
        let plan = try controller.records.shardPlanner.plan(
            moveOf: ShardID(1), to: target, now: simulation.now)
        #expect(plan.method?.kind == (nodes == 3 ? .handover : .copy))
        #expect(plan.formsOn.first?.node != simulation.leader(of: GroupID(1)))
    }

    @Test func aSplitFormsAGroupOnTheSameDisksInsteadOfCopyingToOthers() throws {
        let simulation = try cluster(disks: ["/a", "/b"])
        let controller = try #require(simulation.controller)
        let named = try controller.records.shardPlanner.plan(
            moveOf: ShardID(1), to: .group(GroupID(2)), now: simulation.now)
        try #require(named.method?.kind == .copy)
        simulation.operate(1, .split(SplitRequest(table: "t", at: Bytes("f".utf8))))
        simulation.run(for: .seconds(3))
        #expect(Base.steps(simulation) == [.done] && methods(simulation) == [.handover])
        #expect(Base.shards(simulation).last?.group == GroupID(3))
        #expect(simulation.leader(of: GroupID(3)) != simulation.leader(of: GroupID(1)))
    }

    @Test func aFullDiskHoldsBackOnlyACopy() throws {
        let simulation = try cluster()
        simulation.faults[0].freeBytes = 200 << 20
        simulation.run(for: .seconds(2))
        let controller = try #require(simulation.controller)
        func plan(forcesCopy: Bool) -> ShardPlan? {
            try? controller.records.shardPlanner.plan(
                moveOf: ShardID(1), to: .group(GroupID(2)), forcesCopy: forcesCopy,
                now: simulation.now)
        }
        #expect(plan(forcesCopy: true) == nil)
        #expect(plan(forcesCopy: false)?.work.isHandover == true)
    }

    @Test(arguments: [1, 2])
    func theMoveCopiesIfAMajorityRefuses(refusals: Int) throws {
        let simulation = try cluster()
        for index in 0..<refusals { simulation.faults[index].refusesHandovers = true }
        simulation.operate(1, Self.move)
        simulation.run(for: .seconds(3))
        #expect(Base.steps(simulation) == [.done], "\(simulation.log.suffix(40))")
        #expect(methods(simulation) == [refusals == 1 ? .handover : .fallbackCopy])
        #expect(Base.shards(simulation).map(\.group) == [GroupID(2), GroupID(2)])
        #expect(simulation.violations == [])
    }

    /// Nodes 4 and 5 hold only a group that the handover does not concern.
    @Test(arguments: [RuleName.rebalance, .coldShards, .hotShard])
    func anOptionalMoveDoesNotFallBackToACopyWhileRepairPauses(rule: RuleName) throws {
        let simulation = try cluster(spares: 2)
        simulation.operate(1, .configure(name: "rebalance", value: "off"))
        for number: UInt64 in 4...5 {
            simulation.operate(number, .setSpare(node: "node-\(number)", false))
        }
        simulation.run(for: .seconds(1))
        simulation.request(
            9,
            .create(
                name: "wide", partitioning: .range, engine: .lsm, replicas: 5, splitPoints: [],
                ifMissing: false))
        simulation.run(for: .seconds(3))
        for index in 3...4 { simulation.crash(node: index) }
        simulation.run(for: .seconds(15))
        try #require(simulation.controller?.rules.repair.pauseReason != nil)
        for index in 0..<2 { simulation.faults[index].refusesHandovers = true }
        let controller = try #require(simulation.controller)
        let plan = try controller.records.shardPlanner.plan(
            moveOf: ShardID(1), to: .group(GroupID(2)), now: simulation.now)
        var effects = ControllerEffects()
        simulation.controller?.execute(
            Proposal(action: .shards(plan), origin: rule, mode: .auto), into: &effects)
        simulation.take(effects)
        simulation.run(for: .seconds(5))
        #expect(methods(simulation) == [.fallbackCopy])
        #expect(Base.steps(simulation) == [rule == .hotShard ? .done : .failed])
        #expect(simulation.violations == [])
    }

    @Test func aReplacementWaitsForAHandoverThatHasBegun() throws {
        let simulation = try cluster(spares: 1)
        simulation.latePerMille = 1_000
        simulation.operate(1, Self.move)
        simulation.run(for: .seconds(2)) { Base.steps(simulation) == [.switching] }
        simulation.operate(2, .replace(node: "node-1", group: GroupID(2), with: nil))
        simulation.run(for: .seconds(10)) { Base.steps(simulation).first == .done }
        #expect(Base.steps(simulation) == [.done, .creating], "\(simulation.log.suffix(40))")
        simulation.run(for: .seconds(20))
        #expect(Base.steps(simulation) == [.done, .done])
    }

    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func lateCommandsAFailoverAndACancellationLeaveOneOwner(seed: UInt64) throws {
        let simulation = try cluster(seed: seed)
        (simulation.latePerMille, simulation.repeatedPerMille) = (500, 500)
        simulation.operate(1, Self.move)
        simulation.run(for: .milliseconds(seed * 20))
        if seed % 2 == 0 { simulation.operate(2, .cancel(OperationID(1))) }
        simulation.run(for: .milliseconds(seed))
        if seed % 3 != 0 { simulation.crashController() }
        simulation.run(for: .seconds(10))
        (simulation.latePerMille, simulation.repeatedPerMille) = (0, 0)
        simulation.operate(3, .configure(name: "release.after", value: "0s"))
        simulation.run(for: .seconds(10))
        #expect(simulation.store.durable.operations.allSatisfy { $0.isFinished })
        ControllerSimulationTests.expectConverged(simulation, "seed \(seed)")
    }
}
