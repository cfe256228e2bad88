// Tables out of the backup of the data: they appear whole or not at all, whatever happens meanwhile.

import FleetCore
import KVBase
import ShardCore
import TestKit
import Testing
import ValueCore

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct TableRestoreTests {
    private typealias Base = ShardOperationTests

    /// Two groups and table `t`.
    private static func cluster(
        seed: UInt64, backsUpData: Bool = false, names: Bool = false
    ) -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.backsUpData = backsUpData
        let simulation = ClusterSimulation(seed: seed, options)
        simulation.run(for: ClusterSimulation.upgradeTime)
        simulation.request(1_000, ControllerSimulationTests.create("t", splits: ["m"]))
        if names { simulation.request(1_001, ControllerSimulationTests.create(Table.keyspace)) }
        simulation.run(for: .seconds(1))
        return simulation
    }

    /// Of a table that another cluster had, or this one long ago.
    private static func wanted(
        _ name: String = "old", _ partitioning: Partitioning = .range, cuts: [String] = ["f", "s"],
        keys: KeyRange = .all
    ) -> RestoreRequest {
        let table = Table(
            id: TableID(7), name: "t", partitioning: partitioning, engine: .lsm, replicas: 3,
            state: .active)
        return RestoreRequest(
            records: ArchivedRecords(
                cluster: 5, table: table.id,
                recoveryPoint: Sequencer(time: 3, counter: 0, node: NodeID(1)), keys: keys),
            source: table, name: name, cuts: cuts.map { Bytes($0.utf8) }, bytes: 1_000)
    }

    private static func shown(_ simulation: ClusterSimulation) -> [String] {
        simulation.follower.activeTables.map(\.table.name).sorted()
    }

    private static func newest(_ simulation: ClusterSimulation) -> OperationRecord? {
        simulation.store.durable.operations.last
    }

    @Test(arguments: [false, true])
    func aPauseCancelsDigestsAndResumeRestartsThem(isDrill: Bool) throws {
        let simulation = Self.cluster(seed: 32, backsUpData: true)
        simulation.digestTime = .seconds(3)
        simulation.operate(1, isDrill ? .drill(table: "t") : .restoreTable(Self.wanted()))
        simulation.run(for: .seconds(10)) {
            simulation.shells.contains { !$0.digestsAsked.isEmpty }
        }
        try #require(simulation.shells.contains { !$0.digestsAsked.isEmpty })
        let running = try #require(Self.newest(simulation))
        simulation.operate(2, .pause(running.id))
        simulation.run(for: .seconds(5))
        #expect(simulation.nodes.flatMap(\.replicas).allSatisfy { $0.digests.isEmpty })
        #expect(Self.newest(simulation)?.step == running.step)
        simulation.digestTime = .zero
        simulation.operate(3, .resume(running.id))
        simulation.run(for: .seconds(10))
        #expect(Self.newest(simulation)?.step == .done, "\(simulation.log.suffix(40))")
    }

    @Test func aPauseOutlastsTheController() throws {
        let simulation = Self.cluster(seed: 33)
        simulation.holdsCopies = true
        simulation.operate(1, .restoreTable(Self.wanted()))
        simulation.run(for: .seconds(1))
        simulation.operate(2, .pause(try #require(Self.newest(simulation)).id))
        simulation.run(for: .seconds(1))
        simulation.crashController()
        simulation.run(for: .seconds(4))
        let holds = simulation.holdCount
        simulation.run(for: .seconds(2))
        #expect(simulation.holdCount > holds)
    }

    /// Who asks for a digest again ends the one under way.
    @Test func digestsOfLargeShardsAreWaitedFor() {
        let simulation = Self.cluster(seed: 30)
        simulation.digestTime = .seconds(100)
        simulation.operate(1, .restoreTable(Self.wanted()))
        simulation.run(for: .seconds(500))
        #expect(Self.newest(simulation)?.step == .done)
        #expect(Self.shown(simulation) == ["old", "t"])
    }

    /// Whoever begins to restore a lost cluster before all nodes are there asks again.
    @Test func aRefusedRestoreKeepsNoNumber() {
        let simulation = Self.cluster(seed: 31)
        var wanted = Self.wanted()
        wanted.keepsID = true
        var tooWide = wanted
        tooWide.source.replicas = 5
        for index in simulation.nodes.indices.dropFirst() { simulation.crash(node: index) }
        simulation.run(for: .seconds(3))
        simulation.operate(1, .restoreTable(tooWide))
        simulation.run(for: .seconds(1))
        #expect(Golden.mismatch(simulation.refusal(1), "too few nodes") == nil)
        for index in simulation.nodes.indices.dropFirst() { simulation.start(node: index) }
        simulation.run(for: .seconds(5))
        simulation.operate(2, .restoreTable(wanted))
        simulation.run(for: .seconds(20))
        #expect(Self.shown(simulation) == ["old", "t"])
    }

    @Test func aTableAppearsOnceAllOfItIsThere() throws {
        let simulation = Self.cluster(seed: 1, backsUpData: true)
        simulation.holdsCopies = true
        simulation.operate(1, .restoreTable(Self.wanted()))
        simulation.run(for: .seconds(2))
        #expect(Self.newest(simulation)?.step == .copying)
        #expect(Self.shown(simulation) == ["t"])
        simulation.request(2, ControllerSimulationTests.create("old", ifMissing: true))
        simulation.request(3, .drop(name: "old"))
        simulation.operate(4, .restoreTable(Self.wanted()))
        simulation.run(for: .seconds(1))
        let refusals = [2, 3].map { simulation.responses[RequestID($0)]?.first??.message ?? "" }
        #expect(Golden.mismatch(refusals[0], "table being restored") == nil)
        #expect(Golden.mismatch(refusals[1], "restore in progress") == nil)
        #expect(Golden.mismatch(simulation.refusal(4), "existing table") == nil)
        simulation.holdsCopies = false
        simulation.run(for: .seconds(8))
        let operation = try #require(Self.newest(simulation))
        #expect(operation.step == .done, "\(simulation.log.suffix(40))")
        #expect(Golden.mismatch(operation.outcome, "outcome") == nil)
        #expect(Self.shown(simulation) == ["old", "t"])
        let table = try #require(simulation.store.durable.tables.first { $0.name == "old" })
        let own = simulation.store.durable.shards.filter { $0.table == table.id }
        #expect(own.map(\.epoch) == [Epoch(2), Epoch(2), Epoch(2)])
        #expect(simulation.shardDifferences == [])
        ControllerSimulationTests.expectConverged(simulation, "restored")
    }

    /// Of a RANGE table shards without a wanted key are made empty; of a HASH table each has some.
    @Test func onlySomeKeys() throws {
        let simulation = Self.cluster(seed: 2)
        let keys = KeyRange(start: Bytes("f".utf8), end: Bytes("s".utf8))
        simulation.operate(1, .restoreTable(Self.wanted("range", keys: keys)))
        simulation.operate(
            2, .restoreTable(Self.wanted("hash", .hash(virtualRanges: 4), cuts: [], keys: keys)))
        simulation.run(for: .seconds(8))
        #expect(Base.steps(simulation) == [.done, .done], "\(simulation.log.suffix(40))")
        let outcomes = simulation.store.durable.operations.map(\.outcome)
        #expect(outcomes[0].contains("100 records") && outcomes[1].contains("400 records"))
        #expect(simulation.shardDifferences == [])
        ControllerSimulationTests.expectConverged(simulation, "some keys")
    }

    @Test func goesOnAfterACrashAtEveryStoredStep() {
        EveryMoment.crashController(
            storesMin: 4, in: { Self.cluster(seed: 3, names: true) },
            { simulation in
                simulation.operate(1, .restoreTable(Self.wanted()))
                simulation.run(for: .seconds(6))
            },
            check: { simulation, comment in
                simulation.run(for: .seconds(10))
                let steps = Base.steps(simulation)
                #expect(steps.isEmpty || steps == [.done], comment)
                #expect(Self.shown(simulation).contains("old") == (steps == [.done]), comment)
                #expect(simulation.shardDifferences == [], comment)
            })
    }

    @Test func cancelledAtEveryMomentItLeavesNothing() {
        let seen = EveryMoment.cancel(
            at: Array(stride(from: UInt64(0), to: 700, by: 20)), settling: .seconds(5)
        ) { time in
            let simulation = Self.cluster(seed: 4, names: true)
            // Commands come late too: a group must not take a shard behind the end.
            simulation.latePerMille = 300
            simulation.repeatedPerMille = 300
            simulation.operate(1, .restoreTable(Self.wanted()))
            simulation.run(for: .milliseconds(time))
            return simulation
        } check: { simulation, operation, comment in
            let isThere = Self.shown(simulation).contains("old")
            #expect(isThere || operation?.step == .cancelled, comment)
            #expect(simulation.shardDifferences == [], comment)
        }
        #expect(seen.from.contains(.copying) && seen.ends.contains(.cancelled))
    }

    @Test func replicasThatDifferAreNoTable() throws {
        let simulation = Self.cluster(seed: 5)
        simulation.corruptReplica =
            simulation.store.durable.groups.first?.group.placements.last?
            .replica
        simulation.operate(1, .restoreTable(Self.wanted()))
        simulation.run(for: .seconds(5))
        let operation = try #require(Self.newest(simulation))
        #expect(operation.step == .failed)
        #expect(Golden.mismatch(operation.outcome, "digest mismatch") == nil)
        #expect(Self.shown(simulation) == ["t"])
        #expect(simulation.shardDifferences == [])
    }

    /// The value may go, or the operator gives up: either way the records were not restored for nothing.
    @Test func aNameThatAValueHasIsWaitedFor() throws {
        let simulation = Self.cluster(seed: 6, names: true)
        simulation.names["old"] = NewValue(kind: .string, content: [1])
        simulation.operate(1, .restoreTable(Self.wanted()))
        simulation.run(for: .seconds(6))
        #expect(Self.newest(simulation)?.step == .naming)
        let note = simulation.controller?.operations.last?.note ?? ""
        #expect(Golden.mismatch(note, "name in use") == nil)
        simulation.names["old"] = nil
        simulation.run(for: .seconds(10))
        #expect(Self.newest(simulation)?.step == .done, "\(simulation.log.suffix(20))")
        ControllerSimulationTests.expectConverged(simulation, "the name became free")
    }

    // MARK: Drills

    @Test func aDrillComparesAndLeavesNothing() throws {
        let simulation = Self.cluster(seed: 8)
        simulation.operate(1, .drill(table: nil))
        simulation.run(for: .seconds(6))
        let operation = try #require(Self.newest(simulation))
        #expect(operation.step == .done, "\(simulation.log.suffix(40))")
        #expect(Golden.mismatch(operation.outcome, "verified") == nil)
        #expect(simulation.store.durable.tables.map(\.name) == ["t"])
        #expect(simulation.shardDifferences == [])
        ControllerSimulationTests.expectConverged(simulation, "drill")
    }

    @Test func aDrillWaitsForDigestsOfLargeShards() {
        let simulation = Self.cluster(seed: 32)
        simulation.digestTime = .seconds(20)
        simulation.operate(1, .drill(table: "t"))
        simulation.run(for: .seconds(200))
        #expect(Self.newest(simulation)?.step == .done)
    }

    @Test func aDrillFindsWhatTheBackupLacks() throws {
        let simulation = Self.cluster(seed: 9)
        simulation.archivedDigest = 8
        simulation.operate(1, .drill(table: "t"))
        simulation.run(for: .seconds(6))
        let operation = try #require(Self.newest(simulation))
        #expect(operation.step == .failed)
        #expect(Golden.mismatch(operation.outcome, "count mismatch") == nil)
        #expect(simulation.shardDifferences == [])
        ControllerSimulationTests.expectConverged(simulation, "drill")
    }

    @Test func aDrillGoesOnWhileShardsMove() {
        EveryMoment.crashController(
            storesMin: 4, in: { Self.cluster(seed: 10) },
            { simulation in
                simulation.operate(1, .drill(table: "t"))
                simulation.operate(2, .move(ShardID(1), to: .any))
                simulation.run(for: .seconds(6))
            },
            check: { simulation, comment in
                simulation.run(for: .seconds(12))
                #expect(Base.steps(simulation).allSatisfy { $0 == .done }, comment)
                #expect(simulation.shardDifferences == [], comment)
            })
    }
}
