import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

@Suite struct PageIndexTests {
    private let table = TableID(1)
    private let large = PageIndex.changedBytesMin + 1

    private func range(_ start: UInt8, _ end: UInt8?) -> KeyRange {
        KeyRange(start: start == 0 ? [] : [start], end: end.map { [$0] })
    }

    private func page(_ range: KeyRange, _ bytes: UInt64) -> StoredPage {
        StoredPage(
            name: "page", bytes: bytes,
            header: PageHeader(
                table: table, partitioning: .range, range: range, group: GroupID(1),
                position: LogPosition(), floor: .zero, records: 1, digest: 0))
    }

    private func change(_ book: inout PageIndex, _ key: UInt8, _ bytes: UInt64) {
        ([key] as Bytes).withUnsafeBytes { book.count($0, of: table, bytes: bytes) }
    }

    @Test func whatNoPageHasIsDue() {
        var book = PageIndex()
        #expect(book.due(in: .all, of: table) == .all)
        #expect(book.due(in: range(3, 5), of: table) == range(3, 5))
        book.add(page(range(2, 4), 9))
        #expect(book.due(in: .all, of: table) == range(0, 2))
        #expect(book.due(in: range(2, nil), of: table) == range(4, nil))
        #expect(book.due(in: range(2, 4), of: table) == nil)
        #expect(book.due(in: range(3, 4), of: table) == nil)
        #expect(book.due(in: range(3, 9), of: table) == range(4, 9))
        #expect(book.due(in: range(2, 4), of: TableID(2)) == range(2, 4))
        book.add(page(range(4, nil), 9))
        book.add(page(range(0, 2), 9))
        #expect(book.due(in: .all, of: table) == nil)
        book.forget(range(3, 6), of: table)
        #expect(book.due(in: .all, of: table) == range(3, 6))
        #expect(book.holes(in: .all, of: table) == [range(3, 6)])
    }

    /// Small pages only when much has changed, large ones when more has changed than they have.
    @Test func aPageIsTakenAgainOnceTheChangesBehindItAreLarger() {
        var book = PageIndex()
        book.add(page(range(0, 2), 10))
        book.add(page(range(2, nil), 2 * large))
        change(&book, 1, PageIndex.changedBytesMin)
        change(&book, 7, 2 * large)
        #expect(book.due(in: .all, of: table) == nil)
        change(&book, 1, 1)
        #expect(book.due(in: .all, of: table) == range(0, 2))
        change(&book, 2, 1)
        // One page may take both.
        #expect(book.due(in: .all, of: table) == .all)
        // It held less than all: the rest is still due.
        book.add(page(range(0, 5), 2 * large))
        #expect(book.due(in: .all, of: table) == range(5, nil))
        #expect(book.due(in: range(0, 5), of: table) == nil)
    }

    @Test func changesOfUnknownKeysAreNotCounted() {
        var book = PageIndex()
        change(&book, 1, large)
        book.add(page(range(2, 3), 0))
        for key in [1, 3] as [UInt8] { change(&book, key, large) }
        #expect(book.due(in: range(2, 3), of: table) == nil)
        change(&book, 2, .max)
        change(&book, 2, .max)
        #expect(book.due(in: range(2, 3), of: table) == range(2, 3))
    }

    /// Pages of others come from a listing, which may be older than what is known here.
    @Test func whatIsLearnedCountsWhereNothingIsKnown() {
        var book = PageIndex()
        book.renew(range(2, 4), of: table)
        for (page, wanted) in [(range(0, 3), KeyRange.all), (range(1, nil), range(0, 6))] {
            book.adopt(self.page(page, 5), in: wanted)
        }
        #expect(book.holes(in: .all, of: table) == [range(6, nil)])
        book.add(page(range(6, nil), 5))
        #expect(book.holes(in: .all, of: table).isEmpty)
        #expect(book.due(in: .all, of: table) == range(2, 4))
        book.add(page(range(2, 4), 5))
        #expect(book.due(in: .all, of: table) == nil)
    }

    @Test func rangesAreLeftWithoutOthers() {
        #expect(range(2, 5).without(range(3, 4)) == [range(2, 3), range(4, 5)])
        #expect(range(2, 5).without(range(0, 3)) == [range(3, 5)])
        #expect(range(2, nil).without(range(4, nil)) == [range(2, 4)])
        #expect(range(2, 5).without(range(5, 7)) == [range(2, 5)])
        #expect(range(2, 5).without(.all).isEmpty)
    }
}
