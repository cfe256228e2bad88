import KVBase
import Testing

@testable import NodeCore

@Suite struct PeerStrainsTests {
    private var peers = PeerStrains()
    private let start = Instant.origin + .seconds(1)

    /// Node 3 both follows and leads this node.
    private mutating func reports(_ own: StrainReport) -> [String] {
        peers.reports(
            of: own, followers: { [3, 2, 3].map { NodeID($0) } },
            leaders: { [4, 3].map { NodeID($0) } }
        ).map { "\($0.peer.rawValue): \($0.report.strain) \($0.report.disturbsClients)" }
    }

    @Test mutating func followersHearOfStrainAndLeadersOfBackgroundWork() {
        let sent = [
            reports(StrainReport()), reports(StrainReport(strain: 70, disturbsClients: true)),
            reports(StrainReport()), reports(StrainReport()),
        ]
        #expect(
            sent == [
                [], ["2: 70 false", "3: 70 true", "4: 0 true"], ["2: 0 false", "3: 0 false"], [],
            ])
    }

    @Test mutating func theHighestReportCountsUntilItIsReplacedOrExpires() {
        peers.receive(StrainReport(strain: 300), from: NodeID(2), now: start)
        peers.receive(StrainReport(strain: 40), from: NodeID(3), now: start)
        var highest = [peers.highest(now: start)]
        peers.receive(StrainReport(), from: NodeID(2), now: start)
        highest.append(peers.highest(now: start + .seconds(1)))
        highest.append(peers.highest(now: start + .seconds(2)))
        #expect(highest == [300, 40, 0])
    }
}
