// Nodes whose wall clock is ahead lead only what nobody else can.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct ClockTests {
    typealias Bench = ControllerBench

    /// Heartbeats of three nodes, all with equal logs, of which `leader` leads.
    @discardableResult
    private func beat(
        _ bench: Bench, leader: UInt32, term: UInt64 = 1, silent: [ReplicaID] = []
    ) -> [ControllerEffect] {
        (1...3 as ClosedRange<UInt32>).flatMap { node in
            bench.beat(
                UInt64(node), node: node,
                [Bench.report(replica: node, leads: node == leader, term: term, last: (term, 10))],
                silentFollowers: node == leader ? silent : [])
        }
    }

    /// To whom the leader is asked to hand over while a second passes, in which the controller looks once.
    private func successors(
        _ bench: Bench, leader: UInt32, term: UInt64 = 1, silent: [ReplicaID] = [],
        ahead: [ConnectionID]
    ) -> [ReplicaID] {
        var effects: [ControllerEffect] = []
        for _ in 0..<10 {
            effects += beat(bench, leader: leader, term: term, silent: silent)
            effects += bench.step(.clocksAhead(ahead))
            effects += bench.pass(.milliseconds(100))
        }
        return transfers(effects)
    }

    private func transfers(_ effects: [ControllerEffect]) -> [ReplicaID] {
        effects.commands.compactMap {
            if case .transferLeadership(_, let to) = $0.action { to } else { nil }
        }
    }

    @Test func aNodeWhoseClockIsAheadIsNominatedLast() throws {
        let bench = try Bench.threeNodes()
        bench.step(.clocksAhead([ConnectionID(2)]))
        // Node 2 has the lower number, and was a little further when it was heard last.
        bench.beat(2, node: 2, [Bench.report(replica: 2, term: 1, last: (1, 12))])
        var effects = bench.step(.connectionClosed(ConnectionID(1)))
        #expect(effects.nominations.map(\.replica) == [ReplicaID(3)])
        // It lacks what node 2 has, and cannot win.
        bench.now = bench.now + .milliseconds(20)
        effects = bench.beat(3, node: 3, [Bench.report(replica: 3, term: 2, last: (1, 10))])
        effects += bench.beat(2, node: 2, [Bench.report(replica: 2, term: 2, last: (1, 12))])
        effects += bench.pass(.milliseconds(40))
        #expect(effects.nominations.map(\.replica) == [ReplicaID(2)])
    }

    @Test func leadersLeaveANodeWhoseClockIsAhead() throws {
        let bench = try Bench.threeNodes()
        // Nobody is better: it is the controller's clock that is wrong.
        #expect(successors(bench, leader: 1, ahead: all).isEmpty)
        #expect(successors(bench, leader: 1, ahead: [all[0], all[1]]) == [ReplicaID(3)])
        #expect(successors(bench, leader: 3, term: 2, ahead: [all[0], all[1]]).isEmpty)
        // Nobody puts it there again.
        func transfer() throws {
            _ = try bench.controller.records.planTransfer(of: GroupID(1), to: "node-1")
        }
        let error = #expect(throws: DatabaseError.self) { try transfer() }
        #expect(error?.message.contains("clock") == true)
        for ahead in [[], all] {
            bench.step(.clocksAhead(ahead))
            #expect(throws: Never.self) { try transfer() }
        }
    }

    /// Else they take no writes while they wait for one that cannot take over.
    @Test func leadersGoToFollowersThatAnswerThem() throws {
        let bench = try Bench.threeNodes()
        #expect(successors(bench, leader: 1, ahead: [all[0]]) == [ReplicaID(2)])
        #expect(
            successors(bench, leader: 1, silent: [ReplicaID(2)], ahead: [all[0]]) == [ReplicaID(3)])
        #expect(
            successors(bench, leader: 1, silent: [ReplicaID(2), ReplicaID(3)], ahead: [all[0]])
                .isEmpty)
        let (moved, onNode2) = try spread(ahead: [], isNode2Silent: true)
        #expect(!moved.isEmpty)
        #expect(!moved.contains(where: onNode2.contains))
    }

    @Test func leadersAreSpreadOverNodesWhoseClockIsRight() throws {
        let (moved, onNode2) = try spread(ahead: [all[1]])
        #expect(!moved.isEmpty)
        #expect(!moved.contains(where: onNode2.contains))
    }

    @Test func leadersAreSpreadWhenTheControllersClockIsWrong() throws {
        #expect(try !spread(ahead: all).moved.isEmpty)
    }

    @Test func leadersAreNotSpreadWhileAReplicaCatchesUp() throws {
        func stay(_ role: MemberReport.Role, sent: UInt64?) throws -> Bool {
            let member = MemberReport(
                replica: ReplicaID(3), role: role, match: LogIndex(10), snapshotBytes: sent)
            return try spread(ahead: [], members: [member]).moved.isEmpty
        }
        #expect(try stay(.voter, sent: 1_000))
        #expect(try stay(.learner, sent: nil))
        #expect(try !stay(.voter, sent: nil))
    }

    private let all = (1...3 as ClosedRange<UInt64>).map { ConnectionID($0) }

    /// To whom leaders are moved when node 1 leads all groups, and the replicas on node 2.
    private func spread(
        ahead: [ConnectionID], isNode2Silent: Bool = false, members: [MemberReport] = []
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
        bench.step(.clocksAhead(ahead))
        var effects = beatAll(leader: 1)
        for _ in 0..<120 {
            effects += bench.pass(.milliseconds(100))
            effects += beatAll(leader: 1)
        }
        return (transfers(effects), replicas(on: NodeID(2)))
    }
}
