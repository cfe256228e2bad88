// Who sends the changes of which group to the backup of the data.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct BackupDutyTests {
    private static func cluster(seed: UInt64) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.backsUpData = true
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: .seconds(12))
        return simulation
    }

    /// By group, the nodes that have its duty as they see it.
    private static func holders(_ simulation: ClusterSimulation) -> [GroupID: [NodeID]] {
        var holders: [GroupID: [NodeID]] = [:]
        for (node, shell) in zip(simulation.nodes, simulation.shells) where node.isRunning {
            for assignment in shell.assignments ?? [] {
                holders[assignment.group, default: []].append(node.id)
            }
        }
        return holders
    }

    private static func expectOneFollowerEach(
        _ simulation: ClusterSimulation, _ comment: Comment
    ) {
        let holders = Self.holders(simulation)
        for group in simulation.store.durable.groups {
            let id = group.group.id
            #expect(holders[id]?.count == 1, comment)
            #expect(holders[id]?.first != simulation.leader(of: id), comment)
        }
    }

    @Test func oneFollowerOfEachGroupHasIt() {
        let simulation = Self.cluster(seed: 1)
        Self.expectOneFollowerEach(simulation, "\(simulation.log.suffix(30))")
        let before = Self.holders(simulation)
        simulation.crashController()
        simulation.run(for: .seconds(20))
        #expect(Self.holders(simulation) == before, "the next controller leaves them there")
    }

    @Test func itLeavesANodeThatDies() throws {
        let simulation = Self.cluster(seed: 2)
        let holder = try #require(Self.holders(simulation)[GroupID(1)]?.first)
        let index = try #require(simulation.nodes.firstIndex { $0.id == holder })
        simulation.crash(node: index)
        simulation.run(for: .milliseconds(1_500))
        let next = try #require(Self.holders(simulation)[GroupID(1)])
        #expect(next.count == 1 && next.first != holder)
        simulation.start(node: index)
        simulation.run(for: .seconds(20))
        Self.expectOneFollowerEach(simulation, "all run again")
    }

    /// Where nobody reaches the place nothing is gained by another one.
    @Test func itLeavesANodeThatGetsNothingStored() throws {
        let simulation = Self.cluster(seed: 3)
        let before = Self.holders(simulation)
        for index in simulation.nodes.indices {
            simulation.faults[index].backupFailsSince = simulation.now
        }
        simulation.run(for: .seconds(30))
        #expect(Self.holders(simulation) == before)
        let holder = try #require(before[GroupID(1)]?.first)
        for index in simulation.nodes.indices where simulation.nodes[index].id != holder {
            simulation.faults[index].backupFailsSince = nil
        }
        simulation.run(for: .seconds(30))
        #expect(Self.holders(simulation)[GroupID(1)] != [holder], "\(simulation.log.suffix(30))")
    }

    /// By its own account it has stored all there is.
    @Test func itLeavesANodeThatItsLeaderDoesNotReach() throws {
        let simulation = Self.cluster(seed: 5)
        let holder = try #require(Self.holders(simulation)[GroupID(1)]?.first)
        let index = try #require(simulation.nodes.firstIndex { $0.id == holder })
        simulation.nodes[index].isDeaf = true
        simulation.operate(1, .backUpData)
        simulation.run(for: .seconds(4))
        #expect(simulation.backups == 0)
        simulation.run(for: .seconds(90))
        #expect(Self.holders(simulation)[GroupID(1)] != [holder], "\(simulation.log.suffix(30))")
        #expect(simulation.backups == 1)
    }

    @Test func aBackupThatIsAskedForWaitsForAllGroups() throws {
        let simulation = Self.cluster(seed: 4)
        for index in simulation.nodes.indices {
            simulation.faults[index].backupFailsSince = simulation.now
        }
        simulation.operate(1, .backUpData)
        simulation.run(for: .seconds(3))
        let open = try #require(simulation.store.durable.operations.last)
        #expect(open.step == .writing && simulation.backups == 0)
        for index in simulation.nodes.indices { simulation.faults[index].backupFailsSince = nil }
        simulation.run(for: .seconds(3))
        #expect(simulation.store.durable.operations.last?.step == .done)
        #expect(simulation.backups == 1)
    }
}
