import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

@Suite struct TableNamesTests {
    private static func table(_ id: UInt32, _ name: String) -> Table {
        Table(
            id: TableID(id), name: name, partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
    }

    private static func moment(_ time: UInt64) -> Sequencer { Sequencer(endOf: time) }

    private static func id(of name: String, in archive: Archive, at time: UInt64) -> TableID? {
        archive.tables(at: moment(time)).first { $0.name == name }?.id
    }

    /// A table that was dropped and made again is another one: the moment says which.
    @Test func aNameLeadsToTheTableThatHadItThen() {
        var archive = Archive()
        let both = [Self.table(1, "a"), Self.table(2, "b")]
        let isNew = [
            archive.recordTables(both, at: Self.moment(100)),
            archive.recordTables(both, at: Self.moment(200)),
            archive.recordTables([Self.table(2, "b")], at: Self.moment(300)),
            archive.recordTables([Self.table(2, "b"), Self.table(3, "a")], at: Self.moment(400)),
        ]
        #expect(isNew == [true, false, true, true])
        #expect(Self.id(of: "a", in: archive, at: 50) == TableID(1))
        #expect(Self.id(of: "a", in: archive, at: 299) == TableID(1))
        #expect(Self.id(of: "a", in: archive, at: 350) == nil)
        #expect(Self.id(of: "a", in: archive, at: 500) == TableID(3))
        #expect(archive.entries(named: "a").map(\.table.id) == [TableID(1), TableID(3)])
        #expect(Self.id(of: "b", in: archive, at: 500) == TableID(2))
        #expect(archive.tables(at: Self.moment(350)).map(\.name) == ["b"])
        #expect(archive.tables(at: nil).map(\.id) == [TableID(2), TableID(3)])
    }

    @Test func changedOptionsFollowTheTable() {
        var archive = Archive()
        var table = Self.table(1, "a")
        _ = archive.recordTables([table], at: Self.moment(100))
        (table.transactionScope, table.colocation) = (.shard, Colocation(set: 3))
        (table.engine, table.replicas) = (.btree, 5)
        let isNew = [200, 300].map { archive.recordTables([table], at: Self.moment($0)) }
        #expect(isNew == [true, false])
        _ = archive.recordTables([], at: Self.moment(400))
        #expect([150, 350].map { archive.tables(at: Self.moment($0)) } == [[table], [table]])
    }

    @Test func pagesAloneAreOfAnUnfinishedRestore() {
        var archive = Archive()
        let header = PageHeader(
            table: TableID(9), partitioning: .range, range: .all, group: GroupID(1),
            position: LogPosition(), floor: Self.moment(100), records: 0, digest: 0)
        archive.pages = [StoredPage(name: "p", bytes: 1, header: header)]
        let present = archive.tables(at: nil)
        #expect(archive.unfinished(among: present) == [], "without a catalogue nothing has a name")
        archive.catalogue = "m"
        #expect(archive.unfinished(among: present) == [TableID(9)])
        _ = archive.recordTables([Self.table(9, "a")], at: Self.moment(200))
        #expect(archive.unfinished(among: present) == [])
    }

    /// It was created a moment before the cluster was lost: no catalogue had its name.
    @Test func aTableWithoutANameIsThereToo() {
        var archive = Archive()
        let event = RangeEvent(
            index: LogIndex(3), sequencer: Self.moment(100), table: TableID(9), range: .all,
            kind: .created(.hash(virtualRanges: 4)))
        archive.sets = [
            ChangeSet(
                name: "c",
                runs: [
                    GroupRun(
                        group: GroupID(1), before: LogPosition(), through: LogIndex(5),
                        mark: Self.moment(200), events: [event])
                ], parts: [])
        ]
        let found = archive.tables(at: nil)
        #expect(found.map(\.name) == ["recovered-9"])
        #expect(found.first?.partitioning == .hash(virtualRanges: 4))
        #expect(archive.tables(at: Self.moment(50)).isEmpty)
    }
}
