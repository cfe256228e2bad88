// The rules of the fleet model, without a controller.

import ControllerCore
import KVBase
import ShardCore
import Testing

@testable import FleetCore

@Suite struct FleetTests {
    private static let id = GroupID(1)
    private static let placements = (1...4 as ClosedRange<UInt32>).map {
        Placement(replica: ReplicaID($0), node: NodeID($0), disk: 0)
    }
    private static let group = Group(
        id: id, engine: .lsm, placements: Array(placements[..<3]), state: .active)

    /// Node 0 leads a group on nodes 0 to 2, in term 1. Node 3 is empty.
    private static func fleet(_ timings: FleetTimings?) -> Fleet {
        var fleet = Fleet(timings: timings)
        for (node, placement) in placements.enumerated() {
            fleet.nodes.append(
                SimulatedNode(
                    name: "\(node)", zone: "", isSpare: false, rpcAddress: "", adminAddress: "",
                    disks: []))
            fleet.admit(node, as: placement.node, cluster: 1)
            if node < 3 { fleet.expect(.createReplica(group, placement.replica), on: node) }
        }
        fleet.expect(.nominate(id, ReplicaID(1), Term(1)), on: 0)
        return fleet
    }

    @Test(arguments: [FleetTimings.atOnce, nil]) func unsafeCommandsAreRejected(
        timings: FleetTimings?
    ) {
        var fleet = Self.fleet(timings)
        fleet.expect(.nominate(Self.id, ReplicaID(2), Term(1)), on: 1, .fenced)
        fleet.expect(.addLearner(Self.id, Self.placements[3]), on: 1, .notLeader)
        fleet.expect(.removeLearner(Self.id, ReplicaID(2)), on: 0, .refused)
        fleet.expect(.removeReplica(Self.id, ReplicaID(1), reason: ""), on: 0, .refused)
        fleet.expect(.createLearner(Self.group, Self.placements[3]), on: 0, .refused)
        fleet.expect(.createLearner(Self.group, Self.placements[3]), on: 3)
        fleet.expect(.nominate(Self.id, ReplicaID(4), Term(2)), on: 3, .refused)
        fleet.expect(.replaceVoters(Self.id, Array(Self.placements[1...])), on: 0, .refused)
        fleet.expect(.removeReplica(Self.id, ReplicaID(4), reason: ""), on: 3)
        fleet.expect(.createLearner(Self.group, Self.placements[3]), on: 3, .fenced)
        #expect(fleet.nodes.map(\.leads) == [[Self.id], [], [], []])
    }

    @Test func aReplacedLeaderHandsOverWithoutAnOutage() {
        var fleet = Self.fleet(.atOnce)
        fleet.expect(.createLearner(Self.group, Self.placements[3]), on: 3)
        fleet.expect(.addLearner(Self.id, Self.placements[3]), on: 0)
        fleet.expect(.replaceVoters(Self.id, Array(Self.placements[1...])), on: 0)
        #expect(fleet.nodes.map(\.leads) == [[], [Self.id], [], []])
        #expect(fleet.outages == [])
    }

    @Test func aCandidateThatMissedEntriesLoses() {
        var fleet = Self.fleet(nil)
        fleet.nodes[2].isDeaf = true
        fleet.expect(.mark(Self.id), on: 0)
        fleet.stop(0)
        fleet.expect(.nominate(Self.id, ReplicaID(3), Term(2)), on: 2)
        #expect(fleet.groups[Self.id]?.leaderNode == nil)
        fleet.expect(.nominate(Self.id, ReplicaID(2), Term(3)), on: 1)
        #expect(fleet.groups[Self.id]?.leaderNode == 1)
    }

    @Test func aLeaderInTheMinorityStepsDown() {
        var fleet = Self.fleet(nil)
        fleet.nodes[0].side = 1
        #expect(fleet.heartbeat(of: 0).silentFollowers == [ReplicaID(2), ReplicaID(3)])
        fleet.checkQuorum(Self.id)
        fleet.expect(.nominate(Self.id, ReplicaID(1), Term(2)), on: 0)
        #expect(fleet.outages == [SimulatedOutage(group: Self.id, from: fleet.now, to: nil)])
    }

    @Test func aFollowerOnASlowLinkFallsBehindAndCatchesUp() {
        var fleet = Self.fleet(.atOnce)
        func backlogs() -> [UInt64] {
            let report = fleet.heartbeat(of: 0).replicas[0]
            return report.members.map { report.lastIndex.rawValue - $0.match.rawValue }
        }
        fleet.setLink(of: 2, percent: 25)
        fleet.replicate(100, in: Self.id, catchUp: 50)
        #expect(backlogs() == [0, 0, 75])
        fleet.expect(.transferLeadership(Self.id, to: ReplicaID(3)), on: 0)
        #expect(fleet.groups[Self.id]?.leaderNode == 0)

        // Without the other follower, the group commits only what the slow link carries.
        fleet.stop(1)
        fleet.replicate(100, in: Self.id, catchUp: 50)
        #expect(backlogs() == [0, 25, 75])
        fleet.setLink(of: 2, percent: 100)
        fleet.replicate(100, in: Self.id, catchUp: 50)
        #expect(backlogs() == [0, 125, 25])
    }

    @Test func linksReportLossAndEachInterruptionOnce() {
        var fleet = Self.fleet(.atOnce)
        func report(after seconds: UInt64) -> [LinkMeasurement] {
            fleet.advance(by: .seconds(seconds))
            guard let since = fleet.links.beginReport(of: 0, now: fleet.now) else { return [] }
            return fleet.links.report(
                of: 0, since: since, partners: [1, 2], among: fleet.nodes, now: fleet.now)
        }
        #expect(report(after: 1) == [])
        fleet.setLink(of: 1, percent: 25)
        fleet.links.setDown(2, true, now: fleet.now)
        let during = report(after: 3)
        #expect(
            during.map(\.lost) == [150, 0, 0]
                && during.map { $0.roundTrip != nil } == [true, false, true])
        fleet.setLink(of: 1, percent: 100)
        fleet.links.setDown(2, false, now: fleet.now)
        #expect(report(after: 1).map(\.interruptionAge) == [.zero, .seconds(4), .zero])
        #expect(report(after: 1).map(\.interruptionAge) == [.zero, .zero, .zero])
        #expect(report(after: 300) == [])
    }

    @Test func aFailedReplicaDoesNotVoteInAForecast() throws {
        var copy = SampleCluster.copy(of: SampleCluster.fleet(spares: 0))
        for slot in copy.members[2].heartbeat.replicas.indices {
            copy.members[2].heartbeat.replicas[slot].state = .failed
        }
        var question = Question()
        (question.nodes, question.seconds) = (["node-0"], 5)
        let forecast = try Forecaster.forecast(question, about: copy, SampleCluster.controllers)
        #expect(forecast.outages.filter { $0.lasts == nil }.flatMap(\.groups) == [1, 2])
    }
}

extension Fleet {
    fileprivate mutating func expect(
        _ action: NodeCommand.Action, on node: Int, _ code: ErrorCode? = nil,
        sourceLocation: SourceLocation = #_sourceLocation
    ) {
        let outcome = execute(NodeCommand(id: 1, action: action), on: node)
        #expect(outcome.error?.code == code, sourceLocation: sourceLocation)
    }
}
