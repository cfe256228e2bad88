// The findings and views of links between nodes.

import AdminAPI
import HealthCore
import KVBase
import ShardCore
import Testing

@testable import ClusterReports
@testable import ControllerCore
@testable import ControllerKit
@testable import GrayFailures

@Suite struct NetworkReportTests {
    /// A cluster in which these links, given by the ids of their ends, were interrupted twice.
    private func views(nodes count: Int = 3, flapping: (Int, Int) -> Bool) throws -> ClusterViews {
        var options = ClusterSimulation.Options()
        options.nodes = count
        let cluster = ClusterSimulation(seed: 1, options)
        cluster.run(for: .seconds(2))
        var controller = try cluster.views().controller
        var (now, network) = (cluster.now, controller.network)
        let ids = controller.nodes.elements.map(\.record.id)
        for _ in 0..<2 {
            now = now + .seconds(7)
            for (from, id) in ids.enumerated() {
                let reports = ids.enumerated().map { to, peer in
                    LinkMeasurement(
                        peer: peer, roundTrip: .microseconds(250), sent: 20,
                        interruptionAge: flapping(from + 1, to + 1) ? .seconds(3) : .zero)
                }
                network.observe(reports, from: id, now: now)
            }
        }
        _ = network.judge(now: now) { ids }
        controller.grayFailures = GrayFailureDetector(network: network)
        return ClusterViews(controller: controller, now: now, wallClockNanoseconds: 1 << 60)
    }

    @Test func aFaultNamesOneNodeAndExplainsItsEffects() throws {
        let views = try self.views { $1 == 2 }
        let found = views.networkFindings()
        #expect(found.map(\.subjects) == [[.node(views.nodeName(NodeID(2)))]])
        #expect(
            found.first?.text
                == "the network of \(views.nodeName(NodeID(2))) flaps: its links to \(views.nodeName(NodeID(1))), \(views.nodeName(NodeID(3))) show up to 2 interruptions in 5 minutes"
        )
        func effect(_ code: FindingCode, _ about: Subject...) -> Finding {
            Finding(code, .warning, about: about, text: "", advice: "")
        }
        let effects = [
            effect(.highLatency), effect(.replicaLagging, .node(views.nodeName(NodeID(2)))),
            effect(.nodeOnProbation, .node(views.nodeName(NodeID(2)))),
        ]
        var tracker = HealthTracker()
        let ranked = tracker.report(effects + found, now: .origin, wallClock: 1_000_000).findings
        #expect(ranked.first?.code == .networkUnreliable)
        #expect(
            Set(ranked.filter { $0.causedBy == .networkUnreliable }.map(\.code)) == [
                .highLatency, .replicaLagging, .nodeOnProbation,
            ])
        let unrelated = effect(.nodeUnreachable, .node(views.nodeName(NodeID(3))))
        let both = tracker.report([unrelated] + found, now: .origin, wallClock: 1_000_000).findings
        #expect(try #require(both.first { $0.code == .nodeUnreachable }).causedBy == nil)
    }

    @Test func aSingleLinkNamesBothEnds() throws {
        let views = try self.views { $0 == 1 && $1 == 3 }
        let found = views.networkFindings()
        #expect(
            found.map(\.subjects) == [
                [.node(views.nodeName(NodeID(1))), .node(views.nodeName(NodeID(3)))]
            ])
        #expect(
            found.first?.text
                == "the link from \(views.nodeName(NodeID(1))) to \(views.nodeName(NodeID(3))) shows 2 interruptions in 5 minutes"
        )
    }

    @Test func theMatrixOfALargeClusterIsBoundedAndShowsTheFault() throws {
        let views = try self.views(nodes: 20) { $1 == 20 }
        let matrix = try views.links(of: nil)
        #expect(
            matrix.nodes.count == 16 && matrix.omittedNodes == 4 && matrix.links.count == 16 * 15)
        #expect(matrix.faultyNodes == [views.nodeName(NodeID(20))])
        #expect(
            matrix.links.filter { $0.state == "flapping" }.map(\.to)
                == Array(repeating: views.nodeName(NodeID(20)), count: 15))
        let own = try views.links(of: views.nodeName(NodeID(19))).links
        #expect(own.count == 2 * 19 && own.allSatisfy { $0.roundTripMicros == 250 })
        #expect(throws: DatabaseError.self) { try views.links(of: "nobody") }
    }
}
