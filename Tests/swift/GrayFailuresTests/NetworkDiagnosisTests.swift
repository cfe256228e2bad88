// Which node, if any, is at fault for lossy and flapping links.

import KVBase
import ShardCore
import Testing

@testable import GrayFailures

/// Nodes that report once a second, with random loss. Node 1 leads, so its links are busy and the others are idle.
private final class Network {
    typealias Link = (UInt32, UInt32) -> Bool

    var diagnosis = NetworkDiagnosis()
    var now = Instant.origin + .seconds(1_000)
    var isBusy: Link
    /// Every node that has been at fault.
    private(set) var blamed: Set<UInt32> = []
    private let nodes: [UInt32]
    private var random: SeededRandom

    init(nodes count: UInt32, seed: UInt64 = 1, isBusy: @escaping Link = { $0 == 1 || $1 == 1 }) {
        self.isBusy = isBusy
        (nodes, random) = (Array(1...count), SeededRandom(seed: seed))
        run(seconds: 30)
    }

    var faulty: [UInt32] { diagnosis.faults.elements.map(\.node.rawValue) }

    func run(
        seconds: Int, lossPermille: UInt64 = 100, lossy: Link = { _, _ in false },
        interrupted: Link = { _, _ in false }
    ) {
        for _ in 0..<seconds {
            now = now + .seconds(1)
            for from in nodes {
                let reports = nodes.filter { $0 != from }.map { to in
                    let sent = isBusy(from, to) ? 21 : 1
                    let lost =
                        lossy(from, to)
                        ? (0..<sent).count { _ in random.below(1_000) < lossPermille } : 0
                    return LinkMeasurement(
                        peer: NodeID(to), roundTrip: .microseconds(200), sent: UInt32(sent),
                        lost: UInt32(lost),
                        interruptionAge: interrupted(from, to) ? .seconds(3) : .zero)
                }
                diagnosis.observe(reports, from: NodeID(from), now: now)
            }
            _ = diagnosis.judge(now: now) { nodes.map { NodeID($0) } }
            blamed.formUnion(faulty)
        }
    }

    /// The links recover, and `pause` seconds pass.
    func flap(pause: Int = 6, _ links: Link) {
        run(seconds: 1, interrupted: links)
        run(seconds: pause)
    }

    func restart(_ node: UInt32) {
        diagnosis.forget(NodeID(node), among: nodes.map { NodeID($0) }, now: now)
    }
}

@Suite struct NetworkDiagnosisTests {
    @Test(arguments: [(3, 60), (4, 30), (12, 15)] as [(UInt32, Int)], [false, true])
    func aLossyNodeIsNamed(size: (nodes: UInt32, seconds: Int), isInboundOnly: Bool) throws {
        let network = Network(nodes: size.nodes)
        network.run(seconds: size.seconds, lossy: { $1 == 1 || !isInboundOnly && $0 == 1 })
        #expect(network.blamed == [1] && network.diagnosis.unattributed.isEmpty)
        let fault = try #require(network.diagnosis.faults[NodeID(1)])
        #expect(fault.peers.count == Int(size.nodes) - 1 && (30...150).contains(fault.lossPermille))
    }

    /// Node 1 has eight busy links, and every other node has about a hundred.
    @Test(arguments: [false, true])
    func aQuietNodeOfALargeClusterIsNamedUnlessAllLosePackets(isEverywhere: Bool) {
        let network = Network(nodes: 100, isBusy: { min($0, $1) > 1 || max($0, $1) <= 9 })
        network.run(
            seconds: 15, lossPermille: isEverywhere ? 30 : 100,
            lossy: { isEverywhere || $0 == 1 || $1 == 1 })
        let expected: Set<UInt32> = isEverywhere ? [] : [1]
        #expect(network.blamed == expected)
    }

    @Test func aNodeStaysAtFaultWithOneBusyLinkAndRecoversAfterTheWindow() {
        let network = Network(nodes: 4)
        network.run(seconds: 30, lossy: { $1 == 1 })
        network.isBusy = { $0 == 2 || $1 == 2 }
        network.run(seconds: 120, lossy: { $0 == 2 && $1 == 1 })
        #expect(network.faulty == [1] && network.diagnosis.faults[NodeID(1)]?.peers == [NodeID(2)])
        network.run(seconds: 20)
        #expect(network.faulty == [1])
        network.run(seconds: 10)
        #expect(network.faulty.isEmpty && network.diagnosis.unattributed.isEmpty)
    }

    @Test func aSingleBadLinkIsNoNodesFault() {
        let network = Network(nodes: 4)
        network.run(seconds: 60, lossy: { $0 + $1 == 3 })
        for _ in 0..<5 { network.flap { $0 + $1 == 3 } }
        #expect(network.blamed.isEmpty)
        #expect(network.diagnosis.unattributed == [LinkMatrix.Pair(NodeID(1), NodeID(2))])
    }

    /// The leader's links show the loss long before the idle ones do.
    @Test(arguments: [3, 5] as [UInt32], [10, 30, 100] as [UInt64])
    func lossEverywhereIsRarelyBlamedOnTheLeader(nodes: UInt32, lossPermille: UInt64) {
        let wrong = (1...20).count { seed in
            let network = Network(nodes: nodes, seed: UInt64(seed))
            network.run(seconds: 120, lossPermille: lossPermille, lossy: { _, _ in true })
            #expect(
                lossPermille < 30 || !network.diagnosis.unattributed.isEmpty
                    || !network.faulty.isEmpty)
            return !network.blamed.isEmpty
        }
        #expect(wrong <= 1)
    }

    @Test func rareLossAndShortBurstsAreNotReported() {
        let network = Network(nodes: 4)
        network.run(seconds: 300, lossPermille: 1, lossy: { _, _ in true })
        network.run(seconds: 30)
        network.run(seconds: 4, lossPermille: 500, lossy: { $1 == 1 })
        #expect(network.blamed.isEmpty && network.diagnosis.unattributed.isEmpty)
    }

    @Test func aHealthyLeaderIsNotBlamedForTwoLossyFollowers() {
        let network = Network(nodes: 9)
        network.isBusy = { min($0, $1) == 1 && max($0, $1) <= 3 }
        network.run(seconds: 120, lossy: { [2, 3].contains($0) || [2, 3].contains($1) })
        #expect(network.blamed == [2, 3])
    }

    /// Zones have three nodes each, and the uplink of the first is bad.
    @Test(arguments: [(6, []), (9, [1, 2, 3])] as [(UInt32, Set<UInt32>)], [false, true])
    func aZoneIsAtFaultOnlyAgainstAMajority(size: (nodes: UInt32, blamed: Set<UInt32>), flaps: Bool)
    {
        let network = Network(nodes: size.nodes)
        network.isBusy = { _, _ in true }
        let crosses: Network.Link = { ($0 <= 3) != ($1 <= 3) }
        network.run(seconds: 30)
        if flaps {
            for _ in 0..<4 { network.flap(crosses) }
        } else {
            network.run(seconds: 60, lossy: crosses)
        }
        #expect(network.blamed == size.blamed)
    }

    @Test(arguments: [(6, true), (200, true), (400, false)])
    func theSecondInterruptionInFiveMinutesNamesANode(pause: Int, isNamed: Bool) {
        let network = Network(nodes: 3)
        network.flap(pause: pause) { $1 == 3 }
        #expect(network.blamed.isEmpty && network.diagnosis.unattributed.isEmpty)
        network.flap { $1 == 3 }
        #expect(network.faulty == (isNamed ? [3] : []))
        network.run(seconds: 30)
        #expect(network.faulty.isEmpty)
    }

    @Test func interruptionsEverywhereAreNoNodesFaultEvenIfItsLinksRecoverFirst() {
        let network = Network(nodes: 4)
        for _ in 0..<6 {
            network.flap(pause: 2) { $0 == 1 || $1 == 1 }
            network.flap { $0 != 1 && $1 != 1 }
        }
        #expect(network.blamed.isEmpty && network.diagnosis.unattributed.count == 6)
    }

    /// Peers report the outage of a rebooted machine before or after the node has registered again.
    @Test(arguments: [false, true])
    func rebootsAreNotInterruptions(isReportedFirst: Bool) {
        let network = Network(nodes: 3)
        for _ in 0..<4 {
            if !isReportedFirst { network.restart(3) }
            network.flap(pause: 0) { $1 == 3 }
            if isReportedFirst { network.restart(3) }
            network.run(seconds: 10)
        }
        let link = network.diagnosis.matrix.link(from: NodeID(1), to: NodeID(3), now: network.now)
        #expect(network.blamed.isEmpty && link?.interruptions == 0)
    }

    @Test func theBadLinksOfALargeNetworkAreBounded() {
        let ids: [NodeID] = (UInt32(1)...100).map { NodeID($0) }
        let reports = ids.map {
            LinkMeasurement(peer: $0, roundTrip: nil, interruptionAge: .seconds(3))
        }
        let now = Instant.origin + .seconds(1_000)
        var diagnosis = NetworkDiagnosis()
        for id in ids + ids { diagnosis.observe(reports, from: id, now: now) }
        _ = diagnosis.judge(now: now) { ids }
        #expect(diagnosis.faults.isEmpty && diagnosis.unattributed.count == LinkMatrix.troubledMax)
    }

    @Test func absurdReportsDoNotOverflow() {
        let network = Network(nodes: 3)
        network.run(seconds: 8, lossy: { $1 == 1 })
        let report = LinkMeasurement(peer: NodeID(1), roundTrip: nil, sent: .max, lost: .max)
        for _ in 0..<5_000 {
            network.diagnosis.observe([report], from: NodeID(2), now: network.now)
        }
        let link = network.diagnosis.matrix.link(from: NodeID(2), to: NodeID(1), now: network.now)
        #expect(link?.lossPermille == 1_000)
    }
}
