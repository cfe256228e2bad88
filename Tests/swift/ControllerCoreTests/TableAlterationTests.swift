// Changing the engine or the replica count of tables, by moving their shards.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct TableAlterationTests {
    private static let fiveReplicas = AlterationRequest(tables: ["t"], replicas: 5)

    /// Table `t` has three shards in two groups, and table `u` shares one of those groups.
    private static func cluster(_ change: (inout ClusterSimulation.Options) -> Void = { _ in })
        -> ClusterSimulation
    {
        var options = ClusterSimulation.Options()
        options.nodes = 5
        options.settings.groupsInitial = 2
        change(&options)
        let simulation = ClusterSimulation(seed: 3, options)
        simulation.run(for: .seconds(8))
        for rule in ["rebalance", "split.large"] {
            _ = simulation.refusal(of: .configure(name: rule, value: "off"))
        }
        simulation.request(1, ControllerSimulationTests.create("t", splits: ["g", "p"]))
        simulation.run(for: .seconds(1))
        simulation.request(2, ControllerSimulationTests.create("u"))
        simulation.run(for: .seconds(1))
        return simulation
    }

    /// Starts to give `t` five replicas, and holds the copy of its third shard.
    private static func holdingTheLastCopy() throws -> ClusterSimulation {
        let simulation = cluster()
        try #require(simulation.refusal(of: .alterTables(fiveReplicas)) == nil)
        try simulation.holdCopy(after: 2)
        return simulation
    }

    @Test(arguments: [
        GroupKind(engine: .lsm, replicas: 5), GroupKind(engine: .btree, replicas: 3),
        GroupKind(engine: .btree, replicas: 1),
    ])
    func shardsThatWereTogetherMoveToOneGroupOfTheNewKind(goal: GroupKind) throws {
        // On three nodes with one disk, every new group of three is on the source's disks, and must copy all the same.
        let simulation = Self.cluster {
            ($0.nodes, $0.disks) = (max(3, goal.replicas), ["/a"])
        }
        let (before, other) = (simulation.groups(of: "t"), simulation.groups(of: "u"))
        let request = AlterationRequest(tables: ["t"], engine: goal.engine, replicas: goal.replicas)
        try #require(simulation.refusal(of: .alterTables(request)) == nil)
        #expect(
            simulation.kind(of: "t") == GroupKind(engine: .lsm, replicas: min(3, goal.replicas)))
        try simulation.waitForAlteration(.done)

        let after = simulation.groups(of: "t")
        #expect(simulation.kind(of: "t") == goal)
        #expect(simulation.kinds(ofGroupsOf: "t") == [goal])
        let routes = Set(zip(before, after).map { [$0, $1] })
        #expect(routes.count == 2)
        #expect(Set(after).count == 2)
        #expect(simulation.groups(of: "u") == other)
        #expect(simulation.parts.map(\.work?.isHandover) == [false, false, false])
        let id = try #require(simulation.alteration?.id)
        #expect(
            simulation.controller?.records.rollback(of: id)
                == "kvctl table set t --engine lsm --replicas 3")

        try #require(simulation.refusal(of: .split(SplitRequest(table: "t", at: [0x63]))) == nil)
        simulation.run(for: .seconds(10))
        #expect(simulation.groups(of: "t").count == 4)
        #expect(simulation.kinds(ofGroupsOf: "t") == [goal])
        #expect(simulation.violations == [])
    }

    @Test func resumesAfterACrashAtEveryStoredStep() {
        func cluster() -> ClusterSimulation { Self.cluster() }
        EveryMoment.crashController(storesMin: 15, in: cluster) { simulation in
            simulation.operate(1, .alterTables(Self.fiveReplicas))
            simulation.run(for: .seconds(40))
        } checkModel: { model in
            #expect(model.alteration?.step == .done)
        } check: { simulation, comment in
            guard let record = simulation.alteration else { return }
            let goal = GroupKind(engine: .lsm, replicas: 5)
            #expect(record.step == .done && record.alteration?.movedShards == 3, comment)
            #expect(simulation.kind(of: "t") == goal, comment)
            #expect(simulation.kinds(ofGroupsOf: "t") == [goal], comment)
            #expect(Set(simulation.groups(of: "t")).count == 2, comment)
        }
    }

    @Test(arguments: [1, 5], [false, true])
    func aCancellationReturnsEveryShardToItsGroup(replicas: Int, withFailover: Bool) throws {
        let simulation = Self.cluster()
        let before = simulation.groups(of: "t")
        let request = AlterationRequest(tables: ["t"], replicas: replicas)
        try #require(simulation.refusal(of: .alterTables(request)) == nil)
        try simulation.holdCopy(after: 2)
        #expect(simulation.kind(of: "t")?.replicas == min(3, replicas))

        try simulation.cancel(simulation.alteration)
        simulation.holdsCopies = false
        if withFailover {
            simulation.run(for: .seconds(30)) { simulation.alteration?.step == .declining }
            try #require(simulation.alteration?.step == .declining)
            simulation.crashController()
        }
        try simulation.waitForAlteration(.cancelled)
        #expect(simulation.groups(of: "t") == before)
        #expect(simulation.kind(of: "t") == GroupKind(engine: .lsm, replicas: 3))
    }

    @Test func aCancelledMovePausesTheChange() throws {
        let simulation = try Self.holdingTheLastCopy()
        let id = try #require(simulation.alteration?.id)
        try simulation.cancel(simulation.parts.last)
        simulation.holdsCopies = false
        simulation.run(for: .seconds(20))
        #expect(simulation.alteration?.isPaused == true)
        #expect(simulation.parts.map(\.step) == [.done, .done, .cancelled])

        try #require(simulation.refusal(of: .resume(id)) == nil)
        try simulation.waitForAlteration(.done)
    }

    @Test func anIncompleteRollbackIsCompletedByTheSameCommand() throws {
        let simulation = try Self.holdingTheLastCopy()
        try simulation.cancel(simulation.alteration)
        simulation.holdsCopies = false
        simulation.run(for: .seconds(30)) { simulation.alteration?.step == .declining }
        try simulation.holdCopy(after: 3)
        try simulation.cancel(simulation.parts.last)
        simulation.holdsCopies = false
        try simulation.waitForAlteration(.failed)
        let previous = GroupKind(engine: .lsm, replicas: 3)
        #expect(simulation.kind(of: "t") == previous)
        #expect(simulation.kinds(ofGroupsOf: "t").count == 2)

        let again = AlterationRequest(tables: ["t"], replicas: 3)
        try #require(simulation.refusal(of: .alterTables(again)) == nil)
        try simulation.waitForAlteration(.done)
        #expect(simulation.kinds(ofGroupsOf: "t") == [previous])
    }

    @Test func nothingElseChangesTheTableMeanwhile() throws {
        let simulation = try Self.holdingTheLastCopy()
        let id = try #require(simulation.alteration?.id)
        let moved = try #require(simulation.parts.first?.work?.moving)
        let requests: [OperationRequest] = [
            .move(moved, to: .new), .swapTables("t", "u"), .alterTables(Self.fiveReplicas),
        ]
        for request in requests {
            #expect(simulation.refusal(of: request)?.message.hasPrefix("operation \(id) ") == true)
        }
        #expect(simulation.refusal(of: .colocation(.declare(["t", "u"])))?.code == .unavailable)
    }

    @Test func colocatedTablesChangeTogether() throws {
        let simulation = Self.cluster()
        try #require(simulation.refusal(of: .colocation(.declare(["t", "u"]))) == nil)
        simulation.run(for: .seconds(30))
        try #require(Set(simulation.groups(of: "t") + simulation.groups(of: "u")).count == 1)
        #expect(simulation.refusal(of: .alterTables(Self.fiveReplicas))?.code == .refused)

        let both = AlterationRequest(tables: ["t", "u"], replicas: 5)
        #expect(try simulation.plan(both).warnings.count == 1)
        try #require(simulation.refusal(of: .alterTables(both)) == nil)
        try simulation.waitForAlteration(.done)
        #expect(Set(simulation.groups(of: "t") + simulation.groups(of: "u")).count == 1)
        #expect(simulation.kind(of: "u")?.replicas == 5)
        #expect(simulation.store.durable.tables.count { $0.colocation?.isDeclared == true } == 2)
    }

    @Test func requestsThatCannotBeCarriedOutAreRefused() throws {
        let simulation = Self.cluster()
        simulation.request(
            3,
            .create(
                name: "q", partitioning: .hash(virtualRanges: 2), engine: .lsm, replicas: nil,
                splitPoints: [], ifMissing: false, quorum: QuorumTableOptions()))
        simulation.run(for: .seconds(3))
        let cases: [(AlterationRequest, ErrorCode)] = [
            (AlterationRequest(tables: [], replicas: 5), .invalidRequest),
            (AlterationRequest(tables: ["t"], replicas: 4), .invalidRequest),
            (AlterationRequest(tables: ["t"], replicas: 259), .invalidRequest),
            (AlterationRequest(tables: ["absent"], replicas: 5), .tableNotFound),
            (AlterationRequest(tables: ["t"], engine: .lsm, replicas: 3), .refused),
            (AlterationRequest(tables: ["q"], replicas: 5), .refused),
        ]
        for (request, code) in cases {
            #expect(simulation.refusal(of: .alterTables(request))?.code == code, "\(request)")
        }
        #expect(simulation.alteration == nil)
    }

    @Test func theClusterMustSupportTheNewGroups() throws {
        _ = try Self.cluster { $0.zones = ["a", "b", "c"] }.plan(Self.fiveReplicas)
        let unfit = [
            Self.cluster { $0.nodes = 4 }, Self.cluster { $0.zones = ["a", "b", "c", "a", "a"] },
            Self.cluster { $0.raisesLevels = false },
        ]
        for simulation in unfit {
            #expect(simulation.refusal(of: .alterTables(Self.fiveReplicas))?.code == .refused)
        }
    }

    /// Each disk has 1 TiB, so the shards of either group alone would fit in both cases.
    @Test(arguments: [(200, true), (300, false)] as [(UInt64, Bool)])
    func allShardsTogetherMustFit(gibibytes: UInt64, fits: Bool) throws {
        let simulation = Self.cluster { $0.disks = ["/a"] }
        for index in simulation.faults.indices { simulation.faults[index].freeBytes = 1 << 40 }
        for shard in simulation.shards(of: "t") {
            simulation.sizes[shard.id] = ShardReport(
                shard: shard.id, epoch: shard.epoch, bytes: gibibytes << 30, records: 1)
        }
        simulation.run(for: .seconds(2))
        let bytes = try? simulation.plan(Self.fiveReplicas).bytes
        #expect(bytes == (fits ? 3 * (gibibytes << 30) : nil))
    }
}

extension ClusterSimulation {
    fileprivate var alteration: OperationRecord? {
        store.durable.operations.filter { $0.kind == .alterTables }.max { $0.id < $1.id }
    }

    fileprivate var parts: [OperationRecord] {
        let id = alteration?.id
        return store.durable.operations.filter { $0.parent == id }.sorted { $0.id < $1.id }
    }

    fileprivate func shards(of name: String) -> [Shard] {
        let table = store.durable.tables.first { $0.name == name }
        return store.durable.shards.filter { $0.table == table?.id }.sorted { $0.id < $1.id }
    }

    fileprivate func groups(of name: String) -> [GroupID] { shards(of: name).map(\.group) }

    fileprivate func kind(of name: String) -> GroupKind? {
        store.durable.tables.first { $0.name == name }.map { GroupKind($0) }
    }

    fileprivate func kinds(ofGroupsOf name: String) -> Set<GroupKind> {
        let ids = groups(of: name)
        return Set(store.durable.groups.filter { ids.contains($0.group.id) }.map(\.kind))
    }

    fileprivate func plan(_ request: AlterationRequest) throws -> AlterationPlan {
        let records = try #require(controller?.records)
        return try AlterationPlan(request, in: records, now: now)
    }

    /// Submits the request, and runs until its response. Returns nil if it was accepted.
    fileprivate func refusal(of request: OperationRequest) -> DatabaseError? {
        let number = UInt64(100 + operationResponses.count)
        operate(number, request)
        run(for: .seconds(5)) { operationResponses[RequestID(number)] != nil }
        return switch operationResponses[RequestID(number)] {
        case .success: nil
        case .failure(let error): error
        case nil: DatabaseError(.unknownOutcome, "no response")
        }
    }

    fileprivate func cancel(_ operation: OperationRecord?) throws {
        let id = try #require(operation?.id)
        try #require(refusal(of: .cancel(id)) == nil)
    }

    /// Runs until the part that follows the first `count` is copying, and holds its copy.
    fileprivate func holdCopy(after count: Int) throws {
        run(for: .seconds(30)) { parts.count > count }
        holdsCopies = true
        run(for: .seconds(30)) { parts.last?.step == .copying }
        try #require(parts.count == count + 1 && parts.last?.step == .copying)
    }

    fileprivate func waitForAlteration(_ step: OperationRecord.Step) throws {
        run(for: .seconds(60)) { alteration?.isFinished == true }
        try #require(alteration?.step == step, "\(log.suffix(30))")
        #expect(violations == [])
    }
}
