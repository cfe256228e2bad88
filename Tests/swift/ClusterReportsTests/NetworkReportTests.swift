// The findings and views of links between nodes.

import AdminAPI
import HealthCore
import KVBase
import ShardCore
import Testing

@testable import ClusterReports
@testable import ControllerCore
@testable import ControllerKit

@Suite struct NetworkReportTests {
    /// A cluster in which these links, given by the numbers in the nodes' names, were interrupted twice.
    private func views(nodes count: Int = 3, flapping: (Int, Int) -> Bool) throws -> ClusterViews {
        let bench = try ControllerBench.threeNodes { _ in }
        for node in 1...count where node > 3 {
            bench.register(UInt64(node), ControllerBench.registration("node-\(node)"))
        }
        var (controller, now) = (bench.controller, bench.now)
        let ids = controller.nodes.elements.map(\.record.id)
        for _ in 0..<2 {
            now = now + .seconds(7)
            for (from, id) in ids.enumerated() {
                let reports = ids.enumerated().map { to, peer in
                    LinkMeasurement(
                        peer: peer, roundTrip: .microseconds(250), sent: 20,
                        interruptionAge: flapping(from + 1, to + 1) ? .seconds(3) : .zero)
                }
                controller.network.observe(reports, from: id, now: now)
            }
        }
        _ = controller.network.judge(now: now) { ids }
        return ClusterViews(controller: controller, now: now, wallClockNanoseconds: 1 << 60)
    }

    @Test func aFaultNamesOneNodeAndExplainsItsEffects() throws {
        let found = try views { $1 == 2 }.networkFindings()
        #expect(found.map(\.subjects) == [[.node("node-2")]])
        #expect(
            found.first?.text
                == "the network of node-2 flaps: its links to node-1, node-3 show up to 2 interruptions in 5 minutes"
        )
        func effect(_ code: FindingCode, _ about: Subject...) -> Finding {
            Finding(code, .warning, about: about, text: "", advice: "")
        }
        let effects = [
            effect(.highLatency), effect(.replicaLagging, .node("node-2")),
            effect(.nodeOnProbation, .node("node-2")), effect(.nodeUnreachable, .node("node-3")),
        ]
        var tracker = HealthTracker()
        let ranked = tracker.report(effects + found, now: .origin, wallClock: 1_000_000).findings
        #expect(ranked.first?.code == .networkUnreliable)
        #expect(
            Set(ranked.filter { $0.causedBy == .networkUnreliable }.map(\.code)) == [
                .highLatency, .replicaLagging, .nodeOnProbation,
            ])
    }

    @Test func aSingleLinkNamesBothEnds() throws {
        let found = try views { $0 == 1 && $1 == 3 }.networkFindings()
        #expect(found.map(\.subjects) == [[.node("node-1"), .node("node-3")]])
        #expect(
            found.first?.text == "the link from node-1 to node-3 shows 2 interruptions in 5 minutes"
        )
    }

    @Test func theMatrixOfALargeClusterIsBoundedAndShowsTheFault() throws {
        let views = try views(nodes: 20) { $1 == 20 }
        let matrix = try views.links(of: nil)
        #expect(
            matrix.nodes.count == 16 && matrix.omittedNodes == 4 && matrix.links.count == 16 * 15)
        #expect(matrix.faultyNodes == ["node-20"])
        #expect(
            matrix.links.filter { $0.state == "flapping" }.map(\.to)
                == Array(repeating: "node-20", count: 15))
        let own = try views.links(of: "node-19").links
        #expect(own.count == 2 * 19 && own.allSatisfy { $0.roundTripMicros == 250 })
        #expect(throws: DatabaseError.self) { try views.links(of: "node-21") }
    }
}
