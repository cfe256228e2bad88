// Followers that stay behind although their nodes are well.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct LaggingTests {
    typealias Bench = ControllerBench

    /// Three nodes and a spare; heartbeats in which node 1 leads and the others are as far as `match`
    /// says, by replica.
    private func cluster(_ settings: (String, String)...) throws -> Bench {
        let bench = try Bench.threeNodes()
        bench.register(4, Bench.registration("node-4", isSpare: true))
        for (name, value) in settings {
            bench.step(.operationRequest(RequestID(1), .configure(name: name, value: value)))
        }
        return bench
    }

    private func beat(
        _ bench: Bench, last: UInt64, match: [UInt32: UInt64], snapshot: UInt64? = nil,
        silent: [UInt32] = [], learners: [MemberReport] = []
    ) {
        for node: UInt32 in 1...4 where !silent.contains(node) {
            guard node < 4 else {
                bench.beat(4, node: 4)
                continue
            }
            let index = node == 1 ? last : match[node] ?? last
            var report = Bench.report(
                replica: node, leads: node == 1, term: 1, last: (1, index))
            if node == 1 {
                report.members = (1...3).map { replica in
                    MemberReport(
                        replica: ReplicaID(replica), role: .voter,
                        match: LogIndex(replica == 1 ? last : match[replica] ?? last),
                        snapshotBytes: replica == 3 ? snapshot : nil)
                }
                report.members += learners
            }
            bench.beat(UInt64(node), node: node, [report])
        }
    }

    /// Ten heartbeats per second, for so long; `step` tells where each replica is after so many.
    private func pass(
        _ bench: Bench, seconds: Int, from: Int = 0,
        _ step: (Int) -> (last: UInt64, match: [UInt32: UInt64], snapshot: UInt64?)
    ) {
        for count in from..<(from + seconds * 10) {
            let state = step(count)
            beat(bench, last: state.last, match: state.match, snapshot: state.snapshot)
            bench.pass(.milliseconds(100))
        }
    }

    private func lagging(_ bench: Bench) -> [NodeID] { bench.controller.lagging.map(\.node) }

    @Test func aFollowerThatGetsNothingIsDeclaredAndReplaced() throws {
        let bench = try cluster()
        pass(bench, seconds: 58) { count in (1_000 + UInt64(count), [3: 1_000], nil) }
        #expect(lagging(bench).isEmpty && bench.store.durable.operations.isEmpty)
        pass(bench, seconds: 5, from: 580) { count in (1_000 + UInt64(count), [3: 1_000], nil) }
        #expect(lagging(bench) == [NodeID(3)])
        let told = bench.store.notices(group: GroupID(1))
        #expect(told.count == 1)
        #expect(Golden.mismatch(told, "no progress") == nil)
        let operation = try #require(bench.store.durable.operations.first)
        #expect(operation.origin == "repair" && operation.kind == .replaceReplica)
        #expect(operation.old.node == NodeID(3) && operation.new.node == NodeID(4))
        #expect(Golden.mismatch(operation.reason, "replacement reason") == nil)
        // It stays lagging while it catches up from afar, and keeps its place once it has.
        pass(bench, seconds: 3, from: 630) { count in (1_000 + UInt64(count), [3: 1_000], nil) }
        #expect(bench.store.durable.operations.first?.isCancelled == false)
        pass(bench, seconds: 3, from: 660) { count in
            (1_000 + UInt64(count), [3: 999 + UInt64(count)], nil)
        }
        #expect(lagging(bench).isEmpty)
        #expect(bench.store.durable.operations.first?.isCancelled == true)
        #expect(Golden.mismatch(bench.store.notices(group: GroupID(1)), "caught up") == nil)
    }

    /// Starts to replace node 3. The result lets seconds pass in which the spare has so much of a snapshot.
    private func replacement() throws -> (_ sent: UInt64, _ seconds: Int) -> OperationStatus? {
        let bench = try cluster()
        beat(bench, last: 10, match: [:])
        bench.obey(
            bench.step(
                .operationRequest(
                    RequestID(2), .replace(node: "node-3", group: GroupID(1), with: nil))))
        let record = try #require(bench.store.durable.operations.first)
        return { sent, seconds in
            let learner = MemberReport(
                replica: record.new.replica, role: .learner, match: .none, snapshotBytes: sent)
            for _ in 0..<seconds * 10 {
                beat(bench, last: 10, match: [:], learners: [learner])
                bench.obey(bench.pass(.milliseconds(100)))
            }
            return bench.controller.operations[record.id]
        }
    }

    @Test(arguments: [(0, 30), (4 << 30, 94), (1 << 40, 630)] as [(UInt64, Int)])
    func aNewReplicaMayStallLongerTheMoreItHas(sent: UInt64, seconds: Int) throws {
        let after = try replacement()
        #expect(after(sent, seconds - 1)?.record.step == .catchingUp)
        #expect(after(sent, 5)?.record.step != .catchingUp)
    }

    @Test func aCopyThatStartsAgainIsNoted() throws {
        let after = try replacement()
        #expect(after(1_000, 2)?.note == "")
        #expect(Golden.mismatch(after(250, 1)?.note, "restarted copy") == nil)
        #expect(after(1_001, 1)?.note == "")
    }

    @Test func aFollowerThatComesNoCloserLags() throws {
        let bench = try cluster(("lag.after", "20s"), ("repair", "off"))
        // 20,000 behind, and it stays so.
        pass(bench, seconds: 25) { count in
            (100_000 + UInt64(count) * 100, [3: 80_000 + UInt64(count) * 100], nil)
        }
        #expect(lagging(bench) == [NodeID(3)])
        #expect(Golden.mismatch(bench.store.notices(group: GroupID(1)), "constant lag") == nil)
    }

    @Test func aFollowerThatComesCloserOrIsCloseEnoughDoesNot() throws {
        let bench = try cluster(("lag.after", "20s"))
        pass(bench, seconds: 60) { count in
            let last = 200_000 + UInt64(count) * 100
            return (last, [2: last - 9_000, 3: last - 100_000 + UInt64(count) * 100], nil)
        }
        #expect(lagging(bench).isEmpty)
        #expect(bench.controller.burdenedGroups.isEmpty)
        #expect(bench.store.durable.operations.isEmpty)
    }

    /// Each of these stays far below `lag.entries`.
    @Test(arguments: [1, 20, 100] as [UInt64], [25, 75] as [UInt64])
    func aFollowerThatLosesGroundIsReplacedAtAnyWriteRate(rate: UInt64, percent: UInt64) throws {
        let bench = try cluster(("lag.after", "20s"))
        func step(_ count: Int) -> (last: UInt64, match: [UInt32: UInt64], snapshot: UInt64?) {
            let written = UInt64(count) * rate / 10
            return (1_000 + written, [3: 1_000 + written * percent / 100], nil)
        }
        pass(bench, seconds: 19, step)
        #expect(lagging(bench).isEmpty)
        // By then it is 10 s behind, and `lag.after` has passed again.
        pass(bench, seconds: Int(1_000 / (100 - percent)) + 4, from: 190, step)
        #expect(lagging(bench) == [NodeID(3)])
        #expect(bench.controller.records.isLosingGround(ReplicaID(3)))
        let operation = try #require(bench.store.durable.operations.first)
        #expect(operation.old.node == NodeID(3) && operation.new.node == NodeID(4))
        // Being within half of `lag.entries` is no recovery.
        #expect(!bench.store.notices().contains { $0.hasSuffix("has caught up") })
    }

    /// The follower takes a quarter of the entries, and is 10 s behind after about 14 s.
    @Test(arguments: [0, 8])
    func anImportExcusesOnlyALagThatBeganWithIt(importFrom: Int) throws {
        let bench = try cluster(("lag.after", "20s"))
        var rule = LagRule()
        for count in 0..<450 {
            beat(bench, last: 10, match: [:])
            bench.pass(.milliseconds(100))
            let last = 1_000 + UInt64(count) * 4
            let slow = 1_000 + UInt64(count)
            var report = Bench.report(replica: 1, leads: true, term: 1, last: (1, last))
            for replica: UInt32 in 1...3 {
                report.members.append(
                    MemberReport(
                        replica: ReplicaID(replica), role: .voter,
                        match: LogIndex(replica == 3 ? slow : last), snapshotBytes: nil))
            }
            let group = try #require(bench.controller.groups[GroupID(1)])
            _ = rule.observe(
                report, of: group, isFirst: false, entriesMax: 10_000, now: bench.now,
                isCopying: { count >= importFrom * 10 })
            _ = rule.evaluate(bench.controller.records)
        }
        #expect(rule.isLagging(ReplicaID(3)) == (importFrom > 0))
    }

    @Test func aFollowerThatMakesUpForALongPauseIsLeftAlone() throws {
        let bench = try cluster(("lag.after", "20s"))
        pass(bench, seconds: 15) { count in (1_000 + UInt64(count) * 4, [3: 1_000], nil) }
        #expect(bench.controller.records.isLosingGround(ReplicaID(3)))
        pass(bench, seconds: 45, from: 150) { count in
            (1_000 + UInt64(count) * 4, [3: 1_000 + UInt64(count - 149) * 5], nil)
        }
        #expect(!bench.controller.records.isUpToDate(ReplicaID(3)))
        #expect(!bench.controller.records.isLosingGround(ReplicaID(3)))
        #expect(bench.store.notices(group: GroupID(1)).isEmpty)
    }

    /// Both followers fall behind, so no repair starts and only the time limit ends the wait.
    @Test func optionalCopiesWaitAWhileForFollowersThatLoseGround() throws {
        let bench = try cluster(("lag.after", "20s"), ("rebalance.quiet", "0s"))
        func step(_ count: Int) -> (last: UInt64, match: [UInt32: UInt64], snapshot: UInt64?) {
            (1_000 + UInt64(count), [2: 1_000, 3: 1_000], nil)
        }
        pass(bench, seconds: 1, step)
        #expect(bench.controller.isFreeToRebalance)
        pass(bench, seconds: 14, from: 10, step)
        #expect(!bench.controller.isFreeToRebalance)
        pass(bench, seconds: 30, from: 150, step)
        #expect(bench.controller.isFreeToRebalance)
    }

    @Test func aFollowerThatCatchesUpAfterABurstIsLeftAlone() throws {
        let bench = try cluster(("lag.after", "30s"))
        // The leader writes 200 entries per second for 20 s, and the follower takes 50.
        pass(bench, seconds: 79) { count in
            (1_000 + UInt64(min(count, 200)) * 20, [3: 1_000 + UInt64(count) * 5], nil)
        }
        #expect(lagging(bench).isEmpty && bench.store.durable.operations.isEmpty)
    }

    @Test func aSnapshotThatFlowsIsProgressOneThatRestsOrRepeatsIsNot() throws {
        let flowing = try cluster(("lag.after", "20s"))
        pass(flowing, seconds: 100) { count in
            (100_000 + UInt64(count), [3: 5], UInt64(count) * 1_000)
        }
        #expect(lagging(flowing).isEmpty)
        // From now on it rests.
        pass(flowing, seconds: 23, from: 1_000) { count in
            (100_000 + UInt64(count), [3: 5], 1_000_000)
        }
        #expect(lagging(flowing) == [NodeID(3)])
        // One after the other: after each the follower is as far behind as before.
        let repeating = try cluster(("lag.after", "20s"))
        pass(repeating, seconds: 80) { count in
            let last = 100_000 + UInt64(count) * 1_000
            return (last, [3: last - 50_000 - UInt64(count % 50) * 1_000], UInt64(count % 50) * 10)
        }
        #expect(lagging(repeating) == [NodeID(3)])
        #expect(
            Golden.mismatch(repeating.store.notices(group: GroupID(1)), "repeated snapshots") == nil
        )
    }

    @Test func aLongSnapshotMayRestLonger() throws {
        let bench = try cluster(("lag.after", "20s"))
        pass(bench, seconds: 34) { _ in (100_000, [3: 5], 1 << 30) }
        #expect(lagging(bench).isEmpty)
        pass(bench, seconds: 4) { _ in (100_000, [3: 5], 1 << 30) }
        #expect(lagging(bench) == [NodeID(3)])
    }

    @Test func whenMostFollowersLagItIsTheLeader() throws {
        let bench = try cluster(("lag.after", "20s"))
        pass(bench, seconds: 60) { count in
            (100_000 + UInt64(count) * 1_000, [2: 50, 3: count < 80 ? 60 : 61], nil)
        }
        #expect(lagging(bench).isEmpty)
        #expect(bench.controller.burdenedGroups == [GroupID(1)])
        #expect(bench.store.durable.operations.isEmpty)
        // Logged once a minute.
        #expect(Golden.mismatch(bench.store.notices(), "overloaded leader") == nil)
    }

    // MARK: Who could keep the group going

    private func maintain(_ bench: Bench, _ number: UInt64, _ name: String) -> String? {
        let effects = bench.step(
            .operationRequest(RequestID(number), .maintenance(node: name, for: .seconds(600))))
        for case .operationResponse(_, .failure(let error)) in effects { return error.message }
        return nil
    }

    @Test func theNextNodeWaitsUntilTheLastOneHasEverything() throws {
        let bench = try cluster()
        bench.step(.clock(1_800_000_000_000))
        // 25 large writes in a second; node-3 comes back after 10 s and then takes in 20 a beat.
        func last(_ count: Int) -> UInt64 { 1_000 + UInt64(count) * 5 / 2 }
        pass(bench, seconds: 10) { count in (last(count), [3: 1_000], nil) }
        let wish = "first wait until node-3 has caught up, with kvctl cluster wait"
        #expect(maintain(bench, 1, "node-2")?.hasSuffix(wish) == true)
        #expect(!bench.controller.records.isUpToDate(ReplicaID(3)) && lagging(bench).isEmpty)
        pass(bench, seconds: 1, from: 100) { count in
            (last(count), [3: 1_000 + UInt64(count - 99) * 20], nil)
        }
        #expect(maintain(bench, 2, "node-2")?.hasSuffix(wish) == true)
        pass(bench, seconds: 1, from: 110) { count in
            (last(count), [3: min(last(count) - 1, 1_000 + UInt64(count - 99) * 20)], nil)
        }
        #expect(bench.controller.records.isUpToDate(ReplicaID(3)))
        #expect(maintain(bench, 3, "node-2") == nil)
    }

    @Test func entriesThatCameJustNowAreNoLag() throws {
        let bench = try cluster()
        bench.step(.clock(1_800_000_000_000))
        // 12,000 entries in a second, of which a follower lacks those of the last 70 ms.
        pass(bench, seconds: 5) { count in
            let last = 10_000 + UInt64(count) * 1_200
            return (last, [3: last - 814], nil)
        }
        #expect(maintain(bench, 1, "node-2") == nil)
    }

    /// A controller that has not heard of a leader yet.
    private func justBegun() throws -> Bench {
        let bench = try Bench.threeNodes()
        let next = try Bench(store: bench.store)
        next.step(.clock(1_800_000_000_000))
        for node: UInt32 in 1...3 {
            next.register(
                UInt64(node),
                Bench.registration("node-\(node)", node: NodeID(node), cluster: 0xC1))
        }
        return next
    }

    @Test func theFirstEntryOfAGroupHasTimeToArrive() throws {
        let bench = try justBegun()
        bench.beat(1, node: 1, [Bench.report(replica: 1, term: 0, last: (0, 0))])
        beat(bench, last: 1, match: [3: 0])
        #expect(bench.controller.records.isUpToDate(ReplicaID(3)))
        pass(bench, seconds: 3) { _ in (1, [3: 0], nil) }
        #expect(!bench.controller.records.isUpToDate(ReplicaID(3)))
    }

    @Test func aControllerThatHasJustBegunWaitsForWhatIsBehind() throws {
        let next = try justBegun()
        beat(next, last: 1_000, match: [3: 10])
        #expect(Golden.mismatch(maintain(next, 1, "node-2"), "maintenance while behind") == nil)
        beat(next, last: 1_001, match: [3: 1_000])
        #expect(maintain(next, 2, "node-2") == nil)
    }

    @Test func theNextNodeWaitsForALostReplica() throws {
        let bench = try cluster(("repair", "off"))
        bench.step(.clock(1_800_000_000_000))
        pass(bench, seconds: 1) { _ in (1_000, [:], nil) }
        bench.beat(3, node: 3)
        #expect(
            Golden.mismatch(maintain(bench, 1, "node-2"), "maintenance with a lost replica") == nil)
    }

    @Test func theNextNodeWaitsForOneThatOthersDoNotReach() throws {
        let bench = try cluster()
        bench.step(.clock(1_800_000_000_000))
        for _ in 0..<40 {
            beat(bench, last: 1_000, match: [:])
            bench.step(.unreachable(ConnectionID(1), node: NodeID(3)))
            bench.pass(.milliseconds(100))
        }
        #expect(
            Golden.mismatch(maintain(bench, 1, "node-2"), "maintenance while unreachable") == nil)
        #expect(maintain(bench, 2, "node-1") == nil, "who says so may be at fault itself")
    }

    @Test func whoIsDownOrIllOrInMaintenanceIsNotJudged() throws {
        let bench = try cluster(("lag.after", "20s"), ("repair", "off"))
        bench.step(.clock(1_800_000_000_000))
        bench.step(
            .operationRequest(
                RequestID(5), .maintenance(node: "node-3", for: .seconds(600))))
        pass(bench, seconds: 40) { count in (1_000 + UInt64(count), [3: 1_000], nil) }
        #expect(lagging(bench).isEmpty)
        bench.step(.operationRequest(RequestID(6), .endMaintenance(node: "node-3")))
        pass(bench, seconds: 18, from: 400) { count in
            (1_000 + UInt64(count), [3: 1_000], nil)
        }
        #expect(lagging(bench).isEmpty, "its time begins when it is over")
        pass(bench, seconds: 5, from: 580) { count in
            (1_000 + UInt64(count), [3: 1_000], nil)
        }
        #expect(lagging(bench) == [NodeID(3)])
    }

    // MARK: Simulation

    private func options() -> ClusterSimulation.Options {
        var options = ClusterSimulation.Options()
        options.nodes = 3
        options.spares = 1
        return options
    }

    private func started(seed: UInt64) -> (ClusterSimulation, deaf: Int) {
        let simulation = ClusterSimulation(seed: seed, options())
        simulation.run(for: .seconds(4))
        simulation.operate(900, .configure(name: "lag.after", value: "5s"))
        simulation.run(for: .milliseconds(100))
        let deaf = simulation.nodes.indices.first { simulation.nodes[$0].leads.isEmpty } ?? 0
        simulation.nodes[deaf].isDeaf = true
        return (simulation, deaf)
    }

    @Test func replacesWithinTenSecondsAndGoesOnUnderTheNextController() {
        let deaf = started(seed: 1).deaf
        func cluster() -> ClusterSimulation { started(seed: 1).0 }
        EveryMoment.crashController(storesMin: 1, in: cluster) { simulation in
            simulation.run(for: .seconds(16))
        } checkModel: { model in
            #expect(model.nodes[deaf].replicas.isEmpty)
            #expect(model.store.durable.operations.allSatisfy { $0.step == .done })
            ControllerSimulationTests.expectConverged(model, "lagging")
        } check: { simulation, comment in
            simulation.run(for: .seconds(24))
            #expect(simulation.nodes[deaf].replicas.isEmpty, comment)
            #expect(simulation.store.durable.operations.allSatisfy { $0.step == .done }, comment)
        }
    }

    @Test(arguments: 0..<20)
    func survivesLagAmongOtherFaults(seed: UInt64) {
        var draw = SeededRandom(seed: seed &+ 11_000)
        var options = options()
        options.nodes = 3 + Int(draw.below(3))
        options.spares = 1 + Int(draw.below(2))
        options.settings.repairAfter = .seconds(1)
        options.settings.nodeDownAfter = .seconds(2)
        options.lostPerMille = draw.chance(1, in: 2) ? draw.below(100) : 0
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: .seconds(4))
        simulation.operate(900, .configure(name: "lag.after", value: "2s"))
        for number in 1...50 as ClosedRange<UInt64> {
            simulation.run(for: .milliseconds(draw.below(900)))
            let node = Int(draw.below(UInt64(simulation.nodes.count)))
            switch draw.below(9) {
            case 0: simulation.crash(node: node)
            case 1, 2: simulation.start(node: node)
            case 3, 4: simulation.nodes[node].isDeaf = true
            case 5, 6: simulation.nodes[node].isDeaf = false
            case 7:
                let last = simulation.controller?.operations.last?.record.id ?? OperationID(1)
                simulation.operate(number, .cancel(last))
            default: simulation.crashController()
            }
        }
        simulation.lostPerMille = 0
        for index in simulation.nodes.indices {
            simulation.nodes[index].isDeaf = false
            simulation.start(node: index)
        }
        simulation.run(for: .seconds(40))
        ControllerSimulationTests.expectConverged(simulation, "seed \(seed)")
        #expect(simulation.controller?.lagging.isEmpty == true, "seed \(seed)")
    }
}
