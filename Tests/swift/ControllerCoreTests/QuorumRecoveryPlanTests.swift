// Groups that lost their majority for good.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct QuorumRecoveryPlanTests {
    /// Group 1 lost two of its three replicas, or three of five; with `isCutOff` only the controller did.
    private func cluster(
        seed: UInt64, replicas: Int = 3, isCutOff: Bool = false
    ) -> (ClusterSimulation, lost: [Int]) {
        var options = ClusterSimulation.Options()
        options.nodes = 9
        options.settings.replicasDefault = replicas
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: .seconds(4))
        simulation.operate(90, .configure(name: "rebalance", value: "off"))
        simulation.request(1, ControllerSimulationTests.create("t", splits: ["m"]))
        simulation.run(for: .seconds(2))
        let placements = simulation.store.durable.groups[0].group.placements
        let lost = placements.prefix(replicas / 2 + 1).compactMap { placement in
            simulation.nodes.firstIndex { $0.id == placement.node }
        }
        if isCutOff {
            let ids = lost.map { simulation.nodes[$0].id }
            simulation.cutOff(true) { ids.contains($0.id) }
        } else {
            for index in lost { simulation.crash(node: index) }
        }
        simulation.run(for: .seconds(6))
        return (simulation, lost)
    }

    private func group(_ simulation: ClusterSimulation) -> Group? {
        simulation.store.durable.groups.first?.group
    }

    @Test(arguments: [3, 5]) func aGroupGoesOnWithWhatIsLeft(replicas: Int) throws {
        let (simulation, lost) = cluster(seed: 1, replicas: replicas)
        #expect(simulation.leader(of: GroupID(1)) == nil)
        let plan = try #require(
            try simulation.controller?.records.planQuorumRecovery(
                of: GroupID(1), from: nil, now: simulation.now))
        #expect(plan.replicas.count { $0.isLeft } == replicas / 2)
        #expect(plan.lostEntries == 0)
        simulation.operate(1, .revive(GroupID(1), from: nil))
        simulation.run(for: .seconds(3))
        let id = try #require(simulation.operationResponses[RequestID(1)]).get()
        #expect(simulation.store.durable.operations.first { $0.id == id }?.step == .done)
        #expect(simulation.leader(of: GroupID(1)) != nil)
        // Repair does the rest, whether the lost ones come back or not.
        simulation.run(for: .seconds(60))
        #expect(group(simulation)?.placements.count == replicas)
        #expect(
            group(simulation)?.placements.contains { placement in
                lost.contains { simulation.nodes[$0].id == placement.node }
            } == false)
        // Nothing holds on to them any more.
        simulation.operate(2, .removeNode(simulation.nodes[lost[0]].name))
        simulation.run(for: .seconds(1))
        #expect(simulation.refusal(2) == "no error")
        simulation.start(node: lost[1])
        simulation.run(for: .seconds(10))
        #expect(simulation.nodes[lost[1]].replicas.isEmpty)
        #expect(simulation.violations == [])
        #expect(simulation.store.violations == [])
    }

    @Test func resumesAfterACrashAtEveryStoredStep() {
        func lost() -> ClusterSimulation { cluster(seed: 2).0 }
        EveryMoment.crashController(storesMin: 6, in: lost) { simulation in
            simulation.operate(1, .revive(GroupID(1), from: nil))
            simulation.run(for: .seconds(20))
        } check: { simulation, comment in
            simulation.run(for: .seconds(30))
            for index in simulation.nodes.indices { simulation.start(node: index) }
            simulation.run(for: .seconds(30))
            #expect(simulation.leader(of: GroupID(1)) != nil, comment)
        }
    }

    @Test func refusalsSayWhatWouldWork() {
        let (simulation, lost) = cluster(seed: 3)
        simulation.operate(1, .revive(GroupID(2), from: nil))
        #expect(Golden.mismatch(simulation.refusal(1), "quorum intact") == nil)
        simulation.operate(2, .revive(GroupID(1), from: simulation.nodes[lost[0]].name))
        #expect(Golden.mismatch(simulation.refusal(2), "not a survivor") == nil)
        for index in simulation.nodes.indices { simulation.crash(node: index) }
        simulation.run(for: .seconds(1))
        simulation.operate(3, .revive(GroupID(1), from: nil))
        #expect(Golden.mismatch(simulation.refusal(3), "node may return") == nil)
        simulation.run(for: .seconds(5))
        simulation.operate(4, .revive(GroupID(1), from: nil))
        #expect(Golden.mismatch(simulation.refusal(4), "no survivor") == nil)
    }

    @Test func aMajorityThatOnlyTheControllerDoesNotHearKeepsItsGroup() {
        let (simulation, _) = cluster(seed: 1, isCutOff: true)
        #expect(simulation.leader(of: GroupID(1)) != nil)
        simulation.operate(1, .revive(GroupID(1), from: nil))
        #expect(Golden.mismatch(simulation.refusal(1), "unseen leader") == nil)
    }

    /// The nodes that were taken for lost run after all, unheard here.
    @Test func aRevivalEndsOnceItsReplicaFollowsALeader() throws {
        let bench = try ControllerBench.threeNodes()
        /// Only node 3 is heard. Returns how often it is told to go on alone.
        func pass(_ duration: Nanoseconds, following leader: ReplicaID) -> Int {
            let end = bench.now + duration
            var effects: [ControllerEffect] = []
            while bench.now < end {
                var report = ControllerBench.report(replica: 3, term: 1, last: (1, 10))
                report.leader = leader
                effects += bench.beat(3, node: 3, [report])
                effects += bench.pass(.milliseconds(120))
            }
            return effects.commands.count { if case .reform = $0.action { true } else { false } }
        }
        #expect(pass(.seconds(6), following: .none) == 0)
        bench.step(.operationRequest(RequestID(1), .revive(GroupID(1), from: nil)))
        #expect(pass(.seconds(3), following: .none) > 1)
        #expect(pass(.seconds(3), following: ReplicaID(2)) == 0)
        let operation = bench.store.durable.operations.first { $0.kind == .revive }
        #expect(operation?.step == .failed)
        #expect(Golden.mismatch(operation?.outcome, "leader appeared") == nil)
    }

    /// A revival from node 1 that is stored while its node drops out: nothing was sent when all three are heard no
    /// more.
    private func unsent() throws -> ControllerBench {
        let bench = try ControllerBench.threeNodes()
        let end = bench.now + .seconds(6)
        while bench.now < end {
            bench.beat(1, node: 1, [ControllerBench.report(replica: 1, term: 1, last: (1, 10))])
            bench.pass(.milliseconds(120))
        }
        bench.holdsStores = true
        bench.step(.operationRequest(RequestID(1), .revive(GroupID(1), from: nil)))
        bench.step(.connectionClosed(ConnectionID(1)))
        bench.holdsStores = false
        let effects = bench.release() + bench.pass(.seconds(6))
        #expect(reforms(effects) == 0)
        #expect(bench.store.durable.operations.map(\.step) == [.moving])
        return bench
    }

    private func reforms(_ effects: [ControllerEffect]) -> Int {
        effects.commands.count { if case .reform = $0.action { true } else { false } }
    }

    /// The nodes come back as they were; nobody leads yet. The log of node 1 is the shortest.
    private func comeBack(_ nodes: ClosedRange<UInt32>, to bench: ControllerBench)
        -> [ControllerEffect]
    {
        var effects: [ControllerEffect] = []
        for node in nodes {
            var registration = ControllerBench.registration(
                "node-\(node)", node: NodeID(node), cluster: 0xC1)
            registration.formatVersions = .supported()
            effects += bench.register(UInt64(node) + 10, registration)
        }
        for _ in 0..<20 {
            for node in 1...nodes.upperBound {
                let report = ControllerBench.report(
                    replica: node, term: 1, last: (1, node == 1 ? 10 : 12))
                effects += bench.beat(UInt64(node) + 10, node: node, [report])
            }
            effects += bench.pass(.milliseconds(120))
        }
        return effects
    }

    /// Else the group would lose what the others took, though nothing is lost.
    @Test func aRevivalEndsWhenTheMajorityIsBackInTime() throws {
        let bench = try unsent()
        #expect(reforms(comeBack(1...3, to: bench)) == 0)
        let operation = bench.store.durable.operations.first { $0.kind == .revive }
        #expect(operation?.step == .failed)
        #expect(Golden.mismatch(operation?.outcome, "quorum returned") == nil)
    }

    @Test func aRevivalThatWasNotSentCanBeCancelled() throws {
        let bench = try unsent()
        bench.step(.operationRequest(RequestID(2), .cancel(OperationID(1))))
        #expect(bench.store.durable.operations.map(\.step) == [.cancelled])
        #expect(reforms(comeBack(1...1, to: bench)) == 0)
    }

    /// Whether the node got it is not known: who leads will tell.
    @Test func oneThatMayHaveBeenSentIsNotSentToAMajority() throws {
        let bench = try unsent()
        #expect(reforms(comeBack(1...1, to: bench)) > 0)
        let response = bench.step(.operationRequest(RequestID(2), .cancel(OperationID(1))))
        #expect(
            response.contains {
                if case .operationResponse(RequestID(2), .failure) = $0 { true } else { false }
            })
        #expect(reforms(comeBack(2...3, to: bench)) == 0)
        #expect(bench.store.durable.operations.map(\.step) == [.moving])
        var leader = ControllerBench.report(replica: 2, leads: true, term: 9, last: (9, 13))
        leader.members = (1...3).map {
            MemberReport(
                replica: ReplicaID($0), role: .voter, match: LogIndex(13), snapshotBytes: nil)
        }
        bench.beat(12, node: 2, [leader])
        bench.pass(.milliseconds(40))
        #expect(bench.store.durable.operations.map(\.step) == [.failed])
    }

    // MARK: What comes back

    /// Of three replicas two are lost, the log ends at entry 10, and the first goes on alone.
    private func revived() throws -> ControllerBench {
        let bench = try ControllerBench.threeNodes()
        for node: UInt64 in 2...3 { bench.step(.connectionClosed(ConnectionID(node))) }
        pass(.seconds(6), in: bench, leads: false)
        bench.step(.operationRequest(RequestID(1), .revive(GroupID(1), from: nil)))
        pass(.seconds(1), in: bench, leads: true)
        // The second operation reconciles the group's shards with the map.
        #expect(bench.store.durable.operations.map(\.step) == [.done, .moving])
        #expect(bench.store.durable.retired.map(\.replica) == [ReplicaID(2), ReplicaID(3)])
        return bench
    }

    /// Node 1 is heard, and of the others those with `returned` logs.
    @discardableResult
    private func pass(
        _ duration: Nanoseconds, in bench: ControllerBench, leads: Bool = true,
        returned: [UInt32: (term: UInt64, index: UInt64)] = [:]
    ) -> [NodeCommand.Action] {
        var own = ControllerBench.report(
            replica: 1, leads: leads, term: leads ? 1_002 : 1, last: leads ? (1_002, 12) : (1, 10))
        if leads {
            own.members = [
                MemberReport(
                    replica: ReplicaID(1), role: .voter, match: LogIndex(12), snapshotBytes: nil)
            ]
        }
        let end = bench.now + duration
        var effects: [ControllerEffect] = []
        while bench.now < end {
            effects += bench.beat(1, node: 1, [own])
            for (node, last) in returned.sorted(by: { $0.key < $1.key }) {
                let report = ControllerBench.report(
                    replica: node, leads: node == 2, term: last.term, last: last)
                effects += bench.beat(UInt64(node) + 10, node: node, [report])
            }
            effects += bench.pass(.milliseconds(120))
        }
        return effects.commands.map(\.action)
    }

    private func register(_ nodes: ClosedRange<UInt32>, with bench: ControllerBench) {
        for node in nodes {
            var registration = ControllerBench.registration(
                "node-\(node)", node: NodeID(node), cluster: 0xC1)
            registration.formatVersions = .supported()
            bench.register(UInt64(node) + 10, registration)
        }
    }

    private func removed(_ actions: [NodeCommand.Action]) -> Set<ReplicaID> {
        Set(
            actions.compactMap {
                if case .removeReplica(_, let replica, _) = $0 { replica } else { nil }
            })
    }

    private func setAside(_ actions: [NodeCommand.Action]) -> Set<ReplicaID> {
        Set(
            actions.compactMap {
                if case .setAside(_, let replica, _) = $0 { replica } else { nil }
            })
    }

    /// The others have made it a voter, and it has not heard of that. One without a log is no replica to go on with, nor
    /// is one that still follows a leader.
    @Test(arguments: [(0, 0), (10, 0), (10, 1)] as [(UInt64, UInt32)])
    func theLastReplicaMayTakeItselfForALearner(entries: UInt64, leader: UInt32) throws {
        let bench = try ControllerBench.threeNodes()
        var report = ControllerBench.report(replica: 3, term: 1, last: (min(1, entries), entries))
        (report.role, report.leader) = (.learner, ReplicaID(leader))
        var effects: [ControllerEffect] = []
        for round in 0..<60 {
            if round == 50 {
                effects += bench.step(
                    .operationRequest(RequestID(1), .revive(GroupID(1), from: nil)))
            }
            effects += bench.beat(3, node: 3, [report]) + bench.pass(.milliseconds(120))
        }
        #expect((reforms(effects) > 0) == (entries > 0 && leader == 0))
    }

    /// Node 4 has replica 4, of which the metadata knows nothing. `issued`: the next id of a replica.
    @Test(
        arguments: [
            (issued: 5, members: 3, last: 8, fate: "removed"), (5, 3, 14, "set aside"),
            (5, 4, 8, "left alone"), (4, 3, 8, "left alone"), (5, 0, 8, "left alone"),
        ] as [(issued: UInt32, members: UInt32, last: UInt64, fate: String)])
    func aReplicaThatReturnsFromACopy(issued: UInt32, members: UInt32, last: UInt64, fate: String)
        throws
    {
        let bench = try ControllerBench.threeNodes()
        bench.controller.records.ids.replica = issued
        bench.register(4, ControllerBench.registration("node-4"))
        var leader = ControllerBench.report(replica: 1, leads: true, term: 1, last: (1, 10))
        leader.members = (0..<members).map {
            MemberReport(
                replica: ReplicaID($0 + 1), role: .voter, match: LogIndex(10), snapshotBytes: nil)
        }
        bench.beat(1, node: 1, [leader])
        let returned = ControllerBench.report(replica: 4, term: 1, last: (1, last))
        let effects = bench.beat(4, node: 4, [returned]) + bench.pass(.milliseconds(100))
        let actions = effects.commands.map(\.action)
        #expect(removed(actions) == (fate == "removed" ? [ReplicaID(4)] : []))
        #expect(setAside(actions) == (fate == "set aside" ? [ReplicaID(4)] : []))
    }

    /// Node 2 was put back from a copy, and has more than node 3, which lagged for long.
    @Test func aReplicaThatLacksEntriesMayHaveTheMost() throws {
        let bench = try ControllerBench.threeNodes()
        var older = ControllerBench.report(replica: 2, term: 1, last: (1, 14))
        older.role = .learner
        for _ in 0..<50 {
            bench.beat(2, node: 2, [older])
            bench.beat(3, node: 3, [ControllerBench.report(replica: 3, term: 1, last: (1, 10))])
            bench.pass(.milliseconds(120))
        }
        for (wanted, chosen) in [(nil, 2), ("node-2", 2), ("node-3", 3)] as [(String?, UInt32)] {
            let plan = try bench.controller.records.planQuorumRecovery(
                of: GroupID(1), from: wanted, now: bench.now)
            #expect(plan.chosen.node == NodeID(chosen))
        }
    }

    /// Node 4 was to take the place of node 3, which lagged, and has caught up.
    @Test func aNewReplicaThatIsAheadOfTheSurvivorIsKept() throws {
        let bench = try ControllerBench.threeNodes()
        var registration = ControllerBench.registration("node-4")
        registration.formatVersions = .supported()
        bench.register(4, registration)
        bench.beat(4, node: 4)
        bench.step(
            .operationRequest(
                RequestID(1), .replace(node: "node-3", group: GroupID(1), with: "node-4")))
        for node: UInt64 in 1...2 { bench.step(.connectionClosed(ConnectionID(node))) }
        var joiningOwner = ControllerBench.report(replica: 4, term: 1, last: (1, 14))
        joiningOwner.role = .learner
        var actions: [NodeCommand.Action] = []
        for round in 0..<80 {
            if round == 50 {
                bench.step(.operationRequest(RequestID(2), .revive(GroupID(1), from: nil)))
            }
            let effects =
                bench.pass(.milliseconds(120))
                + bench.beat(
                    3, node: 3, [ControllerBench.report(replica: 3, term: 1, last: (1, 10))])
                + bench.beat(4, node: 4, [joiningOwner])
            actions += effects.commands.map(\.action)
        }
        #expect(removed(actions).isEmpty && setAside(actions) == [ReplicaID(4)])
        #expect(bench.controller.stranded.map(\.entries) == [4])
    }

    /// Node 2 served on unheard: four writes, of which node 3 has none.
    @Test func whatOnlyALostReplicaHasStaysUntilAnOperatorLetsGoOfIt() throws {
        let bench = try revived()
        register(2...3, with: bench)
        let returned: [UInt32: (term: UInt64, index: UInt64)] = [2: (1, 14), 3: (1, 10)]
        let first = pass(.seconds(90), in: bench, returned: returned)
        #expect(removed(first) == [ReplicaID(3)])
        #expect(setAside(first) == [ReplicaID(2)])
        #expect(bench.controller.stranded.map(\.replica.node) == [NodeID(2)])
        #expect(bench.controller.stranded.map(\.entries) == [4])
        // The next controller knows it too.
        bench.controller = try Controller(
            settings: bench.controller.settings, snapshot: bench.store.snapshot, lease: LeaseID(2),
            clusterCandidate: 1, now: bench.now)
        bench.step(.start)
        bench.register(
            1, ControllerBench.registration("node-1", node: NodeID(1), cluster: 0xC1))
        register(2...2, with: bench)
        let next = pass(.seconds(5), in: bench, returned: [2: (1, 14)])
        #expect(removed(next).isEmpty && setAside(next) == [ReplicaID(2)])
        bench.step(.operationRequest(RequestID(2), .release(GroupID(1))))
        #expect(bench.controller.stranded.isEmpty)
        let last = pass(.seconds(2), in: bench, returned: [2: (1, 14)])
        #expect(removed(last).contains(ReplicaID(2)) && setAside(last).isEmpty)
    }

    /// Node 2 has writes that the group lacks. Node 3 has none, but the group's only member is gone.
    @Test func aNodeIsToldWhyItKeepsARetiredReplica() throws {
        let bench = try revived()
        bench.step(.connectionClosed(ConnectionID(1)))
        register(2...3, with: bench)
        var reasons: [ReplicaID: String] = [:]
        for _ in 0..<20 {
            let effects =
                bench.beat(
                    12, node: 2, [ControllerBench.report(replica: 2, term: 1, last: (1, 14))])
                + bench.beat(
                    13, node: 3, [ControllerBench.report(replica: 3, term: 1, last: (1, 10))])
                + bench.pass(.milliseconds(120))
            for case .setAside(_, let replica, let reason) in effects.commands.map(\.action) {
                reasons[replica] = reason
            }
        }
        #expect(reasons[ReplicaID(2)]?.hasSuffix("it may have writes that its group lacks") == true)
        #expect(reasons[ReplicaID(3)]?.hasSuffix("its group has no live majority") == true)
    }

    /// It was set aside and says that it stopped: nothing is wrong with its node.
    @Test func aReplicaThatIsKeptMakesItsNodeNotIll() throws {
        let bench = try revived()
        register(2...2, with: bench)
        pass(.seconds(2), in: bench, returned: [2: (1, 14)])
        var report = ControllerBench.report(replica: 2, term: 1, last: (1, 14))
        report.state = .failed
        bench.beat(12, node: 2, [report])
        #expect(bench.controller.nodes[NodeID(2)]?.failedSince == nil)
        #expect(bench.controller.stranded.count == 1)
    }

    @Test func nothingIsLetGoOfWhereNothingIsKept() throws {
        let bench = try ControllerBench.threeNodes()
        let effects = bench.step(.operationRequest(RequestID(1), .release(GroupID(1))))
        let errors = effects.compactMap { effect -> DatabaseError? in
            if case .operationResponse(_, .failure(let error)) = effect { error } else { nil }
        }
        #expect(Golden.mismatch(errors.map(\.message), "nothing retained") == nil)
    }

    /// The third node never created its replica, and says so when the group is already without it.
    @Test func aLateOutcomeOfAReplicaThatIsGoneChangesNothing() throws {
        let bench = try ControllerBench.threeNodes(hosts: 2)
        var alone = ControllerBench.report(replica: 1, leads: true, term: 2, last: (2, 11))
        alone.members = [
            MemberReport(
                replica: ReplicaID(1), role: .voter, match: LogIndex(11), snapshotBytes: nil)
        ]
        /// Node 2 is lost.
        func pass(_ duration: Nanoseconds, _ report: ReplicaReport) -> [ControllerEffect] {
            let end = bench.now + duration
            var effects: [ControllerEffect] = []
            while bench.now < end {
                effects += bench.beat(1, node: 1, [report]) + bench.beat(3, node: 3)
                effects += bench.pass(.milliseconds(120))
            }
            return effects
        }
        let follower = ControllerBench.report(replica: 1, term: 1, last: (1, 10))
        _ = pass(.seconds(6), follower)
        bench.step(.operationRequest(RequestID(1), .revive(GroupID(1), from: nil)))
        let effects = pass(.seconds(2), follower)
        let creation = try #require(
            effects.commands.last { if case .createReplica = $0.action { true } else { false } })
        _ = pass(.milliseconds(100), alone)
        #expect(bench.store.durable.groups[0].group.placements.map(\.replica) == [ReplicaID(1)])
        let refusal = CommandOutcome(
            id: creation.id, controllerTerm: bench.controller.term,
            error: DatabaseError(.storageFailed, "disk /disk failed"))
        bench.step(.outcomes(creation.connection, [refusal]))
        #expect(bench.store.durable.groups[0].isComplete)
    }
}
