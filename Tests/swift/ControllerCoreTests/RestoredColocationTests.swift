// Restored tables keep their colocated sets, and end in one group.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct RestoredColocationTests {
    private static let members = ["orders", "users", Table.keyspace]
    private let simulation: ClusterSimulation

    init() {
        var options = ClusterSimulation.Options()
        options.settings.groupsInitial = 2
        simulation = ClusterSimulation(seed: 7, options)
        simulation.run(for: ClusterSimulation.upgradeTime)
    }

    /// A table with two shards, whose set had the number 1.
    private func request(_ name: String, with members: [String] = members) -> RestoreRequest {
        var table = Table(
            id: TableID(7), name: name, partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        table.colocation = Colocation(set: 1)
        let recoveryPoint = Sequencer(time: 3, counter: 0, node: NodeID(1))
        var request = RestoreRequest(
            records: ArchivedRecords(cluster: 5, table: table.id, recoveryPoint: recoveryPoint),
            source: table,
            name: name, cuts: [Bytes("m".utf8)], bytes: 1_000)
        request.setMembers = members
        return request
    }

    private func start(_ requests: [RestoreRequest], from number: UInt64 = 1) {
        for (offset, request) in requests.enumerated() {
            simulation.operate(number + UInt64(offset), .restoreTable(request))
        }
    }

    private func stored(_ name: String) throws -> Table {
        try #require(
            simulation.store.durable.tables.first { $0.name == name && $0.state == .active })
    }

    private func groups(of names: [String]) throws -> Set<GroupID> {
        let ids = try names.map { try stored($0).id }
        return Set(simulation.store.durable.shards.filter { ids.contains($0.table) }.map(\.group))
    }

    private var moveCount: Int { simulation.store.durable.operations.count { $0.kind == .move } }

    enum Pace: CaseIterable { case atOnce, inTurn, acrossFailovers }

    @Test(arguments: Pace.allCases)
    func setsSurviveWithoutAMove(pace: Pace) throws {
        var declared = request("logs", with: ["logs"])
        declared.source.colocation?.isDeclared = true
        let requests = [request("users"), declared, request(Table.keyspace), request("orders")]
        for (number, request) in requests.enumerated() {
            start([request], from: UInt64(number + 1))
            guard pace != .atOnce else { continue }
            simulation.run(for: .seconds(2)) {
                pace == .acrossFailovers
                    && simulation.operationResponses[RequestID(UInt64(number + 1))] != nil
            }
            guard pace == .acrossFailovers, number == 0 else { continue }
            simulation.crashController()
            simulation.run(for: .seconds(10))
        }
        simulation.run(for: .seconds(10))
        let sets = try Set(Self.members.map { try #require(try stored($0).colocation) })
        let other = try #require(try stored("logs").colocation)
        #expect(sets.count == 1 && sets.first?.awaitsReunion == false)
        #expect(other.isDeclared && other.set != sets.first?.set)
        #expect(try groups(of: Self.members).count == 1 && groups(of: ["logs"]).count == 1)
        #expect(moveCount == 0)
    }

    @Test func aSetThatSeemedTooLargeIsMarkedUntilRepairHasGatheredIt() throws {
        simulation.operate(10, .configure(name: "repair", value: "off"))
        start(
            Self.members.map { name in
                var large = request(name)
                large.setBytes = 1 << 50
                return large
            })
        simulation.run(for: .seconds(10))
        let id = try stored("orders").id
        #expect(try groups(of: Self.members).count == 2)
        #expect(simulation.controller?.tables.colocated.isDisplaced(id) == true)
        simulation.operate(11, .configure(name: "repair", value: "auto"))
        simulation.run(for: .seconds(60)) {
            simulation.controller?.tables.colocated.awaitingReunion.isEmpty == true
        }
        #expect(try groups(of: Self.members).count == 1)
        #expect(simulation.controller?.tables.colocated.isDisplaced(id) == false)
    }

    @Test func aCopyJoinsNoSetButCanBeSwappedInWithoutAMove() throws {
        start(Self.members.map { request($0) })
        simulation.run(for: .seconds(6))
        var copy = request("orders")
        copy.name = "copy"
        start([copy], from: 10)
        simulation.run(for: .seconds(6))
        #expect(try stored("copy").colocation == nil)
        #expect(try groups(of: Self.members + ["copy"]).count == 1)
    }

    @Test(arguments: [true, false])
    func aSpreadPartnerIsNotGathered(isLive: Bool) throws {
        var (large, small) = (request("users"), request("orders"))
        (large.wasSpread, large.uncompressedBytes) = (true, 1 << 40)
        // Only a restore of the whole site knows that another member was spread.
        small.wasSpread = !isLive
        start([large])
        if isLive { simulation.run(for: .seconds(10)) }
        start([small], from: 10)
        simulation.run(for: .seconds(20))
        #expect(try stored("orders").colocation?.set == stored("users").colocation?.set)
        #expect(try groups(of: ["users"]).count == 2)
        #expect(try stored("orders").colocation?.isDisplaced == false)
        #expect(moveCount == 0)
    }

    @Test func aLargeTableWithoutPartnersStaysSpread() throws {
        var large = request("events", with: ["events"])
        (large.wasSpread, large.uncompressedBytes) = (true, 1 << 40)
        start([large])
        simulation.run(for: .seconds(10))
        #expect(try groups(of: ["events"]).count == 2 && stored("events").colocation != nil)
    }
}
