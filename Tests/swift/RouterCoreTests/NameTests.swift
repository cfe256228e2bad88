// Lists over all names, and records at random.

import KVBase
import RedisCommands
import ShardCore
import Testing
import ValueCore

@testable import RouterCore

@Suite struct NameTests {
    /// A record as a list without values has it.
    private func record(_ name: String, claimedBy table: UInt32? = nil) -> ListedRecord {
        var writer = ByteWriter()
        var id = ByteWriter()
        if let table { id.write(TableID(table)) }
        id.bytes.withUnsafeBytes {
            let value = StoredValue(kind: table == nil ? .string : .table, content: $0)
            writer.write(value.flags)
            value.write(into: &writer)
        }
        return ListedRecord(key: Bytes(name.utf8), value: writer.bytes, sequencer: .zero)
    }

    func map(_ names: [String]) -> ClusterMap {
        var changes: [MapChange] = []
        for (index, name) in names.enumerated() {
            let id = UInt32(index + 1)
            changes += [
                .table(
                    Table(
                        id: TableID(id), name: name, partitioning: .range, engine: .lsm,
                        replicas: 3, state: .active)),
                .shard(
                    Shard(
                        id: ShardID(id), table: TableID(id), range: .all, group: GroupID(1),
                        epoch: Epoch(1), state: .active)),
            ]
        }
        var map = ClusterMap()
        let isTaken = map.apply(
            MapUpdate(isFull: true, from: .none, to: Revision(1), changes: changes))
        precondition(isTaken)
        return map
    }

    @Test func clientsDoNotSeeTablesOfTheSystem() {
        let map = map(["_keys", "b", "a"])
        #expect(map.clientTables.map(\.table.name) == ["a", "b"])
        DatabaseID.zero.encodedTableName.withUnsafeBytes { name in
            #expect(map.clientTable(named: name) == nil)
            #expect(map.activeTables.clientRoute(tableNamed: name, key: name) == nil)
            #expect(map.route(ofName: name, in: .zero)?.table == TableID(1))
        }
    }

    @Test func whileThereIsNoTableOfNamesThoseOfTablesAreListed() {
        let map = map(["a", "b", "c", "d"])
        var query = ListWalk.Query(table: DatabaseID.zero.encodedTableName)
        query.limit = 2
        func list() -> ([String], Bool) {
            let (records, hasMore) = map.listTables(for: query)
            #expect(records.allSatisfy { $0.kind == .table })
            return (records.map { String(decoding: $0.key, as: UTF8.self) }, hasMore)
        }
        #expect(list() == (["a", "b"], true))
        query.from = Bytes("b".utf8)
        #expect(list() == (["b", "c"], true))
        query.isFromExclusive = true
        #expect(list() == (["c", "d"], false))
        query.to = Bytes("d".utf8)
        #expect(list() == (["c"], false))
    }

    @Test func aSearchGoesFromItsPrefixOnUntilThereIsNoMore() {
        var search = KeySearch(GlobPattern(Bytes("user:[12]*".utf8)))
        #expect(search.query.from == Bytes("user:".utf8) && search.query.to == Bytes("user;".utf8))
        let names = ["user:1", "user:3", "user:11"].map { record($0) }
        #expect(search.receive(names, hasMore: true) { $0.key == names[0].key })
        #expect(search.query.from == names[2].key && search.query.isFromExclusive)
        #expect(!search.receive([record("user:2")], hasMore: false) { _ in false })
        #expect(search.names == [Bytes("user:11".utf8), Bytes("user:2".utf8)])
        #expect(KeySearch(GlobPattern(Bytes("*".utf8))).query.to == nil)
    }

    @Test func aListedNameIsATableWhileItClaimsIt() {
        var fixture = RouterFixture()
        #expect(record("a").kind == .string && record("t", claimedBy: 1).kind == .table)
        #expect(!fixture.router.isGone(record("t", claimedBy: 1)))
        #expect(!fixture.router.isGone(record("u", claimedBy: 8)))
        fixture.router.settle(
            TableID(8), isMapConfirmed: true, now: fixture.now, into: &fixture.effects)
        #expect(fixture.router.isGone(record("u", claimedBy: 8)))
        #expect(!fixture.router.isGone(record("a")))
    }
}
