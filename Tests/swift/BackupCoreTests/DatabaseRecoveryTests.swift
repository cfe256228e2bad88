// The recovery points of databases, and flushes and drops as recovery points.

import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

@Suite struct DatabaseRecoveryTests {
    private static let low = KeyRange(start: [], end: Bytes("m".utf8))
    private static let high = KeyRange(start: Bytes("m".utf8), end: nil)

    private var archive = Archive()

    private func table(_ name: String = "_keys") -> Table {
        Table(
            id: TableID(7), name: name, partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
    }

    private func at(_ time: UInt64, _ counter: UInt32 = 0) -> Sequencer {
        Sequencer(time: time, counter: counter, node: NodeID(1))
    }

    private func position(_ index: UInt64) -> LogPosition {
        LogPosition(index: LogIndex(index), term: Term(1))
    }

    private func committed(_ index: UInt64) -> [GroupID: LogPosition] {
        [GroupID(1): position(index), GroupID(2): position(index)]
    }

    /// An entry's time is its index.
    private mutating func page(_ range: KeyRange, at index: UInt64, in group: UInt32 = 1) {
        let header = PageHeader(
            table: TableID(7), partitioning: .range, range: range, group: GroupID(group),
            position: position(index), floor: at(index), records: 1, digest: 1)
        archive.pages.append(StoredPage(name: "p\(archive.pages.count)", bytes: 1, header: header))
    }

    private mutating func run(
        _ entries: ClosedRange<UInt64>, in group: UInt32 = 1, mark: Sequencer? = nil,
        _ events: [RangeEvent] = []
    ) {
        let run = GroupRun(
            group: GroupID(group), before: position(entries.lowerBound),
            through: LogIndex(entries.upperBound), mark: mark ?? at(entries.upperBound),
            events: events)
        archive.sets.append(ChangeSet(name: "c\(archive.sets.count)", runs: [run], parts: []))
    }

    private func event(_ kind: RangeEvent.Kind, _ range: KeyRange = .all, at sequencer: Sequencer)
        -> RangeEvent
    {
        RangeEvent(
            index: LogIndex(sequencer.time), sequencer: sequencer, table: TableID(7), range: range,
            kind: kind)
    }

    private func moments(of name: String = "_keys", at recoveryPoint: Sequencer? = nil) throws
        -> [Sequencer]
    {
        try Coverage(archive).plan(restoring: table(name), at: recoveryPoint).pieces.map(
            \.recoveryPoint)
    }

    @Test mutating func pagesBeyondTheLogDoNotDateKeysApart() throws {
        page(.all, at: 10)
        run(10...20)
        page(Self.high, at: 25)
        #expect(Set(try moments()) == [at(20)])
        #expect(try moments(of: "plain") == [at(20), at(25)])
        page(Self.low, at: 23)
        #expect(Set(try moments()) == [at(20)])
        #expect(Set(try moments(of: "_db1")) == [at(20)])
    }

    @Test mutating func aMoveWhoseFenceIsNotStoredIsNoSplit() throws {
        page(.all, at: 10)
        run(10...20)
        page(Self.high, at: 30, in: 2)
        run(30...35, in: 2)
        #expect(Set(try moments()) == [at(20)])
    }

    @Test mutating func theGroupsOfASplitKeyspaceKeepTheirOwnPoints() throws {
        page(Self.low, at: 10)
        page(Self.high, at: 10, in: 2)
        run(10...20)
        run(10...40, in: 2)
        #expect(try moments() == [at(20), at(40)])
    }

    /// The copy that follows a gap was interrupted. The last common point lies before the gap.
    @Test mutating func goingBackAcrossAGapMakesTheTableIncomplete() throws {
        page(.all, at: 10)
        run(10...20)
        page(Self.low, at: 50)
        run(45...60)
        page(Self.high, at: 65)
        archive.tables = [TableEntry(table: table(), since: .zero)]
        let assessed = try #require(RestoreAssessment(archive, at: nil).tables.first)
        #expect(!assessed.isComplete && assessed.recoveryPoint == nil)
        #expect(assessed.latestRestorable == at(20))
    }

    @Test mutating func aSequencerIsExtendedToTheNextBoundary() throws {
        page(.all, at: 10)
        run(10...20, mark: at(20, 9), [event(.flushed, at: at(15, 7))])
        #expect(try moments(at: at(12, 3)) == [Sequencer(endOf: 12)])
        #expect(try moments(of: "plain", at: at(12, 3)) == [at(12, 3)])
        #expect(try moments(at: at(15, 3)) == [at(15, 7).previous])
        #expect(try moments(at: at(20, 3)) == [at(20, 9)])
        #expect((try? moments(at: at(20, 10))) == nil)
    }

    /// The second group's clock is ahead by more than the time between the flushes.
    @Test mutating func eachShardReturnsToItsOwnFlush() throws {
        page(Self.low, at: 10)
        page(Self.high, at: 10, in: 2)
        let events = [20, 21].map { event(.flushed, Self.low, at: at($0)) }
        run(10...40, events)
        run(15...40, events)
        run(10...40, in: 2, [30, 31].map { event(.flushed, Self.high, at: at($0)) })
        archive.tables = [TableEntry(table: table(), since: .zero)]
        let coverage = Coverage(archive)
        func points(until: Sequencer) throws -> [Sequencer] {
            let query = DeletionQuery(.flush, until: until, committed: committed(40))
            let points = try coverage.deletion(of: "_keys", query).precedingPoints
            return try coverage.plan(TableID(7), at: points).pieces.map(\.recoveryPoint)
        }
        #expect(coverage.deletions.map(\.sequencer) == [at(21), at(20)])
        #expect(try points(until: .highest) == [at(21).previous, at(31).previous])
        #expect(try points(until: at(20)) == [at(20).previous, at(30).previous])
        let early = at(19)
        let error = #expect(throws: DatabaseError.self) { try points(until: early) }
        #expect(error?.code == .refused)
    }

    /// The catalog and the first changes of a new table reach the backup in either order.
    @Test(arguments: [false, true])
    mutating func theLastFlushOfANewTableIsUnknown(isInCatalog: Bool) {
        if isInCatalog { archive.tables = [TableEntry(table: table(), since: .zero)] }
        let coverage = Coverage(archive)
        let query = DeletionQuery(.flush, committed: committed(50), liveTable: TableID(7))
        let error = #expect(throws: DatabaseError.self) {
            try coverage.deletion(of: "_keys", query)
        }
        #expect(error?.code == .unavailable)
    }

    @Test mutating func aNewTableHidesOnlyTheLastFlushOfItsPredecessor() throws {
        page(.all, at: 10)
        run(10...40, [event(.flushed, at: at(20)), event(.dropped, at: at(30))])
        var successor = table()
        successor.id = TableID(8)
        archive.tables = [table(), successor].map { TableEntry(table: $0, since: .zero) }
        let coverage = Coverage(archive)
        func find(_ kind: Deletion.Kind, until: Sequencer = .highest) -> Sequencer? {
            let query = DeletionQuery(
                kind, until: until, committed: committed(40), liveTable: successor.id)
            return try? coverage.deletion(of: "_keys", query).sequencer
        }
        #expect(find(.flush) == nil)
        #expect(find(.flush, until: at(20)) == at(20))
        #expect(find(.drop) == at(30))
    }

    @Test mutating func theListedFlushOfAnotherTableIsRefused() throws {
        var (other, otherFlush) = (table("_db1"), event(.flushed, at: at(30)))
        (other.id, otherFlush.table) = (TableID(8), TableID(8))
        page(.all, at: 10)
        run(10...40, [event(.flushed, at: at(20)), otherFlush])
        archive.tables = [table(), other].map { TableEntry(table: $0, since: .zero) }
        let coverage = Coverage(archive)
        let (listed, later) = (
            DeletionQuery(.flush, until: at(30), committed: committed(40)),
            DeletionQuery(.flush, until: at(31), committed: committed(40))
        )
        let error = #expect(throws: DatabaseError.self) {
            try coverage.deletion(of: "_keys", listed)
        }
        #expect(error?.code == .refused && error?.message.contains("--database 1") == true)
        #expect(try coverage.deletion(of: "_keys", later).sequencer == at(20))
    }

    @Test mutating func aPageAheadOfTheStoredLogLeavesTheRecoveryWindowOpen() {
        page(.all, at: 10)
        run(10...40, [])
        page(Self.low, at: 45)
        #expect(Coverage(archive).span(of: table()) == at(10)...at(40))
        run(40...50, [])
        #expect(Coverage(archive).span(of: table()) == at(10)...at(50))
    }

    @Test mutating func onlyLogPositionsTellThatTheLastFlushIsStored() {
        page(.all, at: 10)
        run(10...40, mark: at(1 << 62), [event(.flushed, at: at(20))])
        // A page says nothing about the flushes before it.
        page(.all, at: 45)
        archive.tables = [TableEntry(table: table(), since: .zero)]
        let coverage = Coverage(archive)
        func find(_ committed: [GroupID: LogPosition], until: Sequencer = .highest) -> Sequencer? {
            let query = DeletionQuery(.flush, until: until, committed: committed)
            return try? coverage.deletion(of: "_keys", query).sequencer
        }
        #expect(find(committed(40)) == at(20))
        #expect(find(committed(41)) == nil)
        #expect(find([GroupID(1): LogPosition(index: LogIndex(30), term: Term(2))]) == nil)
        #expect(find([:]) == nil)
        #expect(find([:], until: at(30)) == at(20))
    }

    @Test mutating func theLastFlushIsUnknownWhileTheBackupLags() {
        page(.all, at: 10)
        run(10...40, [event(.flushed, at: at(20))])
        archive.tables = [TableEntry(table: table(), since: .zero)]
        let (coverage, query) = (Coverage(archive), DeletionQuery(.flush, committed: committed(50)))
        let error = #expect(throws: DatabaseError.self) {
            try coverage.deletion(of: "_keys", query)
        }
        #expect(error?.code == .unavailable)
    }
}
