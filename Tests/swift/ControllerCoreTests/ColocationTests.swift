// No rule separates the data of a transaction, and repair reunites what a rule had separated earlier.

import BalanceCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct ColocationTests {
    private let simulation: ClusterSimulation

    /// The tables `t` and `u`, each with 40 MiB and no load, are in the first of two groups.
    init() throws {
        let simulation = HotShardTests.cluster(seed: 7, .even(40, bytes: 1 << 20), rate: nil)
        self.simulation = simulation
        simulation.request(1_001, ControllerSimulationTests.create("u"))
        simulation.run(for: .seconds(1))
        try #require(ask(.move(try shard("u").id, to: .group(try shard("t").group))) == nil)
        // The hold on a shard that has just moved would hide what these tests check.
        try #require(ask(.configure(name: "split.quiet", value: "1s")) == nil)
        try #require(groups.count == 1)
    }

    /// Returns the refusal, if any.
    @discardableResult private func ask(_ request: OperationRequest) -> String? {
        let number = UInt64(100 + simulation.operationResponses.count)
        simulation.operate(number, request)
        simulation.run(for: .seconds(4))
        return switch simulation.operationResponses[RequestID(number)] {
        case .success: nil
        case .failure(let error): error.message
        case nil: "no answer"
        }
    }

    private func stored(_ name: String) throws -> Table {
        try #require(simulation.store.durable.tables.first { $0.name == name })
    }

    private func shard(_ name: String) throws -> Shard {
        let table = try stored(name).id
        return try #require(simulation.store.durable.shards.first { $0.table == table })
    }

    private var groups: Set<GroupID> { Set(simulation.store.durable.shards.map(\.group)) }

    private var log: Comment {
        "\(HotShardTests.why(simulation).suffix(30).joined(separator: "\n"))"
    }

    private func report(_ first: Shard, _ second: Shard) {
        let link = TransactionLink(
            first: first.id, second: second.id, isRefused: first.group != second.group,
            client: "shop")
        simulation.send(.transactionLinks([link]))
        simulation.run(for: .milliseconds(200))
    }

    private func loadUntilSeparated() throws {
        simulation.traffic?.setRate(75)
        simulation.run(for: .seconds(90)) { groups.count > 1 }
        try #require(groups.count > 1, log)
    }

    private func reportRefusal() throws {
        let shards = simulation.store.durable.shards
        report(shards[0], try #require(shards.first { $0.group != shards[0].group }))
    }

    private func keepRefusing(_ first: Shard, _ second: Shard) {
        for _ in 0..<3 {
            report(first, second)
            simulation.run(for: .seconds(1))
        }
    }

    private func setSize(of name: String, to bytes: UInt64) throws {
        let shard = try shard(name)
        simulation.sizes[shard.id] = ShardReport(
            shard: shard.id, epoch: shard.epoch, bytes: bytes, records: 1)
        simulation.run(for: .seconds(1))
    }

    private func create(_ name: String, with partner: String, engine: EngineKind = .lsm) -> String?
    {
        let number = UInt64(2_000 + simulation.responses.count)
        simulation.request(
            number,
            .create(
                name: name, partitioning: .hash(virtualRanges: 4), engine: engine, replicas: nil,
                splitPoints: [], ifMissing: false, partner: partner))
        simulation.run(for: .seconds(2))
        guard let response = simulation.responses[RequestID(number)]?.first else {
            return "no answer"
        }
        return response?.message
    }

    @Test(
        arguments: [nil, ("split.rate", "2000"), ("split.bytes", "16MiB")] as [(String, String)?])
    func noRuleSeparatesTablesThatSharedATransaction(limit: (name: String, value: String)?) throws {
        report(try shard("t"), try shard("u"))
        simulation.crashController()
        simulation.run(for: .seconds(10))
        if let limit {
            try #require(ask(.configure(name: "merge.bytes", value: "1MiB")) == nil)
            try #require(ask(.configure(name: limit.name, value: limit.value)) == nil)
        }
        simulation.traffic?.setRate(75)
        simulation.run(for: .seconds(60))
        ask(.rebalance)
        #expect(groups.count == 1, log)
        #expect((simulation.store.durable.shards.count > 2) == (limit?.name == "split.bytes"), log)
        #expect(try stored("u").colocation?.client == "shop")
    }

    @Test(arguments: [ColocationChange.release(["t"]), .setScope("t", .shard)])
    func aReleasedTableIsSpreadAgain(change: ColocationChange) throws {
        report(try shard("t"), try shard("u"))
        simulation.operate(1, .colocation(change))
        // It was on its way before the release.
        report(try shard("t"), try shard("t"))
        #expect(try stored("t").colocation == nil && stored("u").colocation != nil)
        try loadUntilSeparated()
    }

    @Test(arguments: [false, true])
    func aRefusedTransactionReunitesItsData(afterTheMove: Bool) throws {
        try loadUntilSeparated()
        if afterTheMove { simulation.run(for: .seconds(30)) }
        // The application's transactions span all its keys.
        for _ in 0..<40 where groups.count > 1 {
            try reportRefusal()
            simulation.run(for: .seconds(2))
        }
        report(try shard("t"), try shard("u"))
        simulation.run(for: .seconds(60))
        #expect(groups.count == 1, log)
        #expect(
            simulation.store.durable.tables.allSatisfy { $0.colocation?.awaitsReunion == false },
            log)
    }

    @Test func aStrayTransactionGathersNothing() throws {
        try loadUntilSeparated()
        // Several routers see the same burst.
        for _ in 0..<3 { try reportRefusal() }
        simulation.run(for: .seconds(30))
        #expect(try groups.count > 1 && stored("t").colocation == nil, log)
    }

    @Test func aSmallTableFollowsItsTransactionsWhoeverPlacedIt() throws {
        try #require(ask(.move(try shard("u").id, to: .any)) == nil)
        try setSize(of: "u", to: 1 << 20)
        let home = try shard("t").group
        keepRefusing(try shard("t"), try shard("u"))
        simulation.run(for: .seconds(20))
        #expect(groups == [home], log)
        #expect(
            try stored("u").colocation?.client == "shop"
                && stored("u").colocation?.awaitsReunion == false)
    }

    @Test func aSmallTableReturnsToItsSet() throws {
        report(try shard("t"), try shard("u"))
        try #require(ask(.move(try shard("u").id, to: .any)) == nil)
        try setSize(of: "u", to: 1 << 20)
        keepRefusing(try shard("t"), try shard("u"))
        simulation.run(for: .seconds(20))
        #expect(groups.count == 1, log)
    }

    @Test func aNewTableStaysWithThePartnerThatItNames() throws {
        #expect(create("index", with: "t") == nil)
        #expect(groups.count == 1, log)
        #expect(try stored("index").colocation?.isDeclared == true)
        #expect(try stored("index").colocation == stored("t").colocation)
        #expect(create("a", with: "x") == "there is no table named x")
        #expect(create("b", with: "u", engine: .btree)?.contains("engine") == true)
        simulation.request(1_002, ControllerSimulationTests.create("wide", splits: ["g", "p"]))
        simulation.run(for: .seconds(1))
        ask(.move(try shard("wide").id, to: .group(try shard("t").group)))
        #expect(create("c", with: "wide")?.contains("spread over several groups") == true)
        #expect(try stored("u").colocation == nil && stored("wide").colocation == nil)
    }

    @Test func onlyUnusedAndUndeclaredColocationLapses() throws {
        simulation.request(1_002, ControllerSimulationTests.create("v"))
        simulation.run(for: .seconds(1))
        try #require(ask(.colocation(.declare(["v"]))) == nil)
        report(try shard("t"), try shard("t"))
        report(try shard("u"), try shard("u"))
        var records = try #require(simulation.controller?.records)
        var rule = ColocationLapseRule()
        func lapsed(afterDays days: UInt64) -> [TableID] {
            records.now = simulation.now + .seconds(days * 24 * 3_600)
            return rule.evaluate(records).compactMap {
                if case .endColocation(let table) = $0.action { table } else { nil }
            }
        }
        #expect(lapsed(afterDays: 0) == [] && lapsed(afterDays: 7) == [])
        rule.didUse(try #require(try stored("t").colocation?.set), now: records.now)
        #expect(try lapsed(afterDays: 8) == [stored("u").id])
    }

    @Test func largeTablesThatAnOperatorSeparatedStayApartUntilTheyAreDeclared() throws {
        try #require(ask(.move(try shard("u").id, to: .any)) == nil)
        try #require(ask(.configure(name: "merge.bytes", value: "1MiB")) == nil)
        try setSize(of: "u", to: 2 << 20)
        keepRefusing(try shard("t"), try shard("u"))
        simulation.run(for: .seconds(10))
        #expect(try groups.count == 2 && stored("u").colocation == nil, log)
        #expect(ask(.colocation(.declare(["t", "u", "t"]))) == nil)
        simulation.run(for: .seconds(20))
        #expect(groups.count == 1, log)
        #expect(
            try stored("t").colocation == stored("u").colocation
                && stored("t").colocation?.awaitsReunion == false)
    }

    @Test func aReunionDoesNotWarnOfTheMovesOfPartners() throws {
        simulation.request(1_002, ControllerSimulationTests.create("v"))
        ask(.move(try shard("u").id, to: .any))
        ask(.move(try shard("v").id, to: .group(try shard("u").group)))
        ask(.colocation(.declare(["u", "v"])))
        try #require(groups.count == 2, log)
        ask(.colocation(.declare(["t", "v"])))
        simulation.run(for: .seconds(30))
        #expect(groups.count == 1, log)
        #expect(!HotShardTests.why(simulation).contains { $0.contains("will fail") }, log)
    }

    @Test func aRuleThatWasRefusedActsSoonAfterARelease() throws {
        report(try shard("t"), try shard("u"))
        ask(.configure(name: "split.sustain", value: "2s"))
        ask(.configure(name: "split.rate", value: "2000"))
        simulation.traffic?.setRate(75)
        simulation.run(for: .seconds(15))
        #expect(
            simulation.controller?.hotGroups.first?.obstacle?.contains("client shop") == true, log)
        ask(.colocation(.release(["t", "u"])))
        simulation.run(for: .seconds(10)) { groups.count > 1 }
        #expect(groups.count > 1, log)
    }

    @Test func aSplitByAnOperatorStaysEvenIfItGoesToTheShardsHome() throws {
        let (id, home) = (try shard("t").id, try shard("t").group)
        ask(.move(id, to: .any))
        simulation.controller?.records.histories.update(id) { $0.home = home }
        try #require(
            ask(.split(SplitRequest(table: "t", at: Bytes("k00020".utf8), to: .group(home)))) == nil
        )
        simulation.run(for: .seconds(10))
        let halves = try simulation.store.durable.shards.filter { try $0.table == stored("t").id }
        try #require(Set(halves.map(\.group)).count == 2, log)
        keepRefusing(halves[0], halves[1])
        #expect(try stored("t").colocation == nil, log)
    }

    @Test func aDeclaredTableGetsItsUndeclaredPartnerBack() throws {
        ask(.colocation(.declare(["t"])))
        try loadUntilSeparated()
        simulation.run(for: .seconds(30))
        simulation.traffic?.setRate(0)
        for _ in 0..<30 {
            let home = try shard("t")
            guard
                let away = simulation.store.durable.shards.first(where: { $0.group != home.group })
            else { break }
            report(home, away)
            simulation.run(for: .seconds(2))
        }
        #expect(groups.count == 1, log)
    }

    @Test func colocationFollowsTheNameAndEndsWithTheTable() throws {
        report(try shard("t"), try shard("t"))
        ask(.colocation(.setScope("u", .shard)))
        try #require(ask(.swapTables("t", "u")) == nil)
        #expect(try stored("t").colocation != nil && stored("u").colocation == nil)
        #expect(
            try stored("u").transactionScope == .shard && stored("t").transactionScope == .block)
        let id = try stored("t").id
        simulation.request(1_002, .drop(name: "t"))
        simulation.run(for: .seconds(2))
        #expect(simulation.controller?.tables.colocated.members(with: id) == [])
    }

    @Test func aSwappedInTableJoinsThePartnersOfItsName() throws {
        report(try shard("t"), try shard("u"))
        simulation.request(1_002, ControllerSimulationTests.create("v"))
        simulation.run(for: .seconds(1))
        if try shard("v").group == shard("t").group { ask(.move(try shard("v").id, to: .any)) }
        try #require(try shard("v").group != shard("t").group, log)
        try #require(ask(.swapTables("u", "v")) == nil)
        simulation.run(for: .seconds(20))
        #expect(try shard("u").group == shard("t").group, log)
        #expect(try stored("u").colocation == stored("t").colocation, log)
    }

    @Test func impossibleDeclarationsAreRefused() {
        simulation.request(1_002, ControllerSimulationTests.create("b", engine: .btree))
        simulation.run(for: .seconds(3))
        #expect(ask(.colocation(.declare(["t", "b"])))?.contains("differ in engine") == true)
        #expect(ask(.colocation(.declare(["t", "x"])))?.contains("no table named x") == true)
        #expect(ask(.colocation(.declare([])))?.contains("at least one") == true)
        #expect(simulation.store.durable.tables.allSatisfy { $0.colocation == nil })
    }
}

@Suite struct ReunionTests {
    /// Shard 2 shares transactions with shard 3, although they have different homes. Shard 4 is unrelated.
    @Test func shardsThatShareAGroupMoveTogether() {
        var parts = [(1, 1, 1, 90), (2, 2, 1, 10), (3, 2, 2, 10), (4, 3, 3, 500)].map {
            Reunion.Part(
                shard: ShardID($0.0), group: GroupID($0.1), homes: [GroupID($0.2)], bytes: $0.3)
        }
        var moved: [UInt32] = []
        while let (shard, target) = Reunion.nextMove(among: parts), moved.count < 9 {
            moved.append(shard.rawValue)
            parts[Int(shard.rawValue) - 1].group = target
        }
        #expect(moved == [3, 2])
        #expect(parts.map(\.group.rawValue) == [1, 1, 1, 3])
    }

    @Test func joiningTwoSetsRelabelsTheSmallerOne() {
        var sets = ColocatedSets()
        var tables = (1...5).map {
            Table(
                id: TableID($0), name: "t\($0)", partitioning: .range, engine: .lsm, replicas: 3,
                state: .active)
        }
        func join(_ first: Int, _ second: Int) -> [UInt32] {
            let changed = sets.joining([tables[first - 1], tables[second - 1]], client: "c") { _ in
            }
            for table in changed {
                sets.update(table)
                tables[Int(table.id.rawValue) - 1] = table
            }
            return changed.map(\.id.rawValue)
        }
        #expect(
            [join(1, 2), join(3, 4), join(4, 5), join(3, 5), join(2, 5)] == [
                [1, 2], [3, 4], [5], [], [1, 2],
            ])
        #expect(sets.members(with: TableID(1)) == tables)
    }
}
