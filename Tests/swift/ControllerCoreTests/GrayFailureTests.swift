// Nodes that are slower than their peers, or that keep failing.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit
@testable import GrayFailures

/// Three nodes with one group, which node 1 leads at first, and a spare. Transfers and elections succeed at once.
private final class GrayCluster {
    let bench: ControllerBench
    /// By node, in thousandths and in milliseconds.
    var stalled: [UInt32: UInt32] = [:]
    var logDelay: [UInt32: UInt64] = [:]
    var loopDelay = Nanoseconds.zero
    var reportsVitals = true
    /// The stall of whichever node leads.
    var leaderStall: UInt32 = 0
    /// CPU quotas by node, and how much of its quota a leader uses, in thousandths.
    var quotas: [UInt32: UInt32] = [:]
    var leaderQuotaUse: UInt32 = 0
    private(set) var leaders: [UInt32] = [1]
    var silent: [UInt32] = []
    /// The links, by sender and receiver, whose interruption ends with the next reports.
    private var interrupted: (UInt32, UInt32) -> Bool = { _, _ in false }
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

    /// `prepare` gets the milliseconds since the call, before each round of heartbeats.
    func run(seconds: Int, prepare: (Int) -> Void = { _ in }) {
        for beat in 0..<seconds * 5 {
            prepare(beat * 200)
            bench.now = bench.now + .milliseconds(200)
            for node: UInt32 in 1...4 where !silent.contains(node) {
                step(.heartbeat(connection(node), heartbeat(node, withLoad: beat % 5 == 4)))
            }
            step(.tick)
        }
    }

    /// Runs for `period` seconds, which begin with a stall of these nodes' disks. The other nodes write just before
    /// it, and then every so many milliseconds.
    func stall(
        _ nodes: [UInt32], milliseconds length: Int = 800, period: Int = 8,
        othersWriteEvery interval: Int = 200
    ) {
        run(seconds: period) { time in
            for node: UInt32 in 1...4 {
                let isStalled = nodes.contains(node) && time <= length
                logDelay[node] = UInt64(isStalled ? time : 2 + time / interval % 2)
            }
        }
    }

    func freeze(_ nodes: [UInt32]) {
        silent = nodes
        run(seconds: 1)
        silent = []
        run(seconds: 6)
    }

    /// Interrupts the connections to a node, or also those that it dials, which include its heartbeats.
    func flap(_ node: UInt32, isCutOff: Bool = false) {
        silent = isCutOff ? [node] : []
        run(seconds: 2)
        silent = []
        interrupted = { $1 == node || isCutOff && $0 == node }
        run(seconds: 1)
        interrupted = { _, _ in false }
        run(seconds: 4)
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
            register(node)
        }
        silent = []
        run(seconds: 4)
    }

    func changeController() throws {
        bench.controller = try Controller(
            settings: bench.controller.settings, snapshot: bench.store.snapshot, lease: LeaseID(2),
            clusterCandidate: 0xC2, now: bench.now)
        step(.start)
        step(.clock(1_800_000_000_000))
        for node: UInt32 in 1...4 { register(node) }
        run(seconds: 3)
    }

    func request(_ request: OperationRequest) { step(.operationRequest(RequestID(1), request)) }

    private func register(_ node: UInt32) {
        var registration = ControllerBench.registration(
            "node-\(node)", node: NodeID(node), cluster: 0xC1,
            incarnation: 1 + restarts[node, default: 0], isSpare: node == 4)
        registration.formatVersions = .supported()
        step(.register(connection(node), registration))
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
        var vitals = NodeVitals(
            cpu: leads ? 1_000 : 0, stalled: stalled[node] ?? (leads ? leaderStall : 0))
        if let quota = quotas[node] {
            (vitals.cpuLimit, vitals.quotaUse) = (quota, leads ? leaderQuotaUse : 0)
        }
        let disk = DiskReport(
            path: "/disk", state: logDelay[node, default: 0] > 500 ? .slow : .healthy,
            totalBytes: 1 << 40, freeBytes: 1 << 40, dataBytes: 0,
            logDelay: .milliseconds(logDelay[node] ?? 2))
        let replica = ControllerBench.report(
            replica: node, leads: leads, term: term, last: (term, 10))
        var load = LoadReport(groups: [], shards: [], vitals: reportsVitals ? vitals : nil)
        load.links = (1...4).filter { $0 != node }.map { peer in
            LinkMeasurement(
                peer: NodeID(peer), roundTrip: .microseconds(200), sent: 20,
                interruptionAge: interrupted(node, peer) ? .seconds(2) : .zero)
        }
        return NodeHeartbeat(
            node: NodeID(node), incarnation: 1 + restarts[node, default: 0], sequence: sequence,
            mapRevision: .none, loopDelay: loopDelay, disks: [disk],
            replicas: node == 4 ? [] : [replica],
            shards: [], load: withLoad ? load : nil)
    }
}

@Suite struct GrayFailureTests {
    // MARK: Comparison with peers

    @Test func leadersLeaveAStallingNodeAfterThreeReports() throws {
        let cluster = try GrayCluster()
        cluster.stalled = [1: 880, 2: 20]
        cluster.run(seconds: 3)
        #expect(cluster.leaders == [1, 2], cluster.log)
        #expect(Golden.mismatch(cluster.bench.store.notices(), "stalled process") == nil)
        cluster.stalled = [:]
        cluster.run(seconds: 14)
        #expect(try cluster.node(1).mayLead, cluster.log)
    }

    @Test func leadersLeaveADiskThatIsSlowerThanItsPeers() throws {
        let cluster = try GrayCluster()
        cluster.logDelay = [1: 200]
        cluster.run(seconds: 3)
        #expect(cluster.leaders == [1, 2], cluster.log)
        #expect(Golden.mismatch(cluster.bench.store.notices(), "slow disk") == nil)
    }

    @Test func isolatedStallsOfABusyNodeAreNoIllness() throws {
        let cluster = try GrayCluster()
        for _ in 0..<5 {
            (cluster.stalled, cluster.logDelay) = ([1: 450], [1: 450])
            cluster.run(seconds: 2)
            (cluster.stalled, cluster.logDelay) = ([:], [:])
            cluster.run(seconds: 4)
        }
        #expect(!cluster.hasDecided("is degraded"), cluster.log)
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
        #expect(!cluster.hasDecided("is degraded"), cluster.log)
    }

    @Test func aStallThatFollowsTheLeaderIsNotChased() throws {
        let cluster = try GrayCluster()
        cluster.leaderStall = 600
        cluster.run(seconds: 590)
        #expect(cluster.leaders == [1, 2], cluster.log)
        #expect(!cluster.hasDecided("node-2 is degraded"))
        // One more move checks that it was no coincidence.
        cluster.run(seconds: 60)
        #expect(cluster.leaders.count == 3 && !cluster.hasDecided("probation"), cluster.log)
    }

    @Test(arguments: [(200, 1_000, false), (120, 800, false), (50, 1_000, true), (200, 300, true)])
    func usingUpTheCommonCPUQuotaIsNoIllness(quota: Int, use: Int, isDegraded: Bool) throws {
        let cluster = try GrayCluster()
        cluster.quotas = [1: UInt32(quota), 2: 200, 3: 200]
        cluster.run(seconds: 2)
        (cluster.stalled, cluster.leaderQuotaUse) = ([1: 400], UInt32(use))
        cluster.run(seconds: 8)
        #expect(cluster.hasDecided("node-1 is degraded") == isDegraded, cluster.log)
    }

    @Test(arguments: [false, true]) func anOverloadDoesNotHideAWorseFailure(isDisk: Bool) throws {
        let cluster = try GrayCluster()
        cluster.leaderStall = 400
        cluster.run(seconds: 30)
        #expect(!cluster.hasDecided("node-2 is degraded"), cluster.log)
        if isDisk { cluster.logDelay = [2: 200] } else { cluster.stalled = [2: 880] }
        cluster.run(seconds: 3)
        #expect(cluster.hasDecided("node-2 is degraded"), cluster.log)
    }

    @Test func theLeadersOfAnIllNodeAreSharedOut() {
        var options = ClusterSimulation.Options()
        options.settings.groupsInitial = 12
        let simulation = ClusterSimulation(seed: 1, options)
        simulation.run(for: .seconds(4))
        simulation.faults[0].loopDelay = .seconds(2)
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

    // MARK: Stalls of the whole cluster

    /// Each node starts a write within a second of the stall's beginning, and repeats its duration for up to a second.
    @Test(arguments: [600, 1_200, 2_000, 3_000, 8_000])
    func aStallOfAllDisksTriggersNothing(milliseconds length: Int) throws {
        let cluster = try GrayCluster()
        let before = cluster.decisions
        var generator = SeededRandom(seed: UInt64(length))
        for _ in 0..<8 {
            let nodes = (1...4 as ClosedRange<UInt32>).map {
                (
                    id: $0, start: Int(generator.below(1_000)),
                    end: length + Int(generator.below(1_000))
                )
            }
            cluster.run(seconds: length / 1_000 + 9) { time in
                for node in nodes {
                    let delay = time < node.end ? min(time, length) - node.start : 0
                    cluster.logDelay[node.id] = UInt64(max(2, delay))
                }
            }
        }
        #expect(cluster.leaders == [1] && cluster.decisions == before, cluster.log)
    }

    @Test(arguments: [false, true], [[1, 2, 3, 4], [4, 3, 2, 1]] as [[UInt32]])
    func disksThatSlowDownAndRecoverInTurnTriggerNothing(isDetecting: Bool, order: [UInt32]) throws
    {
        let cluster = try GrayCluster(isDetecting: isDetecting)
        func reported() throws -> [Bool] {
            try cluster.node(1).slowDisks(patience: .seconds(30)).map(\.isIll)
        }
        cluster.run(seconds: 4) { cluster.logDelay[order[min(3, $0 / 600)]] = 550 }
        #expect(try reported() == [])
        cluster.run(seconds: 40)
        #expect(try reported() == [false])
        cluster.run(seconds: 10) { cluster.logDelay[order[min(3, $0 / 1_000)]] = nil }
        #expect(cluster.leaders == [1] && !cluster.hasDecided("is degraded"), cluster.log)
        #expect(cluster.replacement == nil)
    }

    @Test func aPauseOfTheWholeHostIsNoIllness() throws {
        let cluster = try GrayCluster()
        cluster.bench.now = cluster.bench.now + .seconds(2)
        cluster.run(seconds: 3) { cluster.loopDelay = $0 <= 200 ? .seconds(2) : .zero }
        #expect(cluster.leaders == [1] && !cluster.hasDecided("is degraded"), cluster.log)
    }

    @Test func aNewControllerDoesNotBlameTheFirstNodeThatReportsAStall() throws {
        let cluster = try GrayCluster()
        cluster.logDelay = [1: 3_000, 2: 3_000, 3: 3_000, 4: 3_000]
        try cluster.changeController()
        #expect(try cluster.node(1).isLive && !cluster.hasDecided("is degraded"), cluster.log)
    }

    @Test(arguments: [false, true]) func oneSlowDiskLosesItsLeaders(reportsVitals: Bool) throws {
        let cluster = try GrayCluster(isDetecting: false)
        cluster.reportsVitals = reportsVitals
        cluster.run(seconds: 3) { cluster.logDelay[1] = $0 % 600 == 400 ? 2 : 612 }
        #expect(cluster.leaders == [1, 2], cluster.log)
    }

    @Test func aDiskThatStaysSlowAfterASharedStallLosesItsLeaders() throws {
        let cluster = try GrayCluster(isDetecting: false)
        cluster.logDelay = [1: 600, 2: 600, 3: 600]
        cluster.run(seconds: 5)
        #expect(cluster.leaders == [1], cluster.log)
        cluster.logDelay = [1: 600]
        cluster.run(seconds: 7)
        #expect(cluster.leaders == [1, 2], cluster.log)
    }

    @Test func aHungDiskStandsOutAmongBusyOnes() throws {
        let cluster = try GrayCluster(isDetecting: false)
        cluster.run(seconds: 5) { cluster.logDelay = [1: UInt64($0), 2: 400, 3: 400] }
        #expect(cluster.leaders == [1, 2], cluster.log)
    }

    @Test(arguments: [nil, 2, 6_000] as [UInt64?])
    func aHungReadOnTheOnlyNodeWithReplicasStandsOut(spareDelay: UInt64?) {
        let nodes = Self.nodes(delays: [6_000] + (spareDelay.map { [$0] } ?? []), holders: 1)
        #expect(!nodes.isOutlier(NodeID(1), delay: .seconds(2), now: .origin))
        #expect(
            nodes.isOutlier(NodeID(1), delay: .seconds(6), now: .origin) == (spareDelay != 6_000))
    }

    @Test(arguments: [(333, true), (667, false)])
    func aLargeClusterIsSampledAcrossRacks(stalled: Int, isOutlier: Bool) {
        let nodes = Self.nodes(delays: (0..<1_000).map { $0 < stalled ? 2_000 : 2 }, holders: 1_000)
        #expect(nodes.isOutlier(NodeID(1), delay: .seconds(2), now: .origin) == isOutlier)
    }

    /// Nodes whose reads take so many milliseconds. The first `holders` of them have a replica.
    private static func nodes(delays: [UInt64], holders: Int) -> Nodes {
        var nodes = Nodes()
        for (index, delay) in delays.enumerated() {
            let id = NodeID(UInt32(index + 1))
            nodes.add(
                Node(
                    id: id, name: "node-\(id)", rpcAddress: "host:1", adminAddress: "host:2",
                    zone: "", isSpare: index >= holders, diskCount: 1), now: .origin)
            if index < holders { nodes.addReplica(GroupID(1), on: id) }
            let disk = DiskReport(
                path: "/disk", state: delay > 500 ? .slow : .healthy, totalBytes: 1, freeBytes: 1,
                dataBytes: 0, engineDelay: .milliseconds(delay))
            let heartbeat = NodeHeartbeat(
                node: id, incarnation: 1, sequence: 1, mapRevision: .none, loopDelay: .zero,
                disks: [disk], replicas: [], shards: [])
            nodes.update(id) {
                $0.hasReported = true
                $0.delays.add(heartbeat, silence: .zero, now: .origin)
            }
        }
        return nodes
    }

    // MARK: Short stalls that recur

    @Test(arguments: [600, 1_400], [4, 60])
    func theThirdShortStallOfOneDiskMovesItsLeaders(length: Int, period: Int) throws {
        let cluster = try GrayCluster()
        for _ in 0..<3 {
            #expect(cluster.leaders == [1], cluster.log)
            cluster.stall([1], milliseconds: length, period: period)
        }
        #expect(cluster.leaders == [1, 2], cluster.log)
        #expect(cluster.hasDecided("stalled 3 times in 5m (peer median: 0)"), cluster.log)
    }

    @Test(arguments: ["rare", "shared", "missed by idle peers", "in turn", "detection off"])
    func otherShortStallsTriggerNothing(kind: String) throws {
        let cluster = try GrayCluster(isDetecting: kind != "detection off")
        let before = cluster.decisions
        for round: UInt32 in 0..<(kind == "rare" ? 3 : 12) {
            switch kind {
            case "rare": cluster.stall([1], period: 160)
            case "shared": cluster.stall([1, 2, 3])
            case "missed by idle peers": cluster.stall([1], othersWriteEvery: 1_000)
            case "in turn": cluster.stall([1 + round % 3])
            default: cluster.stall([1])
            }
        }
        #expect(cluster.leaders == [1] && cluster.decisions == before, cluster.log)
    }

    // MARK: Slow nodes as the last choice

    @Test(arguments: [[4], [1, 2, 3, 4]] as [[UInt32]], [nil, "node-4"] as [String?])
    func anOperatorMayReplaceOntoASlowSpare(slow: [UInt32], named: String?) throws {
        let cluster = try GrayCluster()
        for node in slow { cluster.logDelay[node] = 600 }
        cluster.run(seconds: 4)
        #expect(try cluster.node(4).isDegraded == (slow == [4]))
        cluster.request(.replace(node: "node-1", group: GroupID(1), with: named))
        #expect(cluster.replacement?.new.node == NodeID(4), cluster.log)
    }

    @Test func repairUsesAnIllSpareForALostReplicaButNotForASlowOne() throws {
        let cluster = try GrayCluster()
        cluster.request(.configure(name: "repair.lost.max", value: "100"))
        cluster.logDelay = [3: 600, 4: 600]
        cluster.run(seconds: 40)
        #expect(
            cluster.replacement == nil && cluster.hasDecided("skipped node-4: is degraded"),
            cluster.log)
        cluster.silent = [3]
        cluster.run(seconds: 15)
        #expect(cluster.replacement?.new.node == NodeID(4), cluster.log)
    }

    @Test func anIllNodeJoinsANewGroupLastAndAnIllSpareStaysReserved() throws {
        let cluster = try GrayCluster()
        cluster.logDelay = [1: 600, 4: 600]
        cluster.run(seconds: 4)
        func form(isOptional: Bool) -> [UInt32] {
            var placer = cluster.bench.controller.records.placer(now: cluster.bench.now)
            return placer.form(
                count: 4, sparesKept: 1, space: .beyondReserve, isOptional: isOptional
            ).map(\.node.rawValue)
        }
        #expect(form(isOptional: true) == [2, 3])
        #expect(form(isOptional: false) == [2, 3, 1])
    }

    @Test func maintenanceMovesLeadersInASlowCluster() throws {
        let cluster = try GrayCluster()
        cluster.logDelay = [1: 600, 2: 600, 3: 600]
        cluster.run(seconds: 4)
        cluster.request(.maintenance(node: "node-1", for: .seconds(60)))
        cluster.run(seconds: 3)
        #expect(cluster.leaders == [1, 2], cluster.log)
    }

    // MARK: Links

    @Test(arguments: [false, true])
    func aFlappingNodeLeadsNothingUntilItIsStableAndKeepsItsReplicas(isCutOff: Bool) throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.flap(1, isCutOff: isCutOff) }
        #expect(
            cluster.hasDecided("1 network fault: its links to node-2, node-3, node-4"), cluster.log)
        let leaders = cluster.leaders
        for _ in 0..<20 { cluster.flap(1, isCutOff: isCutOff) }
        cluster.run(seconds: 80)
        #expect(
            try !cluster.node(1).mayLead && leaders.last != 1 && cluster.leaders == leaders,
            cluster.log)
        cluster.run(seconds: 10)
        #expect(try cluster.node(1).mayLead && cluster.replacement == nil, cluster.log)
        cluster.flap(1)
        #expect(cluster.hasDecided("node-1 is on probation for 2m"), cluster.log)
    }

    @Test func aNetworkProbationSurvivesAFailoverAndThenEnds() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.flap(3) }
        try cluster.changeController()
        #expect(try cluster.node(3).probation.isActive)
        #expect(try cluster.node(3).probation.summary == "1 network fault")
        cluster.run(seconds: 60)
        #expect(try cluster.node(3).mayLead, cluster.log)
    }

    @Test func anOperatorEndsANetworkProbationForGood() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.flap(3) }
        #expect(try cluster.node(3).probation.isActive)
        cluster.request(.endProbation(node: "node-3"))
        cluster.run(seconds: 5)
        #expect(try cluster.node(3).mayLead, cluster.log)
    }

    @Test func linksAreMeasuredButNotJudgedWithoutDetection() throws {
        let cluster = try GrayCluster(isDetecting: false)
        for _ in 0..<3 { cluster.flap(1) }
        let network = cluster.bench.controller.network
        #expect(
            network.matrix.link(from: NodeID(2), to: NodeID(1), now: cluster.bench.now)?
                .interruptions == 3)
        #expect(network.faults.isEmpty && cluster.leaders == [1])
    }

    // MARK: Probation

    @Test func probationGrowsAcrossChangesOfController() throws {
        let cluster = try GrayCluster()
        for crashes in 1...5 {
            cluster.restart([3])
            try cluster.changeController()
            #expect(try cluster.node(3).probation.isActive == (crashes > 1), cluster.log)
        }
        #expect(cluster.hasDecided("on probation for 8m, after 5 crashes"), cluster.log)
        #expect(try cluster.node(3).probation.isReplacementDue)
        cluster.run(seconds: 10)
        #expect(cluster.replacement?.old.node == NodeID(3), cluster.log)
        cluster.request(.endProbation(node: "node-3"))
        #expect(cluster.bench.store.durable.probations.isEmpty)
    }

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
        #expect(Golden.mismatch(replacement.reason, "replacement reason") == nil)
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
        func end() throws {
            var controller = cluster.bench.controller
            defer { cluster.bench.controller = controller }
            try controller.grayFailures.endProbation(
                of: "node-3", RequestID(1), &controller.records, &controller.outbox)
            controller.outbox.effects.removeAll()
        }
        try end()
        #expect(try cluster.node(3).probation.isIdle)
        #expect(
            throws: DatabaseError(
                .refused,
                "node-3 is not on probation (the restriction of a node that failed repeatedly)")
        ) { try end() }
    }

    @Test func aNodeOnProbationGetsReplicasOnlyAsALastResort() throws {
        let cluster = try GrayCluster()
        for _ in 0..<2 { cluster.restart([1]) }
        func form(_ count: Int, _ space: ReplicaPlacer.SpaceRequirement) -> [UInt32] {
            var placer = cluster.bench.controller.records.placer(now: cluster.bench.now)
            return placer.form(count: count, space: space).map(\.node.rawValue)
        }
        #expect(form(3, .beyondReserve) == [2, 3], "for balancing")
        #expect(form(3, .any) == [2, 3, 1], "for a new table")
    }

    @Test func aDrainPutsZonesBeforeProbation() {
        func target(spareZone: String, isDue: Bool = false, isOptional: Bool = false) -> UInt32? {
            var sites = ["a", "b", "c", spareZone].enumerated().map {
                ReplicaPlacer.Site(
                    node: NodeID(UInt32($0 + 1)), zone: $1, disks: [ReplicaPlacer.Disk()])
            }
            sites[2].objection = "is on probation"
            (sites[2].isLastResort, sites[2].isReplacementDue) = (true, isDue)
            sites[3].isSpare = true
            let placer = ReplicaPlacer(sites, reservedPercent: 5)
            let wish = ReplicaPlacer.Constraints(
                group: GroupID(1), preference: .share, beside: [NodeID(1), NodeID(2)])
            return (isOptional ? placer.withinShares() : placer).best(for: wish).place?.node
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
        #expect(!cluster.hasDecided("is degraded") && !cluster.hasDecided("probation"), cluster.log)
    }
}
