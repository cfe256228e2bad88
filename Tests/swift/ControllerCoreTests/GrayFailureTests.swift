// Nodes that are slower than their peers, or that keep failing.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

/// Three nodes with one group, which node 1 leads at first, and a spare. Transfers and elections succeed at once.
private final class GrayCluster {
    let bench: ControllerBench
    /// By node, in thousandths and in milliseconds.
    var stalled: [UInt32: UInt32] = [:]
    var logDelay: [UInt32: UInt64] = [:]
    /// The stall of whichever node leads.
    var leaderStall: UInt32 = 0
    private(set) var leaders: [UInt32] = [1]
    private var silent: [UInt32] = []
    private var restarts: [UInt32: UInt64] = [:]
    private var sequence: UInt64 = 1_000

    init(isDetecting: Bool = true) throws {
        bench = try ControllerBench.threeNodes { $0.detectsGrayFailures = isDetecting }
        bench.register(4, ControllerBench.registration("node-4", isSpare: true))
        bench.step(.clock(1_800_000_000_000))
        run(seconds: 5)
    }

    var decisions: [String] { bench.store.durable.decisions.map(\.text) }
    var log: Comment { "\(decisions.joined(separator: "\n"))" }
    var replacement: OperationRecord? {
        bench.store.durable.operations.first { $0.kind == .replaceReplica }
    }

    func hasDecided(_ text: String) -> Bool { decisions.contains { $0.contains(text) } }
    func node(_ id: UInt32) throws -> NodeStatus {
        try #require(bench.controller.nodes[NodeID(id)])
    }
    func elect(_ node: UInt32) { if leaders.last != node { leaders.append(node) } }

    func run(seconds: Int) {
        for beat in 0..<seconds * 5 {
            bench.now = bench.now + .milliseconds(200)
            for node: UInt32 in 1...4 where !silent.contains(node) {
                step(.heartbeat(connection(node), heartbeat(node, withLoad: beat % 5 == 4)))
            }
            step(.tick)
        }
    }

    func freeze(_ nodes: [UInt32]) {
        silent = nodes
        run(seconds: 1)
        silent = []
        run(seconds: 6)
    }

    func restart(_ nodes: [UInt32], isClean: Bool = false) {
        silent = nodes
        for node in nodes {
            if isClean { step(.nodeStops(connection(node))) }
            step(.connectionClosed(connection(node)))
        }
        run(seconds: 1)
        for node in nodes {
            restarts[node, default: 0] += 1
            let registration = ControllerBench.registration(
                "node-\(node)", node: NodeID(node), cluster: 0xC1,
                incarnation: 1 + restarts[node, default: 0], isSpare: node == 4)
            step(.register(connection(node), registration))
        }
        silent = []
        run(seconds: 4)
    }

    private func connection(_ node: UInt32) -> ConnectionID {
        ConnectionID(UInt64(node) + 10 * restarts[node, default: 0])
    }

    private func step(_ event: ControllerEvent) {
        for command in bench.step(event).commands {
            switch command.action {
            case .transferLeadership(_, let replica), .nominate(_, let replica, _):
                elect(replica.rawValue)
            default: break
            }
        }
    }

    private func heartbeat(_ node: UInt32, withLoad: Bool) -> NodeHeartbeat {
        sequence += 1
        let (leads, term) = (leaders.last == node, UInt64(leaders.count))
        let vitals = NodeVitals(
            cpu: leads ? 1_000 : 0, stalled: stalled[node] ?? (leads ? leaderStall : 0))
        let disk = DiskReport(
            path: "/disk", state: .healthy, totalBytes: 1 << 40, freeBytes: 1 << 40, dataBytes: 0,
            logDelay: .milliseconds(logDelay[node] ?? 2))
        let replica = ControllerBench.report(
            replica: node, leads: leads, term: term, last: (term, 10))
        return NodeHeartbeat(
            node: NodeID(node), incarnation: 1 + restarts[node, default: 0], sequence: sequence,
            mapRevision: .none, loopDelay: .zero, disks: [disk],
            replicas: node == 4 ? [] : [replica],
            shards: [], load: withLoad ? LoadReport(groups: [], shards: [], vitals: vitals) : nil)
    }
}

@Suite struct GrayFailureTests {
    // MARK: Comparison with peers

    @Test func leadersLeaveAStallingNodeAfterThreeReports() throws {
        let cluster = try GrayCluster()
        cluster.stalled = [1: 880, 2: 20]
        cluster.run(seconds: 3)
        #expect(cluster.leaders == [1, 2], cluster.log)
        #expect(
            cluster.hasDecided(
                "node-1 is ill: its process is stalled 88 % of the time, its peers 2 %"))
        cluster.stalled = [:]
        cluster.run(seconds: 14)
        #expect(try cluster.node(1).mayLead, cluster.log)
    }

    @Test func leadersLeaveADiskThatIsSlowerThanItsPeers() throws {
        let cluster = try GrayCluster()
        cluster.logDelay = [1: 200]
        cluster.run(seconds: 3)
        #expect(cluster.leaders == [1, 2], cluster.log)
        #expect(cluster.hasDecided("takes 200 ms for a log write, those of its peers 2 ms"))
    }

    @Test func isolatedStallsOfABusyNodeAreNoIllness() throws {
        let cluster = try GrayCluster()
        for _ in 0..<5 {
            (cluster.stalled, cluster.logDelay) = ([1: 450], [1: 450])
            cluster.run(seconds: 2)
            (cluster.stalled, cluster.logDelay) = ([:], [:])
            cluster.run(seconds: 4)
        }
        #expect(!cluster.hasDecided("is ill"), cluster.log)
    }

    /// The spare is idle, and is no measure for the others.
    @Test(arguments: 1...5 as ClosedRange<UInt64>)
    func aUniformOverloadIsNoIllness(seed: UInt64) throws {
        let cluster = try GrayCluster()
        var generator = SeededRandom(seed: seed)
        for second in 0..<70 {
            for node: UInt32 in 1...3 {
                cluster.stalled[node] = second < 60 ? 200 + UInt32(generator.below(600)) : 0
                cluster.logDelay[node] = second < 60 ? 80 + generator.below(400) : 2
            }
            cluster.run(seconds: 1)
        }
        #expect(!cluster.hasDecided("is ill"), cluster.log)
    }

    @Test func aStallThatFollowsTheLeaderIsNotChased() throws {
        let cluster = try GrayCluster()
        cluster.leaderStall = 600
        cluster.run(seconds: 590)
        #expect(cluster.leaders == [1, 2], cluster.log)
        #expect(!cluster.hasDecided("node-2 is ill"))
        // One more move checks that it was no coincidence.
        cluster.run(seconds: 60)
        #expect(cluster.leaders.count == 3 && !cluster.hasDecided("probation"), cluster.log)
    }

    @Test(arguments: [false, true]) func anOverloadDoesNotHideAWorseFailure(isDisk: Bool) throws {
        let cluster = try GrayCluster()
        cluster.leaderStall = 400
        cluster.run(seconds: 30)
        #expect(!cluster.hasDecided("node-2 is ill"), cluster.log)
        if isDisk { cluster.logDelay = [2: 200] } else { cluster.stalled = [2: 880] }
        cluster.run(seconds: 3)
        #expect(cluster.hasDecided("node-2 is ill"), cluster.log)
    }

    @Test func theLeadersOfAnIllNodeAreSharedOut() {
        var options = ClusterSimulation.Options()
        options.settings.groupsInitial = 12
        let simulation = ClusterSimulation(seed: 1, options)
        simulation.run(for: .seconds(4))
        simulation.nodes[0].loopDelay = .seconds(2)
        simulation.run(for: .seconds(1))
        #expect(simulation.nodes.map(\.leads.count) == [0, 6, 6])
    }

    @Test func aFollowerThatHasJustRecoveredDoesNotHoldTheLeaderBack() throws {
        let cluster = try GrayCluster()
        cluster.stalled = [2: 880]
        cluster.run(seconds: 16)
        cluster.stalled = [1: 880]
        cluster.run(seconds: 5)
        #expect(cluster.leaders == [1, 3], cluster.log)
    }

    @Test func aNodeThatKeepsStallingIsReplacedAfterFiveMinutes() throws {
        let cluster = try GrayCluster()
        cluster.stalled = [1: 880]
        cluster.run(seconds: 295)
        #expect(cluster.replacement == nil)
        cluster.run(seconds: 12)
        #expect(cluster.replacement?.old.node == NodeID(1), cluster.log)
    }

    // MARK: Probation

    @Test func aCrashLoopLeadsToAGrowingProbationAndThenToReplacement() throws {
        let cluster = try GrayCluster()
        cluster.restart([1])
        #expect(try cluster.node(1).mayLead)
        for (crashes, term) in [(2, "1m"), (3, "2m"), (4, "4m"), (5, "8m")] {
            #expect(cluster.replacement == nil)
            cluster.restart([1])
            #expect(
                cluster.hasDecided("node-1 is on probation for \(term), after \(crashes) crashes"),
                cluster.log)
            let node = try cluster.node(1)
            #expect(!node.mayLead && !node.isEligible && node.stateName == "up")
        }
        cluster.run(seconds: 5)
        let replacement = try #require(cluster.replacement, cluster.log)
        #expect(replacement.new.node == NodeID(4) && !replacement.isCancelled, cluster.log)
        #expect(replacement.reason.contains("node-1 keeps failing: 5 crashes"))
    }

    @Test func freezesAndIllnessesCountToo() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.freeze([3]) }
        #expect(try cluster.node(3).mayLead)
        cluster.stalled = [3: 880]
        cluster.run(seconds: 100)
        #expect(
            cluster.hasDecided("node-3 is on probation for 1m, after 3 interruptions"), cluster.log)
        cluster.stalled = [:]
        cluster.run(seconds: 60)
        #expect(try cluster.node(3).probation.isActive, "the term starts when it is well")
    }

    @Test func aProbationEndsAndFailuresAreForgottenLater() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.restart([3]) }
        cluster.run(seconds: 60)
        #expect(try cluster.node(3).mayLead && cluster.hasDecided("probation of node-3 has ended"))
        cluster.restart([3])
        #expect(cluster.hasDecided("on probation for 2m"), cluster.log)
        cluster.run(seconds: 120 + 600)
        cluster.restart([3])
        #expect(try cluster.node(3).probation.summary == "1 crash")
    }

    @Test func aNodeOnProbationThatWinsAnElectionYields() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.restart([3]) }
        cluster.elect(3)
        cluster.run(seconds: 2)
        #expect(cluster.leaders == [1, 3, 1], cluster.log)
    }

    @Test func leadersReturnOnlyAfterTheProbation() {
        var options = ClusterSimulation.Options()
        options.settings.groupsInitial = 6
        let simulation = ClusterSimulation(seed: 1, options)
        for _ in 0..<2 {
            simulation.run(for: .seconds(4))
            simulation.crash(node: 0)
            simulation.run(for: .seconds(1))
            simulation.start(node: 0)
        }
        simulation.run(for: .seconds(5))
        let changes = simulation.controller?.leaderChangeCount
        simulation.run(for: .seconds(50))
        #expect(simulation.nodes[0].leads.isEmpty)
        // The two other nodes may even out their leaders.
        #expect((simulation.controller?.leaderChangeCount ?? 0) <= (changes ?? 0) + 1)
        simulation.run(for: .seconds(30))
        #expect(simulation.nodes[0].leads.count == 2)
    }

    @Test func plannedRestartsDoNotCount() throws {
        let cluster = try GrayCluster()
        for _ in 0..<3 { cluster.restart([3], isClean: true) }
        cluster.bench.step(
            .operationRequest(RequestID(1), .maintenance(node: "node-3", for: .seconds(600))))
        for _ in 0..<3 { cluster.restart([3]) }
        #expect(try cluster.node(3).probation.score == 0, cluster.log)
    }

    @Test func sharedFailuresAndThoseOfTheControllerDoNotCount() throws {
        let cluster = try GrayCluster()
        cluster.restart([2, 3])
        cluster.freeze([2, 3])
        cluster.freeze([1, 2, 3, 4])
        cluster.bench.now = cluster.bench.now + .seconds(2)
        cluster.bench.step(.tick)
        cluster.run(seconds: 5)
        #expect(cluster.bench.controller.nodes.elements.map(\.probation.score) == [0, 0, 0, 0])
    }

    @Test func nodesThatFailEquallyOftenGetNoProbation() throws {
        let cluster = try GrayCluster()
        for _ in 0..<8 {
            for node: UInt32 in 1...3 { cluster.freeze([node]) }
        }
        #expect(try cluster.node(1).probation.summary == "8 interruptions")
        #expect(!cluster.hasDecided("probation"), cluster.log)
    }

    @Test func anOperatorEndsAProbation() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.restart([3]) }
        var effects = ControllerEffects()
        func end() throws {
            try cluster.bench.controller.endProbation(
                of: "node-3", RequestID(1), now: cluster.bench.now, into: &effects)
        }
        try end()
        #expect(try cluster.node(3).probation.isIdle)
        #expect(throws: DatabaseError(.refused, "node-3 is not on probation")) { try end() }
    }

    @Test func aNodeOnProbationGetsReplicasOnlyAsALastResort() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.restart([1]) }
        func form(_ count: Int, _ room: ReplicaPlaces.Room) -> [UInt32] {
            var places = cluster.bench.controller.places(now: cluster.bench.now)
            return places.form(count: count, room: room).map(\.node.rawValue)
        }
        #expect(form(3, .beyondReserve) == [2, 3], "for balancing")
        #expect(form(3, .any) == [2, 3, 1], "for a new table")
    }

    @Test func aDrainPutsZonesBeforeProbation() {
        func target(spareZone: String, isDue: Bool = false, isOptional: Bool = false) -> UInt32? {
            var sites = ["a", "b", "c", spareZone].enumerated().map {
                ReplicaPlaces.Site(
                    node: NodeID(UInt32($0 + 1)), zone: $1, disks: [ReplicaPlaces.Disk()])
            }
            sites[2].objection = "is on probation"
            (sites[2].isLastResort, sites[2].isReplacementDue) = (true, isDue)
            sites[3].isSpare = true
            let places = ReplicaPlaces(sites, reservedPercent: 5)
            let wish = ReplicaPlaces.Wish(
                group: GroupID(1), preference: .share, beside: [NodeID(1), NodeID(2)])
            return (isOptional ? places.withinShares() : places).best(for: wish).place?.node
                .rawValue
        }
        #expect(target(spareZone: "a") == 3)
        #expect(target(spareZone: "c") == 4)
        #expect(target(spareZone: "a", isDue: true) == 4)
        #expect(target(spareZone: "a", isOptional: true) == nil)
    }

    @Test func detectionCanBeTurnedOff() throws {
        let cluster = try GrayCluster(isDetecting: false)
        cluster.stalled = [1: 880]
        for _ in 0..<3 { cluster.restart([3]) }
        #expect(!cluster.hasDecided("is ill") && !cluster.hasDecided("probation"), cluster.log)
    }
}
