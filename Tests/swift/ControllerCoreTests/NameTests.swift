import FleetCore
import KVBase
import ShardCore
import Testing
import ValueCore

@testable import ControllerCore
@testable import ControllerKit

/// Names that tables claim, and small hashes that become tables.
@Suite(.simulation) struct NameTests {
    private typealias Tests = ControllerSimulationTests

    /// Which is at the highest level within a second or two.
    private static func cluster(_ seed: UInt64) -> ClusterSimulation {
        return ClusterSimulation(seed: seed)
    }

    private func workload(_ simulation: ClusterSimulation) {
        simulation.run(for: .seconds(3))
        simulation.request(1, Tests.create("a", splits: ["m"]))
        simulation.request(2, Tests.create(Table.keyspace, ifMissing: true))
        simulation.request(3, Tests.create("b"))
        simulation.run(for: .seconds(1))
        simulation.request(4, .drop(name: "a"))
        simulation.request(5, Tests.create("a"))
        simulation.request(6, Tests.create("c"))
        simulation.run(for: .seconds(1))
        simulation.names["user:1"] = NewValue(kind: .hash, content: [1, 2, 0x61, 0x31])
        simulation.request(7, .grow(name: "user:1"))
        simulation.run(for: .seconds(1))
    }

    @Test func everyTableClaimsItsName() {
        let simulation = Self.cluster(1)
        workload(simulation)
        for request in 1...7 as ClosedRange<UInt64> {
            #expect(simulation.responses[RequestID(request)] == [nil], "request \(request)")
        }
        let state = simulation.store.durable
        #expect(state.tables.map(\.name).sorted() == ["_keys", "a", "b", "c", "user:1"])
        let homes = state.tables.filter { ["_keys", "user:1"].contains($0.name) }.map { table in
            state.shards.filter { $0.table == table.id }.map(\.group)
        }
        #expect(
            homes.count == 2 && homes[0] == homes[1], "a hash becomes a table where its name is")
        Tests.expectConverged(simulation, "every table")
    }

    /// A router with an older map would take it for that of a table which is there.
    @Test func aDropIsAnsweredWhenTheClaimIsTakenBack() {
        let simulation = Self.cluster(1)
        workload(simulation)
        #expect(simulation.names["b"] != nil)
        simulation.request(8, .drop(name: "b"))
        simulation.run(for: .seconds(1)) { simulation.responses[RequestID(8)] != nil }
        #expect(simulation.responses[RequestID(8)] == [nil] && simulation.names["b"] == nil)
    }

    @Test func claimsOutlastACrashAtEveryStoredStep() {
        EveryMoment.crashController(
            storesMin: 20, in: { Self.cluster(5) },
            workload,
            check: { simulation, _ in simulation.run(for: .seconds(12)) })
    }

    @Test func aNameWithAValueIsNoTables() {
        let simulation = Self.cluster(2)
        simulation.run(for: .seconds(3))
        simulation.request(1, Tests.create(Table.keyspace))
        simulation.run(for: .seconds(1))
        simulation.names["text"] = NewValue(content: [1])
        simulation.names["user:1"] = NewValue(kind: .hash, content: [1, 2, 0x61, 0x31])
        simulation.request(2, Tests.create("text"))
        simulation.request(3, Tests.create("user:1"))
        simulation.request(4, .grow(name: "text"))
        simulation.request(5, .grow(name: "no table"))
        simulation.run(for: .seconds(1))
        let codes = (2...5).map { simulation.responses[RequestID($0)]?.first??.code }
        #expect(codes == [.wrongKind, .tableExists, .wrongKind, .refused])
        #expect(simulation.store.durable.tables.map(\.name) == [Table.keyspace])
        #expect(simulation.names["text"]?.kind == .string && simulation.names["user:1"] != nil)
        Tests.expectConverged(simulation, "names with values")
    }

    private static let hash = NewValue(kind: .hash, content: [1, 2, 0x61, 0x31])

    @Test func aHashThatIsDeletedBeforeItGrowsLeavesNoTable() {
        let simulation = Self.cluster(4)
        simulation.run(for: .seconds(3))
        simulation.request(1, Tests.create(Table.keyspace))
        simulation.run(for: .seconds(1))
        simulation.names["user:1"] = Self.hash
        simulation.request(2, .grow(name: "user:1"))
        simulation.names["user:1"] = nil
        simulation.run(for: .seconds(1))
        #expect(simulation.responses[RequestID(2)]?.first??.code == .tableNotFound)
        #expect(simulation.store.durable.tables.map(\.name) == [Table.keyspace])
        #expect(simulation.names.isEmpty)
        Tests.expectConverged(simulation, "no hash")
    }

    /// The fields are in the table, and the controller has not heard of it: to give that up would lose them.
    @Test func aTableKeepsTheHashThatItTookWhenTheNameMovesOn() throws {
        var options = ClusterSimulation.Options()
        options.settings.commandTimeout = .seconds(5)
        let simulation = ClusterSimulation(seed: 6, options)
        simulation.run(for: .seconds(3))
        simulation.request(1, Tests.create(Table.keyspace))
        simulation.run(for: .seconds(1))
        let names = try #require(simulation.store.durable.shards.first)
        simulation.names["user:1"] = Self.hash
        simulation.request(2, .grow(name: "user:1"))
        simulation.run(for: .seconds(1)) { simulation.names["user:1"]?.kind == .table }
        let leader = try #require(simulation.leader(of: names.group))
        simulation.disconnect(try #require(simulation.nodes.firstIndex { $0.id == leader }))
        simulation.run(for: .seconds(1))
        simulation.operate(3, .move(names.id, to: .any))
        simulation.run(for: .seconds(3))
        #expect(simulation.store.durable.shards.first?.group != names.group)
        #expect(simulation.responses[RequestID(2)] == nil)
        simulation.run(for: .seconds(4))
        #expect(simulation.responses[RequestID(2)] == [nil])
        #expect(simulation.store.durable.tables.map(\.name).sorted() == ["_keys", "user:1"])
        Tests.expectConverged(simulation, "a name that moved")
    }

    /// A newer table has claimed the name by the time that the older one's turn comes.
    @Test func aTableThatIsMadeAnewDoesNotHoldUpTheTableOfNames() {
        var options = ClusterSimulation.Options()
        options.settings.shardCommandsMax = 1
        let simulation = ClusterSimulation(seed: 7, options)
        simulation.run(for: .seconds(3))
        for number in 1...40 as ClosedRange<UInt64> {
            simulation.request(number, Tests.create("t\(number)"))
        }
        simulation.run(for: .seconds(2))
        simulation.request(101, Tests.create(Table.keyspace))
        simulation.run(for: .seconds(1)) { !simulation.names.isEmpty }
        simulation.request(102, .drop(name: "t40"))
        simulation.request(103, Tests.create("t40"))
        simulation.run(for: .seconds(2))
        for request in 101...103 as ClosedRange<UInt64> {
            #expect(simulation.responses[RequestID(request)] == [nil], "request \(request)")
        }
        Tests.expectConverged(simulation, "a table of the same name")
    }

    @Test func withoutTheTableOfNamesAllNamesAreFree() {
        let simulation = Self.cluster(3)
        workload(simulation)
        simulation.request(8, .drop(name: Table.keyspace))
        simulation.request(9, .drop(name: "b"))
        simulation.request(10, Tests.create("d"))
        simulation.run(for: .seconds(1))
        #expect((8...10).allSatisfy { simulation.responses[RequestID($0)] == [nil] })
        // The next one begins without records.
        simulation.names = [:]
        simulation.request(11, Tests.create(Table.keyspace))
        simulation.run(for: .seconds(1))
        #expect(simulation.responses[RequestID(11)] == [nil])
        Tests.expectConverged(simulation, "a new table of names")
    }

    @Test func noCutPartsNamesThatAreAlikeUpToTheirFirstBrace() {
        func cut(_ key: String, from start: String = "", to end: String? = nil) -> String? {
            let range = KeyRange(start: Bytes(start.utf8), end: end.map { Bytes($0.utf8) })
            return HashTagFamily.cut(near: Bytes(key.utf8), in: range).map {
                String(decoding: $0, as: UTF8.self)
            }
        }
        #expect(cut("user:17") == "user:17")
        #expect(cut("{cart:7}:items") == "{cart:7}")
        #expect(cut("a}b}c", from: "a") == "a}")
        #expect(cut("{cart:7}:items", from: "{cart:7}") == "{cart:7~")
        #expect(cut("{cart:7}:items", from: "{cart:7}:a", to: "{cart:7}:z") == nil)
    }
}
