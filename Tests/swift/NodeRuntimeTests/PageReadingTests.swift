// What a node copies to a backup is what a restored shard gets back.

import BackupCore
import DataBackup
import KVBase
import NodeCore
import ObjectStore
import ShardCore
import TestKit
import Testing

@testable import NodeRuntime

@Suite struct PageReadingTests {
    private let directory = TemporaryDirectory()
    private let cluster: UInt64 = 7
    private let table = TableID(1)

    private var archive: DataArchive {
        DataArchive(DirectoryStore(path: directory.path), keys: .none, cluster: cluster) { 5 }
    }

    /// Copies all of the shard, in pages of a few records. `meanwhile` is called while the first is read.
    private func copy(
        _ fixture: StoreFixture, mark: Sequencer, _ meanwhile: () throws -> Void = {}
    ) throws -> [StoredPage] {
        let archive = archive
        var pages: [StoredPage] = []
        var rest: KeyRange? = .all
        while let range = rest {
            let owned = try #require(fixture.store.state.shards[ShardID(1)])
            let reading = try PageReading(
                DuePage(group: GroupID(1), owned: owned, range: range), from: fixture.store,
                mark: mark, into: archive, at: 5, bytesMax: 300)
            if pages.isEmpty { try meanwhile() }
            rest = nil
            reading: while true {
                reading.readSlice(bytesMax: 80)
                switch reading.progress {
                case .underWay(let bytes): #expect(bytes >= 80)
                case .failed(let error), .unwritten(let error): throw error
                case .done(let object, let page):
                    try archive.store.put(page.name, object)
                    pages.append(page)
                    rest = page.header.range.end.map { KeyRange(start: $0, end: nil) }
                    break reading
                }
            }
        }
        return pages
    }

    private func restored(
        at recoveryPoint: Sequencer, _ range: KeyRange = .all
    ) throws -> [RecordChange] {
        let records = ArchivedRecords(cluster: cluster, table: table, recoveryPoint: recoveryPoint)
        let next = try ArchiveListing(archive).open(records, range)
        var all: [RecordChange] = []
        while true {
            var some: [RecordChange] = []
            try next(100) { some.append(RecordChange(copying: $0)) }
            guard !some.isEmpty else { return all }
            all += some
        }
    }

    @Test func whatWasCopiedComesBack() throws {
        let fixture = try StoreFixture()
        var expected: [RecordChange] = []
        for number in 10..<50 as Range<UInt64> {
            let value = Bytes("value \(number)".utf8)
            try fixture.write(fixture.bytes(.put, "key\(number)", value), at: number)
            expected.append(
                RecordChange(
                    table: table, key: Bytes("key\(number)".utf8), sequencer: fixture.at(number),
                    record: [0] + value))
        }
        try fixture.write(fixture.bytes(.delete, "key20", []), at: 60)
        expected.remove(at: 10)
        let mark = fixture.at(60)
        let pages = try copy(fixture, mark: mark) {
            // Behind the view: it belongs to the changes.
            try fixture.write(fixture.bytes(.put, "key10", [1]), at: 70)
        }
        #expect(pages.count > 3)
        #expect(pages.reduce(0) { $0 + $1.header.records } == 39)
        for (page, next) in zip(pages, pages.dropFirst()) {
            #expect(page.header.range.end == next.header.range.start)
        }
        let listed = try archive.pages(of: [table])
        #expect(Set(listed) == Set(pages))
        #expect(try archive.pages(of: [TableID(2)]).isEmpty)
        #expect(try restored(at: mark) == expected)
        let part = KeyRange(start: Bytes("key3".utf8), end: Bytes("key35".utf8))
        #expect(try restored(at: mark, part) == expected.filter { part.contains($0.key) })
    }

    @Test func ofAnEmptyShardThereIsAPageToo() throws {
        let fixture = try StoreFixture()
        let pages = try copy(fixture, mark: fixture.at(5))
        #expect(pages.map(\.header.range) == [.all])
        #expect(try restored(at: fixture.at(5)).isEmpty)
    }

    /// Nothing is restored of a time that the backup has not reached.
    @Test func aMomentThatIsNotThereIsRefused() throws {
        let fixture = try StoreFixture()
        _ = try copy(fixture, mark: fixture.at(5))
        for time in [4, 6] as [UInt64] {
            let error = #expect(throws: DatabaseError.self) { try restored(at: fixture.at(time)) }
            #expect(error?.code == .refused)
        }
    }
}
