// Tables without a leader: who gets their shards, and how owners change.

import FleetCore
import KVBase
import QuorumCore
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct OwnerTests {
    private typealias Tests = ControllerSimulationTests

    private static func create(
        _ name: String = "q", replicas: UInt8? = nil,
        wish: QuorumTableOptions = QuorumTableOptions(),
        partitioning: Partitioning = .hash(virtualRanges: 8), acks: WriteAcks = .majority
    ) -> TableRequest {
        .create(
            name: name, partitioning: partitioning, engine: .lsm, replicas: replicas,
            splitPoints: [], ifMissing: false, acks: acks, quorum: wish)
    }

    /// With a table that has a leader and one that has none, unless `isEmpty`. `late`: the last node is not there yet.
    private static func cluster(
        seed: UInt64, nodes: Int = 4, spares: Int = 0, isEmpty: Bool = false, late: Bool = false,
        _ change: (inout ClusterSimulation.Options) -> Void = { _ in }
    ) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = nodes
        options.spares = spares
        change(&options)
        let simulation = ClusterSimulation(seed: seed, options)
        if late { simulation.crash(node: nodes - 1) }
        simulation.run(for: .seconds(12))
        guard !isEmpty else { return simulation }
        simulation.request(1, create())
        simulation.request(2, Tests.create("led"))
        simulation.run(for: .seconds(2))
        return simulation
    }

    private static func owners(_ simulation: ClusterSimulation, on index: Int) -> Int {
        let node = simulation.nodes[index].id
        return simulation.store.durable.groups.count { record in
            !record.group.isRaftGroup && record.group.placements.contains { $0.node == node }
        }
    }

    private static func outcomes(_ simulation: ClusterSimulation) -> [String] {
        simulation.store.durable.operations.map { "\($0.id) \($0.step): \($0.outcome)" }
    }

    // MARK: Tables

    @Test func everyNodeGetsItsPartOfATable() {
        let simulation = Self.cluster(seed: 1, nodes: 5)
        #expect(simulation.responses[RequestID(1)] == [nil])
        let state = simulation.store.durable
        let groups = state.groups.filter { !$0.group.isRaftGroup }
        #expect(groups.count == 5)
        #expect(
            simulation.nodes.indices.map { Self.owners(simulation, on: $0) } == [3, 3, 3, 3, 3])
        #expect(state.owners.count == 8)
        #expect(state.tables.first { $0.name == "q" }?.quorum == QuorumPolicy())
        let led = state.tables.first { $0.name == "led" }?.id
        #expect(
            state.shards.filter { $0.table == led }.allSatisfy { shard in
                !groups.contains { $0.group.id == shard.group }
            })
        Tests.expectConverged(simulation, "created")
    }

    @Test func termsAreRefusedThatDoNotHoldWhatTheyPromise() {
        let simulation = Self.cluster(seed: 2, nodes: 3, isEmpty: true)
        let refused: [(TableRequest, String)] = [
            (Self.create(wish: QuorumTableOptions(writes: 1)), "disjoint quorums"),
            (Self.create(wish: QuorumTableOptions(writes: 3, reads: 1)), "minority quorum"),
            (Self.create(wish: QuorumTableOptions(writes: 4)), "quorum too large"),
            (Self.create(partitioning: .range), "range partitioning"),
            (Self.create(acks: .all), "ACKS option"),
            (Self.create(replicas: 6), "too many replicas"),
            (Self.create(replicas: 5), "more replicas than nodes"),
        ]
        for (index, (request, _)) in refused.enumerated() {
            simulation.request(UInt64(10 + index), request)
        }
        simulation.request(
            30, Self.create("weak", wish: QuorumTableOptions(writes: 1, reads: 1, isWeak: true)))
        simulation.request(31, Self.create("two", replicas: 2))
        simulation.run(for: .seconds(2))
        for (index, (_, cause)) in refused.enumerated() {
            let response = simulation.responses[RequestID(UInt64(10 + index))]?.first ?? nil
            #expect(Golden.mismatch(response?.message, cause) == nil)
        }
        #expect(simulation.responses[RequestID(30)] == [nil])
        #expect(simulation.responses[RequestID(31)] == [nil])
        Tests.expectConverged(simulation, "refused")
    }

    @Test func noNumberIsGivenTwice() {
        let simulation = Self.cluster(seed: 4, nodes: 3, isEmpty: true)
        for request in 1...4 as ClosedRange<UInt64> {
            simulation.request(request, .number)
            simulation.run(for: .milliseconds(20))
            if request == 2 { simulation.crashController() }
            simulation.run(for: .seconds(2))
        }
        #expect(simulation.numbers.count == 4)
        let taken = simulation.numbers + simulation.store.durable.nodes.map(\.id)
        #expect(Set(taken).count == taken.count)
    }

    @Test func aDroppedTableLeavesNothing() {
        let simulation = Self.cluster(seed: 5)
        // Who is away deletes it later.
        simulation.crash(node: 0)
        simulation.request(3, .drop(name: "q"))
        simulation.run(for: .seconds(1))
        #expect(simulation.responses[RequestID(3)] == [nil])
        simulation.start(node: 0)
        simulation.run(for: .seconds(15))
        #expect(simulation.store.durable.owners == [])
        #expect(simulation.follower.owners.isEmpty)
        Tests.expectConverged(simulation, "dropped")
    }

    @Test func tablesComeAndGoOverACrashAtEveryStoredStep() {
        EveryMoment.crashController(
            storesMin: 8, in: { Self.cluster(seed: 6, isEmpty: true) },
            { simulation in
                simulation.request(1, Self.create())
                simulation.run(for: .seconds(2))
                simulation.request(2, .drop(name: "q"))
                simulation.request(3, Self.create("r"))
                simulation.run(for: .seconds(2))
            }, check: { simulation, _ in simulation.run(for: .seconds(12)) })
    }

    // MARK: Owners

    @Test func repairReplacesADeadOwner() {
        let simulation = Self.cluster(seed: 7)
        simulation.crash(node: 1)
        simulation.run(for: .seconds(60))
        #expect(Self.owners(simulation, on: 1) == 0, "\(Self.outcomes(simulation))")
        #expect(simulation.nodes.indices.reduce(0) { $0 + Self.owners(simulation, on: $1) } == 12)
        simulation.start(node: 1)
        simulation.run(for: .seconds(60))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test func aSpareTakesOver() {
        let simulation = Self.cluster(seed: 8, nodes: 3, spares: 1)
        #expect(Self.owners(simulation, on: 3) == 0)
        simulation.crash(node: 2)
        simulation.run(for: .seconds(60))
        #expect(Self.owners(simulation, on: 3) == 3, "\(Self.outcomes(simulation))")
        #expect(simulation.violations == [])
    }

    @Test func aDrainedNodeHoldsNothing() {
        let simulation = Self.cluster(seed: 9)
        simulation.operate(10, .drain(node: "node-2"))
        simulation.run(for: .seconds(60))
        #expect(simulation.controller?.nodes.named("node-2")?.groups == [])
        #expect(simulation.store.durable.operations.allSatisfy { $0.step == .done })
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test func aNodeThatIsAddedTakesItsPart() {
        let simulation = Self.cluster(seed: 10, nodes: 5, late: true)
        #expect(
            simulation.nodes.indices.map { Self.owners(simulation, on: $0) } == [3, 3, 3, 3, 0])
        simulation.start(node: 4)
        simulation.run(for: .seconds(400))
        // With the groups of the other table 18 replicas for 5 nodes.
        #expect(simulation.controller?.nodes.elements.allSatisfy { 3...4 ~= $0.replicas } == true)
        #expect(
            2...3 ~= Self.owners(simulation, on: 4), "\(Self.outcomes(simulation))")
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    /// By hand, where no rule does it.
    @Test func aRebalanceGivesANewNodeItsPart() throws {
        let simulation = Self.cluster(seed: 10, nodes: 5, late: true)
        simulation.operate(10, .configure(name: "rebalance", value: "off"))
        simulation.start(node: 4)
        simulation.run(for: .seconds(20))
        #expect(Self.owners(simulation, on: 4) == 0)
        simulation.operate(11, .rebalance)
        simulation.run(for: .seconds(200))
        let id = try #require(simulation.operationResponses[RequestID(11)]).get()
        let rebalance = simulation.store.durable.operations.first { $0.id == id }
        #expect(rebalance?.step == .done, "\(Self.outcomes(simulation))")
        #expect(simulation.controller?.nodes.elements.allSatisfy { 3...4 ~= $0.replicas } == true)
        #expect(2...3 ~= Self.owners(simulation, on: 4))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test func ownersChangeOverACrashAtEveryStoredStep() throws {
        let group = try #require(
            Self.cluster(seed: 11).store.durable.groups.first { !$0.group.isRaftGroup }?.group)
        EveryMoment.crashController(
            storesMin: 5, in: { Self.cluster(seed: 11) },
            { simulation in
                let old = simulation.nodes.first { $0.id == group.placements[0].node }
                simulation.operate(
                    10, .replace(node: old?.name ?? "", group: group.id, with: nil))
                simulation.run(for: .seconds(5))
            },
            checkModel: { simulation in
                #expect(simulation.store.durable.operations.map(\.step) == [.done])
            }, check: { simulation, _ in simulation.run(for: .seconds(12)) })
    }

    /// It can be taken back until reads ask the new owner.
    @Test func aReplacementCanBeCancelled() throws {
        let seen = EveryMoment.cancel(
            at: Array(stride(from: 0, through: 1_500, by: 30)), settling: .seconds(15),
            in: { time in
                let simulation = Self.cluster(seed: 12)
                let group = simulation.store.durable.groups.first { !$0.group.isRaftGroup }?.group
                let old = simulation.nodes.first { $0.id == group?.placements[0].node }
                simulation.operate(10, .replace(node: old?.name ?? "", group: group?.id, with: nil))
                simulation.run(for: .milliseconds(time))
                return simulation
            },
            check: { simulation, operation, comment in
                Tests.expectConverged(simulation, comment)
            })
        #expect(seen.from.isSuperset(of: [.creating, .catchingUp]))
        #expect(seen.ends == [.cancelled, .done])
    }

    /// The paused replacement has its new owner on the only node that repair can use.
    @Test(arguments: [0, 1]) func aPausedReplacementLeavesItsNodeToRepair(lost: Int) throws {
        let simulation = Self.cluster(seed: 12)
        let group = try #require(
            simulation.store.durable.groups.first { !$0.group.isRaftGroup }?.group)
        let hosts = try group.placements.map { placement in
            try #require(simulation.nodes.firstIndex { $0.id == placement.node })
        }
        simulation.operate(
            10, .replace(node: simulation.nodes[hosts[0]].name, group: group.id, with: nil))
        var record: OperationRecord? {
            simulation.controller?.operations.working(on: group.id)?.record
        }
        simulation.run(for: .seconds(5)) { record?.step == .catchingUp }
        simulation.operate(11, .pause(try #require(record?.id)))
        simulation.run(for: .milliseconds(500))
        try #require(record?.step == .catchingUp && record?.isPaused == true)
        simulation.crash(node: hosts[lost])
        simulation.run(for: .seconds(60))
        #expect(Self.owners(simulation, on: hosts[lost]) == 0, "\(Self.outcomes(simulation))")
        #expect(simulation.violations == [])
    }

    /// The node of the paused replacement is full, and the only other one stores hints. A sloppy table needs those.
    @Test(arguments: [false, true])
    func aPausedReplacementLetsAHintStoreMakeRoom(isSloppy: Bool) throws {
        let simulation = Self.cluster(seed: 12, nodes: 5, isEmpty: true)
        simulation.operate(9, .configure(name: "repair.lost.max", value: "100"))
        simulation.request(1, Self.create(wish: QuorumTableOptions(isSloppy: isSloppy)))
        simulation.run(for: .seconds(12))
        let group = try #require(simulation.store.durable.groups.first { !$0.others.isEmpty }).group
        func index(of node: NodeID) -> Int { simulation.nodes.firstIndex { $0.id == node }! }
        let hosts = group.placements.map { index(of: $0.node) }
        simulation.operate(
            10, .replace(node: simulation.nodes[hosts[0]].name, group: group.id, with: nil))
        var record: OperationRecord? {
            simulation.controller?.operations.working(on: group.id)?.record
        }
        simulation.run(for: .seconds(5)) { record?.step == .catchingUp }
        let paused = try #require(record)
        simulation.operate(11, .pause(paused.id))
        simulation.run(for: .milliseconds(500))
        try #require(record?.step == .catchingUp && record?.isPaused == true)
        simulation.faults[index(of: paused.new.node)].freeBytes = 0
        simulation.crash(node: hosts[1])
        simulation.run(for: .seconds(90))
        let owners = try #require(simulation.controller?.groups[group.id]).record.placements
        let isRepaired = !owners.contains { $0.node == simulation.nodes[hosts[1]].id }
        #expect(isRepaired == !isSloppy, "\(Self.outcomes(simulation))")
        #expect((record?.id == paused.id) == !isRepaired, "\(Self.outcomes(simulation))")
        #expect(simulation.violations == [])
    }

    @Test func anotherNodeIsTriedWhenTheNewOwnerDies() throws {
        let simulation = Self.cluster(seed: 13, nodes: 5, spares: 1)
        simulation.holdsFilling = true
        let group = try #require(
            simulation.store.durable.groups.first { !$0.group.isRaftGroup }?.group)
        let old = simulation.nodes.first { $0.id == group.placements[0].node }
        simulation.operate(10, .replace(node: old?.name ?? "", group: group.id, with: nil))
        simulation.run(for: .seconds(3))
        let operation = try #require(simulation.controller?.operations.last?.record)
        #expect(operation.step == .catchingUp)
        let index = simulation.nodes.firstIndex { $0.id == operation.new.node }
        simulation.crash(node: try #require(index))
        simulation.holdsFilling = false
        simulation.run(for: .seconds(40))
        let after = try #require(simulation.controller?.operations[operation.id]?.record)
        #expect(after.step == .done && after.new.node != operation.new.node, "\(after.outcome)")
        simulation.start(node: try #require(index))
        simulation.run(for: .seconds(40))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    /// In groups with a leader too.
    @Test(arguments: 0..<20 as Range<UInt64>, [false, true])
    func aNewReplicaIsLostAtEachMomentOfAReplacement(time: UInt64, isRaftGroup: Bool) throws {
        let simulation = Self.cluster(seed: 13 + time % 3, spares: 2)
        let groups = simulation.store.durable.groups.map(\.group)
        let group = try #require(groups.first { $0.isRaftGroup == isRaftGroup })
        let old = try #require(simulation.nodes.first { $0.id == group.placements[0].node })
        let spare = try #require(simulation.nodes.firstIndex { $0.isSpare })
        let copy = simulation.diskImage(node: spare)
        simulation.operate(
            10, .replace(node: old.name, group: group.id, with: simulation.nodes[spare].name))
        simulation.run(for: .milliseconds(3 * time * time))
        simulation.putBack(node: spare, from: copy)
        if time % 4 == 3 { simulation.crashController() }
        simulation.run(for: .seconds(60))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    /// The owners reach it and fill it; the controller would not hear if it lost that.
    @Test func readsDoNotTurnToANewOwnerThatIsNotHeard() throws {
        let simulation = Self.cluster(seed: 13, spares: 1)
        simulation.holdsFilling = true
        let group = try #require(
            simulation.store.durable.groups.first { !$0.group.isRaftGroup }?.group)
        let old = try #require(simulation.nodes.first { $0.id == group.placements[0].node })
        simulation.operate(10, .replace(node: old.name, group: group.id, with: nil))
        simulation.run(for: .seconds(3))
        let operation = try #require(simulation.controller?.operations.last?.record)
        simulation.holdsFilling = false
        for (isCutOff, step) in [(true, OperationRecord.Step.catchingUp), (false, .done)] {
            simulation.cutOff(isCutOff) { $0.id == operation.new.node }
            simulation.run(for: .seconds(2))
            #expect(simulation.controller?.operations[operation.id]?.record.step == step)
        }
    }

    @Test func anOwnerIsToldAgainWhatItsOlderDiskLacks() throws {
        let simulation = Self.cluster(seed: 13)
        let copy = simulation.diskImage(node: 0)
        simulation.request(3, Self.create("later"))
        simulation.run(for: .seconds(3))
        simulation.putBack(node: 0, from: copy)
        #expect(simulation.ownerDifferences != [])
        simulation.run(for: .seconds(10))
        #expect(simulation.ownerDifferences == [])
    }

    /// All its shards change together, so a new table goes elsewhere or waits.
    @Test func aTableIsMadeWhileAnOwnerIsReplaced() throws {
        let simulation = Self.cluster(seed: 14)
        simulation.holdsFilling = true
        for (index, record) in simulation.store.durable.groups.filter({ !$0.group.isRaftGroup })
            .enumerated()
        {
            let old = simulation.nodes.first { $0.id == record.group.placements[0].node }
            simulation.operate(
                UInt64(10 + index),
                .replace(node: old?.name ?? "", group: record.group.id, with: nil))
        }
        simulation.run(for: .seconds(3))
        simulation.request(5, Self.create("late"))
        simulation.run(for: .seconds(3))
        #expect(simulation.responses[RequestID(5)] == [nil])
        simulation.holdsFilling = false
        simulation.run(for: .seconds(40))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test func tooFewOwnersAreWaitedFor() throws {
        let simulation = Self.cluster(seed: 15, nodes: 5)
        let group = try #require(
            simulation.store.durable.groups.first { !$0.group.isRaftGroup }?.group)
        let lost = group.placements.prefix(2).compactMap { placement in
            simulation.nodes.firstIndex { $0.id == placement.node }
        }
        for index in lost { simulation.crash(node: index) }
        simulation.run(for: .seconds(60))
        let after = simulation.store.durable.groups.first { $0.group.id == group.id }
        #expect(after?.group.placements == group.placements)
        for index in lost { simulation.start(node: index) }
        simulation.run(for: .seconds(60))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    // MARK: Owners that are lost for good

    /// Two of three owners of a group are gone. `time`: so long after a replacement there has begun.
    private static func bereft(
        seed: UInt64, nodes: Int = 6, wish: QuorumTableOptions = QuorumTableOptions(),
        after time: UInt64? = nil
    ) throws -> (simulation: ClusterSimulation, group: GroupID, lost: [Int]) {
        let simulation = cluster(seed: seed, nodes: nodes, isEmpty: true)
        simulation.request(1, create(wish: wish))
        simulation.operate(90, .configure(name: "rebalance", value: "off"))
        simulation.operate(91, .configure(name: "repair.lost.max", value: "100"))
        simulation.run(for: .seconds(12))
        let group = try #require(
            simulation.store.durable.groups.first { !$0.group.isRaftGroup }?.group)
        let indexes = group.placements.compactMap { placement in
            simulation.nodes.firstIndex { $0.id == placement.node }
        }
        if let time {
            let old = simulation.nodes[indexes[Int(seed) % 3]].name
            simulation.operate(92, .replace(node: old, group: group.id, with: nil))
            simulation.run(for: .milliseconds(time))
        }
        for index in indexes.prefix(2) { simulation.crash(node: index) }
        simulation.run(for: .seconds(8))
        return (simulation, group.id, Array(indexes.prefix(2)))
    }

    private static func owners(
        _ simulation: ClusterSimulation, of group: GroupID
    ) -> [Placement] {
        simulation.store.durable.groups.first { $0.group.id == group }?.group.placements ?? []
    }

    @Test func aGroupGoesOnWithTheOwnersThatAreLeft() throws {
        let (simulation, group, lost) = try Self.bereft(seed: 21)
        let controller = try #require(simulation.controller)
        let plan = try controller.records.planOwnerLoss(of: group, from: nil, now: simulation.now)
        #expect(plan.left.count == 1 && plan.lost.count == 2 && plan.tables.map(\.name) == ["q"])
        // Repair may add the next owner within milliseconds.
        simulation.operate(8, .configure(name: "repair", value: "off"))
        simulation.operate(10, .revive(group, from: nil))
        simulation.run(for: .milliseconds(500))
        let id = try #require(simulation.operationResponses[RequestID(10)]).get()
        #expect(simulation.store.durable.operations.first { $0.id == id }?.step == .done)
        #expect(Self.owners(simulation, of: group) == plan.left)
        simulation.operate(9, .configure(name: "repair", value: "auto"))
        simulation.run(for: .seconds(60))
        #expect(Self.owners(simulation, of: group).count == 3, "\(Self.outcomes(simulation))")
        // What the lost ones have may be nowhere else: it stays until an operator lets go of it.
        for index in lost { simulation.start(node: index) }
        simulation.run(for: .seconds(10))
        let kept = simulation.controller?.stranded.filter { $0.replica.group == group }
        #expect(kept?.count == 2)
        simulation.operate(11, .release(group))
        simulation.run(for: .seconds(60))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test func nothingIsLostThatIsOnMoreDisksThanAreGone() throws {
        let (simulation, group, _) = try Self.bereft(seed: 22, wish: QuorumTableOptions(writes: 3))
        let controller = try #require(simulation.controller)
        let plan = try controller.records.planOwnerLoss(of: group, from: nil, now: simulation.now)
        #expect(plan.tables.isEmpty)
    }

    @Test func aLossIsRefusedWhereNoneIsNeeded() throws {
        let (simulation, group, lost) = try Self.bereft(seed: 23)
        simulation.operate(10, .revive(group, from: "node-1"))
        #expect(simulation.refusal(10).contains("omit --from"))
        simulation.start(node: lost[0])
        simulation.run(for: .seconds(2))
        simulation.operate(11, .revive(group, from: nil))
        #expect(Golden.mismatch(simulation.refusal(11), "nothing lost") == nil)
        for index in simulation.nodes.indices { simulation.crash(node: index) }
        simulation.run(for: .seconds(1))
        simulation.operate(12, .revive(group, from: nil))
        #expect(Golden.mismatch(simulation.refusal(12), "node may return") == nil)
        simulation.run(for: .seconds(8))
        simulation.operate(13, .revive(group, from: nil))
        #expect(Golden.mismatch(simulation.refusal(13), "no survivor") == nil)
    }

    /// Whoever is being filled then stays, and a replacement that cannot go back ends.
    @Test(arguments: 0..<24 as Range<UInt64>)
    func ownersAreLostAtEachMomentOfAReplacement(time: UInt64) throws {
        let (simulation, group, lost) = try Self.bereft(seed: 24 + time % 3, after: time * 60)
        simulation.operate(10, .revive(group, from: nil))
        simulation.run(for: .seconds(90))
        #expect(Self.owners(simulation, of: group).count == 3, "\(Self.outcomes(simulation))")
        for index in lost { simulation.start(node: index) }
        simulation.run(for: .seconds(10))
        simulation.operate(11, .release(group))
        simulation.run(for: .seconds(60))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test func goingOnWithoutOwnersOverACrashAtEveryStoredStep() throws {
        EveryMoment.crashController(
            storesMin: 4, in: { try! Self.bereft(seed: 27).simulation },
            { simulation in
                let group = simulation.store.durable.groups.first { !$0.group.isRaftGroup }?.group
                    .id
                simulation.operate(10, .revive(group ?? .none, from: nil))
                simulation.run(for: .seconds(20))
            },
            check: { simulation, _ in
                simulation.run(for: .seconds(30))
                for index in simulation.nodes.indices { simulation.start(node: index) }
                simulation.run(for: .seconds(10))
                for group in simulation.store.durable.groups {
                    simulation.operate(
                        UInt64(20 + group.group.id.rawValue), .release(group.group.id))
                }
                simulation.run(for: .seconds(60))
            })
    }

    // MARK: Substitutes

    private static func hintReplicas(_ simulation: ClusterSimulation) -> [Int] {
        simulation.store.durable.owners.map(\.placement.hintReplicas.count)
    }

    /// One node stays free for an owner.
    @Test(arguments: [(4, 0), (5, 1), (7, 2)])
    func nodesThatAreLeftOverSubstitute(nodes: Int, count: Int) {
        let simulation = Self.cluster(seed: 17, nodes: nodes)
        simulation.run(for: .seconds(10))
        #expect(Set(Self.hintReplicas(simulation)) == [count])
        Tests.expectConverged(simulation, "substitutes")
        simulation.request(3, Self.create("later"))
        simulation.run(for: .seconds(5))
        #expect(Set(Self.hintReplicas(simulation)) == [count])
        #expect(simulation.store.durable.owners.last?.placement.epoch == Epoch(1))
    }

    @Test func aSubstituteGoesWithItsNode() {
        let simulation = Self.cluster(seed: 18, nodes: 7)
        simulation.run(for: .seconds(10))
        simulation.crash(node: 0)
        simulation.run(for: .seconds(60))
        let gone = simulation.nodes[0].id
        let placements = simulation.store.durable.groups.filter { !$0.group.isRaftGroup }.flatMap(
            \.members)
        #expect(!placements.contains { $0.node == gone })
        simulation.start(node: 0)
        simulation.run(for: .seconds(60))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test(arguments: [false, true]) func aSubstituteThatItsNodeHasLostIsReplaced(isSloppy: Bool)
        throws
    {
        let (simulation, index) = try Self.substituted(isSloppy: isSloppy)
        let lost = try #require(simulation.store.durable.groups.flatMap(\.others).first).replica
        var copy = simulation.diskImage(node: index)
        copy.replicas.removeAll { $0.id == lost }
        copy.ranges[lost] = nil
        simulation.putBack(node: index, from: copy)
        simulation.run(for: .seconds(20))
        let isAwaited = simulation.store.durable.groups.contains { $0.hintReplicas.contains(lost) }
        #expect(isAwaited == isSloppy)
        if isSloppy { simulation.run(for: .seconds(300)) }
        #expect(Set(Self.hintReplicas(simulation)) == [1])
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation))")
    }

    @Test func aSubstituteThatStartsAgainStays() throws {
        let (simulation, index) = try Self.substituted(isSloppy: true)
        let before = simulation.store.durable.groups.flatMap(\.others)
        simulation.putBack(node: index, from: simulation.diskImage(node: index))
        simulation.run(for: .seconds(20))
        #expect(simulation.store.durable.groups.flatMap(\.others) == before)
    }

    /// What it keeps may be nowhere else.
    @Test func aSubstituteOfASloppyTableStaysUntilAnOperatorSaysSo() throws {
        let simulation = Self.cluster(seed: 19, nodes: 6, isEmpty: true)
        simulation.request(1, Self.create(wish: QuorumTableOptions(isSloppy: true)))
        simulation.run(for: .seconds(12))
        let group = try #require(
            simulation.store.durable.groups.first { !$0.group.isRaftGroup && !$0.others.isEmpty })
        let placement = group.others[0]
        let index = try #require(simulation.nodes.firstIndex { $0.id == placement.node })
        func isThere() -> Bool {
            simulation.store.durable.groups.contains { $0.others.contains(placement) }
        }
        simulation.crash(node: index)
        simulation.run(for: .seconds(90))
        #expect(isThere())
        simulation.operate(10, .drain(node: simulation.nodes[index].name))
        simulation.run(for: .seconds(120))
        #expect(isThere(), "it may have been restarted")
        simulation.run(for: .seconds(180))
        #expect(!isThere(), "\(String(describing: simulation.operationResponses[RequestID(10)]))")
    }

    @Test func anOwnerGoesBeforeASubstitute() {
        let simulation = Self.cluster(seed: 20, nodes: 5)
        simulation.operate(10, .configure(name: "repair.lost.max", value: "100"))
        simulation.run(for: .seconds(10))
        #expect(Set(Self.hintReplicas(simulation)) == [1])
        for index in [0, 1] {
            simulation.crash(node: index)
            simulation.run(for: .seconds(90))
        }
        // Three nodes are left for three owners.
        let owners = simulation.nodes.indices.map { Self.owners(simulation, on: $0) }
        #expect(owners == [0, 0, 5, 5, 5], "\(Self.outcomes(simulation))")
        #expect(simulation.violations == [])
    }

    /// Zone c has weight 0 when the table is created. Afterwards, hint stores get the first choice of its nodes.
    @Test(arguments: ["aabbc", "aaabbcc"], [false, true])
    func substitutesDoNotKeepOwnersInOneZone(zones: String, isSloppy: Bool) throws {
        let simulation = Self.cluster(seed: 26, nodes: zones.count, isEmpty: true) {
            $0.zones = zones.map(String.init)
        }
        simulation.operate(10, .configure(name: "rebalance", value: "off"))
        let absent = zip(simulation.nodes, zones).filter { $1 == "c" }.map(\.0.name)
        func setWeights(_ weight: UInt8, from request: UInt64) {
            for (index, name) in absent.enumerated() {
                simulation.operate(request + UInt64(index), .setWeight(node: name, weight: weight))
            }
            simulation.run(for: .seconds(2))
        }
        func groupsInTwoZones() throws -> Int {
            let controller = try #require(simulation.controller)
            return controller.groups.elements.count { group in
                let zones = group.record.placements.map { controller.nodes[$0.node]?.record.zone }
                return !group.record.isRaftGroup && Set(zones).count < 3
            }
        }
        setWeights(0, from: 20)
        simulation.request(
            1,
            Self.create(
                wish: QuorumTableOptions(isSloppy: isSloppy), partitioning: .hash(virtualRanges: 2))
        )
        simulation.run(for: .seconds(5))
        try #require(try groupsInTwoZones() > 0)
        simulation.operate(11, .configure(name: "repair", value: "off"))
        setWeights(NodeStatus.defaultWeight, from: 30)
        simulation.run(for: .seconds(30))
        simulation.operate(12, .configure(name: "repair", value: "auto"))
        simulation.run(for: .seconds(90))
        #expect(try groupsInTwoZones() == 0, "\(simulation.store.durable.decisions.map(\.text))")
        let settled = simulation.store.durable.groups.flatMap(\.others)
        #expect(!settled.isEmpty)
        simulation.run(for: .seconds(30))
        #expect(simulation.store.durable.groups.flatMap(\.others) == settled)
        #expect(simulation.violations == [])
    }

    /// The first drain uses up the node that stayed free. The second one is asked for beside it, or after it.
    @Test(arguments: [0, 120] as [UInt64], [false, true])
    func substitutesMakeRoomForDrains(pause: UInt64, isSloppy: Bool) {
        let simulation = Self.cluster(seed: 23, nodes: 5, isEmpty: true)
        simulation.request(1, Self.create(wish: QuorumTableOptions(isSloppy: isSloppy)))
        simulation.run(for: .seconds(10))
        #expect(Set(Self.hintReplicas(simulation)) == [1])
        for index in [0, 1] {
            let request = UInt64(10 + index)
            simulation.operate(request, .drain(node: simulation.nodes[index].name))
            if pause > 0 { simulation.run(for: .seconds(pause)) }
        }
        simulation.run(for: .seconds(240))
        let owners = simulation.nodes.indices.map { Self.owners(simulation, on: $0) }
        #expect(
            owners == [0, 0, 5, 5, 5],
            "\(simulation.operationResponses) \(Self.outcomes(simulation))"
        )
        #expect(simulation.violations == [])
    }

    /// The node that stayed free is wiped, and takes nothing under its new id: the old one will not come back.
    @Test func noSubstituteCountsOnANodeThatWasWiped() throws {
        let (simulation, _) = try Self.substituted(isSloppy: false)
        let group = try #require(simulation.store.durable.groups.first { !$0.group.isRaftGroup })
        let free = try #require(
            simulation.nodes.firstIndex { node in !group.members.contains { $0.node == node.id } })
        simulation.wipe(node: free)
        simulation.start(node: free)
        simulation.run(for: .seconds(2))
        simulation.operate(10, .setWeight(node: simulation.nodes[free].name, weight: 0))
        simulation.run(for: .seconds(40))
        let now = simulation.store.durable.groups.first { $0.group.id == group.group.id }
        #expect(now?.others == [])
        #expect(simulation.violations == [])
    }

    @Test(arguments: [false, true]) func aSubstituteLeavesANodeOfWeightZero(isSloppy: Bool) throws {
        let (simulation, index) = try Self.substituted(isSloppy: isSloppy)
        let node = simulation.nodes[index]
        simulation.operate(10, .setWeight(node: node.name, weight: 0))
        simulation.run(for: .seconds(10))
        #expect(simulation.controller?.records.hasHintReplica(node.id) == false)
    }

    /// It may have taken writes since it last said that it keeps none.
    @Test func aSloppySubstituteThatIsDeadIsNotTakenAtItsLastWord() throws {
        let (simulation, index) = try Self.substituted(isSloppy: true)
        let node = simulation.nodes[index]
        simulation.crash(node: index)
        simulation.run(for: .seconds(2))
        simulation.operate(10, .setWeight(node: node.name, weight: 0))
        simulation.run(for: .seconds(60))
        #expect(simulation.controller?.records.hasHintReplica(node.id) == true)
    }

    /// A table on five nodes, and the node of a substitute.
    private static func substituted(isSloppy: Bool) throws -> (ClusterSimulation, index: Int) {
        let simulation = cluster(seed: 25, nodes: 5, isEmpty: true)
        simulation.request(1, create(wish: QuorumTableOptions(isSloppy: isSloppy)))
        simulation.run(for: .seconds(10))
        let placement = try #require(simulation.store.durable.groups.flatMap(\.others).first)
        return (simulation, try #require(simulation.nodes.firstIndex { $0.id == placement.node }))
    }

    /// Each of them would find a place for every replica, on the nodes of the others.
    @Test(arguments: [false, true]) func noMoreNodesAreEmptiedThanCanBeSpared(drains: Bool) throws {
        let simulation = Self.cluster(seed: 24, nodes: 5, isEmpty: true)
        simulation.request(1, Self.create())
        simulation.run(for: .seconds(10))
        for index in 0..<3 {
            let name = simulation.nodes[index].name
            simulation.operate(
                UInt64(10 + index),
                drains ? .drain(node: name) : .replace(node: name, group: nil, with: nil))
        }
        simulation.run(for: .seconds(120))
        let response = try #require(simulation.operationResponses[RequestID(12)])
        let error = #expect(throws: DatabaseError.self) { try response.get() }
        #expect(Golden.mismatch(error?.message, "too few nodes, drain: \(drains)") == nil)
        let owners = simulation.nodes.indices.map { Self.owners(simulation, on: $0) }
        #expect(owners == [0, 0, 5, 5, 5], "\(Self.outcomes(simulation))")
    }

    /// Two of five nodes are lost for good, and the substitute's is the only one left for a third owner.
    @Test func aSubstituteOfASloppyTableThatKeepsNothingMakesRoomForAnOwner() throws {
        let (simulation, group, _) = try Self.bereft(
            seed: 21, nodes: 5, wish: QuorumTableOptions(isSloppy: true))
        #expect(simulation.store.durable.groups.first { $0.group.id == group }?.others.count == 1)
        simulation.operate(10, .revive(group, from: nil))
        simulation.run(for: .seconds(60))
        #expect(Self.owners(simulation, of: group).count == 3, "\(Self.outcomes(simulation))")
        #expect(simulation.violations == [])
    }

    @Test func noMaintenanceStopsATableThatWritesToAllOwners() throws {
        let simulation = Self.cluster(seed: 22, nodes: 3, isEmpty: true)
        simulation.request(1, Self.create(wish: QuorumTableOptions(writes: 3)))
        simulation.run(for: .seconds(5))
        simulation.operate(10, .maintenance(node: "node-1", for: .seconds(60)))
        simulation.run(for: .seconds(1))
        let response = try #require(simulation.operationResponses[RequestID(10)])
        let error = #expect(throws: DatabaseError.self) { try response.get() }
        #expect(Golden.mismatch(error?.message, "replace a live node") == nil)
    }

    @Test func whatConcernsLeadersIsRefused() throws {
        let simulation = Self.cluster(seed: 16)
        let state = simulation.store.durable
        let shard = try #require(state.owners.first?.shard)
        let group = try #require(state.groups.first { !$0.group.isRaftGroup }?.group)
        let node = simulation.nodes.first { $0.id == group.placements[0].node }?.name ?? ""
        simulation.operate(10, .move(shard, to: .any))
        simulation.operate(11, .merge(shard))
        simulation.operate(12, .transfer(group.id, node: node))
        for request in 10...12 as ClosedRange<UInt64> {
            guard case .failure(let error) = simulation.operationResponses[RequestID(request)]
            else {
                Issue.record("request \(request) was not refused")
                continue
            }
            #expect(error.message.contains("quorum table"), "\(error.message)")
        }
    }

    @Test(arguments: 1...20) func chaos(seed: UInt64) {
        let simulation = Self.cluster(seed: 100 + seed, nodes: 5, spares: 1) { options in
            options.lostPerMille = 20
        }
        var random = SeededRandom(seed: seed)
        for round in 0..<12 as Range<UInt64> {
            let index = Int(random.below(UInt64(simulation.nodes.count)))
            switch random.below(6) {
            case 0: simulation.crashController()
            case 1: simulation.request(100 + round, Self.create("t\(round)"))
            case 2: simulation.request(100 + round, .drop(name: "t\(round - min(round, 2))"))
            case 3: simulation.operate(100 + round, .drain(node: simulation.nodes[index].name))
            default: simulation.crash(node: index)
            }
            simulation.run(for: .milliseconds(random.below(9_000)))
            if random.chance(700, in: 1_000) {
                for index in simulation.nodes.indices { simulation.start(node: index) }
            }
        }
        simulation.lostPerMille = 0
        for index in simulation.nodes.indices { simulation.start(node: index) }
        simulation.run(for: .seconds(150))
        Tests.expectConverged(simulation, "\(Self.outcomes(simulation).suffix(5))")
    }
}
