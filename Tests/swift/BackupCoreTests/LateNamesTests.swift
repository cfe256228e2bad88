import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

@Suite struct LateNamesTests {
    private static func table(_ id: UInt32, _ name: String) -> Table {
        Table(
            id: TableID(id), name: name, partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
    }

    private static func moment(_ time: UInt64) -> Sequencer { Sequencer(endOf: time) }

    private static func creation(of table: UInt32, at time: UInt64) -> ChangeSet {
        let event = RangeEvent(
            index: LogIndex(3), sequencer: moment(time), table: TableID(table), range: .all,
            kind: .created(.range))
        let run = GroupRun(
            group: GroupID(1), before: LogPosition(), through: LogIndex(5), mark: moment(time + 50),
            events: [event])
        return ChangeSet(name: "c", runs: [run], parts: [])
    }

    /// While the place is busy names may come before the log does.
    @Test func aCreationThatIsStoredLateCounts() {
        var archive = Archive()
        _ = archive.recordTables([Self.table(1, "a")], at: Self.moment(100))
        _ = archive.recordTables([Self.table(2, "a")], at: Self.moment(900))
        #expect(archive.tables(at: Self.moment(260)).map(\.id) == [TableID(1)])
        archive.sets = [Self.creation(of: 2, at: 250)]
        archive.recordCreations()
        #expect(archive.tables(at: Self.moment(240)).map(\.id) == [TableID(1)])
        #expect(archive.tables(at: Self.moment(260)).map(\.id) == [TableID(2)])
        // Another name is not as old as the table.
        _ = archive.recordTables([Self.table(2, "b")], at: Self.moment(950))
        archive.recordCreations()
        #expect(archive.tables(at: Self.moment(940)).map(\.name) == ["a"])
    }

    /// Names are noted between other work on the backup, which may take minutes: a table can be had for all of its time.
    @Test func aTableHasItsNameFromItsCreationOn() {
        var archive = Archive()
        _ = archive.recordTables([Self.table(1, "a")], at: Self.moment(100))
        // Dropped at 200, and made anew at 250.
        archive.sets = [Self.creation(of: 2, at: 250)]
        _ = archive.recordTables([Self.table(2, "a"), Self.table(3, "b")], at: Self.moment(900))
        #expect(archive.tables(at: Self.moment(150)).map(\.id) == [TableID(1)])
        #expect(archive.tables(at: Self.moment(260)).map(\.id) == [TableID(2)])
        #expect(archive.tables(at: Self.moment(900)).map(\.id) == [TableID(2), TableID(3)])
        #expect(archive.entries(named: "a").map(\.until) == [Self.moment(250), nil])
    }
}
