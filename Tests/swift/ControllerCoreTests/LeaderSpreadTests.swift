// Which replicas may receive leaders when those are spread.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct LeaderSpreadTests {
    typealias Bench = ControllerBench

    private func transfers(_ effects: [ControllerEffect]) -> [ReplicaID] {
        effects.commands.compactMap {
            if case .transferLeadership(_, let to) = $0.action { to } else { nil }
        }
    }

    /// Else they take no writes while they wait for one that cannot take over.
    @Test func leadersGoToFollowersThatAnswerThem() throws {
        let (moved, onNode2) = try spread(isNode2Silent: true)
        #expect(!moved.isEmpty)
        #expect(!moved.contains(where: onNode2.contains))
    }

    @Test func leadersAreNotSpreadWhileAReplicaCatchesUp() throws {
        func stay(_ role: MemberReport.Role, sent: UInt64?) throws -> Bool {
            let member = MemberReport(
                replica: ReplicaID(3), role: role, match: LogIndex(10), snapshotBytes: sent)
            return try spread(members: [member]).moved.isEmpty
        }
        #expect(try stay(.voter, sent: 1_000))
        #expect(try stay(.learner, sent: nil))
        #expect(try !stay(.voter, sent: nil))
    }

    /// To whom leaders are moved when node 1 leads all groups, and the replicas on node 2.
    private func spread(
        isNode2Silent: Bool = false, members: [MemberReport] = []
    ) throws -> (moved: [ReplicaID], onNode2: [ReplicaID]) {
        var settings = ControllerSettings(name: "controller-1")
        settings.groupsInitial = 3
        let bench = try Bench(settings)
        bench.step(.clock(1_800_000_000_000))
        for node: UInt32 in 1...3 {
            bench.register(UInt64(node), Bench.registration("node-\(node)"))
        }
        func replicas(on node: NodeID) -> [ReplicaID] {
            bench.controller.groups.elements.compactMap { group in
                group.placementIndex(node: node).map { group.record.placements[$0].replica }
            }
        }
        func beatAll(leader: UInt32?) -> [ControllerEffect] {
            (1...3 as ClosedRange<UInt32>).flatMap { node in
                bench.beat(
                    UInt64(node), node: node,
                    bench.controller.groups.elements.compactMap { group in
                        guard let index = group.placementIndex(node: NodeID(node)) else {
                            return nil
                        }
                        var report = Bench.report(
                            group: group.record.id.rawValue,
                            replica: group.record.placements[index].replica.rawValue,
                            leads: node == leader, term: leader == nil ? 0 : 1,
                            last: leader == nil ? (0, 0) : (1, 10))
                        if node == leader { report.members = members }
                        return report
                    },
                    silentFollowers: node == leader && isNode2Silent ? replicas(on: NodeID(2)) : [])
            }
        }
        for _ in 0..<8 {
            _ = beatAll(leader: nil)
            bench.pass(.milliseconds(100))
        }
        var effects = beatAll(leader: 1)
        for _ in 0..<120 {
            effects += bench.pass(.milliseconds(100))
            effects += beatAll(leader: 1)
        }
        return (transfers(effects), replicas(on: NodeID(2)))
    }
}
