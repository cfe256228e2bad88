// Tables without a leader and the backup of the data: who sends, and how they are restored.

import FleetCore
import KVBase
import QuorumCore
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct LeaderlessBackupTests {
    private static let policy = QuorumPolicy(copies: 3, writes: 2, reads: 2, conflicts: .keep)

    /// With table `q`, unless `isEmpty`.
    private static func cluster(
        seed: UInt64, nodes: Int = 3, isEmpty: Bool = false
    ) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = nodes
        options.spares = 0
        options.backsUpData = true
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: .seconds(12))
        guard !isEmpty else { return simulation }
        simulation.request(
            1_000,
            .create(
                name: "q", partitioning: .hash(virtualRanges: 4), engine: .lsm, replicas: nil,
                splitPoints: [], ifMissing: false, quorum: QuorumTableOptions()))
        simulation.run(for: .seconds(4))
        return simulation
    }

    private static var wanted: RestoreRequest {
        let table = Table(
            id: TableID(7), name: "t", partitioning: .hash(virtualRanges: 4), engine: .lsm,
            replicas: 3, state: .active, quorum: policy)
        return RestoreRequest(
            records: ArchivedRecords(cluster: 5, table: table.id, recoveryPoint: .zero),
            source: table, name: "old", bytes: 1_000)
    }

    private static func isShown(_ simulation: ClusterSimulation) -> Bool {
        simulation.follower.activeTables.contains { $0.table.name == "old" }
    }

    @Test func aRestoredShardCountsOnceInTheProgress() throws {
        let simulation = Self.cluster(seed: 1)
        simulation.operate(1, .restoreTable(Self.wanted))
        simulation.run(for: .seconds(10))
        let controller = try #require(simulation.controller)
        let status = try #require(controller.storedOperations.last { $0.record.restore != nil })
        let shards = controller.shards.elements.count { $0.table == status.record.restore?.table }
        #expect(shards > 0 && status.lastCopy?.bytes == UInt64(shards) * 1_000)
    }

    @Test func eachReplicaSendsItsOwnLog() {
        let simulation = Self.cluster(seed: 1, nodes: 6)
        let groups = simulation.store.durable.groups.filter { !$0.group.isRaftGroup }
        #expect(groups.contains { !$0.others.isEmpty })
        for (node, shell) in zip(simulation.nodes, simulation.shells) {
            let own = groups.flatMap(\.members).filter { $0.node == node.id }
            let assignments = (shell.assignments ?? []).map(\.group).filter(\.isStream)
            #expect(assignments == own.map { GroupID(streamOf: $0.replica) }.sorted())
        }
    }

    @Test func oneOwnerIsNotWaitedForAndTwoAre() throws {
        let simulation = Self.cluster(seed: 2)
        func lag() throws -> Nanoseconds? {
            try #require(simulation.controller).dataBackup.elements.filter(\.group.isStream)
                .map { $0.lag(now: simulation.now) }.max()
        }
        simulation.crash(node: 0)
        simulation.run(for: .seconds(8))
        simulation.operate(1, .backUpData)
        simulation.run(for: .seconds(4))
        #expect(simulation.backups == 1, "\(simulation.log.suffix(30))")
        #expect(try lag() ?? .seconds(9) < DataBackup.lagMax)
        simulation.crash(node: 1)
        simulation.run(for: .seconds(8))
        simulation.operate(2, .backUpData)
        simulation.run(for: .seconds(4))
        #expect(simulation.backups == 1)
        #expect(try lag() ?? .zero > DataBackup.lagMax)
    }

    @Test func ownersWithAGapAreWaitedFor() {
        let simulation = Self.cluster(seed: 7)
        for index in 0..<2 { simulation.faults[index].hasBackupGap = true }
        simulation.run(for: .seconds(1))
        simulation.operate(1, .backUpData)
        simulation.run(for: .seconds(4))
        #expect(simulation.backups == 0)
        simulation.faults[0].hasBackupGap = false
        simulation.run(for: .seconds(4))
        #expect(simulation.backups == 1)
    }

    @Test func anOwnerThatItsNodeLacksIsNotWaitedFor() {
        let simulation = Self.cluster(seed: 8)
        simulation.operate(1, .configure(name: "repair", value: "off"))
        simulation.run(for: .seconds(1))
        simulation.nodes[0].replicas.removeAll { !$0.isRaftGroup }
        simulation.run(for: .seconds(3))
        simulation.operate(2, .backUpData)
        simulation.run(for: .seconds(4))
        #expect(simulation.backups == 1, "\(simulation.log.suffix(30))")
    }

    @Test(arguments: [true, false])
    func itComesBackWithItsTerms(isEmpty: Bool) throws {
        let simulation = Self.cluster(seed: 3, isEmpty: isEmpty)
        simulation.holdsCopies = true
        simulation.operate(1, .restoreTable(Self.wanted))
        simulation.run(for: .seconds(4))
        #expect(!Self.isShown(simulation))
        simulation.holdsCopies = false
        simulation.run(for: .seconds(8))
        let operation = try #require(simulation.store.durable.operations.last)
        #expect(operation.step == .done, "\(simulation.log.suffix(40))")
        #expect(operation.outcome.contains("400 records") && Self.isShown(simulation))
        #expect(simulation.store.durable.tables.first { $0.name == "old" }?.quorum == Self.policy)
        #expect(simulation.ownerDifferences == [])
        ControllerSimulationTests.expectConverged(simulation, "restored")
    }

    @Test func anOwnerThatDiesMeanwhileDoesNotHoldItUp() {
        let simulation = Self.cluster(seed: 4)
        simulation.holdsCopies = true
        simulation.operate(1, .restoreTable(Self.wanted))
        simulation.run(for: .seconds(2))
        simulation.crash(node: 1)
        simulation.holdsCopies = false
        simulation.run(for: .seconds(15))
        #expect(Self.isShown(simulation), "\(simulation.log.suffix(40))")
    }

    /// Pages that count as restored may have been on the lost owners only.
    @Test func unsafeQuorumRecoveryFailsTheRestore() throws {
        let simulation = Self.cluster(seed: 9, isEmpty: true)
        simulation.holdsCopies = true
        simulation.operate(1, .restoreTable(Self.wanted))
        simulation.run(for: .seconds(2))
        for index in 0..<2 { simulation.crash(node: index) }
        simulation.run(for: .seconds(15))
        let group = try #require(simulation.store.durable.shards.last).group
        simulation.operate(2, .revive(group, from: nil))
        simulation.run(for: .seconds(3))
        let restore = simulation.store.durable.operations.first { $0.restore != nil }
        #expect(restore?.step == .failed, "\(simulation.log.suffix(40))")
        #expect(!Self.isShown(simulation))
    }

    @Test func goesOnAfterACrashAtEveryStoredStep() {
        EveryMoment.crashController(
            storesMin: 4, in: { Self.cluster(seed: 5) },
            { simulation in
                simulation.operate(1, .restoreTable(Self.wanted))
                simulation.run(for: .seconds(6))
            },
            check: { simulation, comment in
                simulation.run(for: .seconds(10))
                let steps = ShardOperationTests.steps(simulation)
                #expect(steps.isEmpty || steps == [.done], comment)
                #expect(Self.isShown(simulation) == (steps == [.done]), comment)
                #expect(simulation.ownerDifferences == [], comment)
            })
    }

    @Test func cancelledItLeavesNothing() {
        let simulation = Self.cluster(seed: 6)
        simulation.holdsCopies = true
        simulation.operate(1, .restoreTable(Self.wanted))
        simulation.run(for: .seconds(2))
        simulation.operate(2, .cancel(simulation.store.durable.operations.last?.id ?? .none))
        simulation.run(for: .seconds(5))
        #expect(ShardOperationTests.steps(simulation) == [.cancelled])
        #expect(simulation.store.durable.tables.allSatisfy { $0.name != "old" })
        #expect(simulation.ownerDifferences == [])
        ControllerSimulationTests.expectConverged(simulation, "cancelled")
    }
}
