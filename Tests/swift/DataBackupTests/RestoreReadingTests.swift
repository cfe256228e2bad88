// How much a restore expects to read, and where it resumes reading.

import BackupCore
import KVBase
import ObjectStore
import QuorumCore
import ShardCore
import Synchronization
import Testing

@testable import DataBackup

@Suite struct RestoreReadingTests {
    private var bench = Bench(seed: 1)
    private let template: RestorePlan
    private let header: PageHeader

    init() throws {
        bench.write(1)
        try bench.storeChanges()
        template = try Coverage(bench.archive.load()).plan(Bench.table, at: Bench.at(2))
        header = try bench.storePage().header
    }

    /// Stores a page for each list of rows.
    private func plan(_ pages: [[(key: Bytes, record: Bytes)]]) throws -> RestorePlan {
        var plan = template
        plan.changes = []
        plan.pieces = try pages.indices.map { index in
            var writer = PageWriter(header, for: bench.archive, now: 1)
            for (key, record) in pages[index] {
                try writer.add(
                    RecordChange(table: plan.table, key: key, sequencer: .zero, record: record))
            }
            let end = pages.dropFirst(index + 1).first?[0].key
            let (object, page) = try writer.finish(end: end)
            try bench.store.put(page.name, object)
            var piece = template.pieces[0]
            (piece.range, piece.page) = (KeyRange(start: pages[index][0].key, end: end), page)
            return piece
        }
        return plan
    }

    @Test(arguments: [3, 40] as [UInt8])
    func theSizeIsUncompressed(pages: UInt8) throws {
        let record = Bytes(repeating: 0, count: 1 + 9_998)
        let plan = try plan((1...pages).map { page in (1...page).map { ([page, $0], record) } })
        let expected = UInt64(pages) * UInt64(pages + 1) / 2 * 10_000
        #expect(plan.bytes < expected / 10)
        #expect(RestoreSize(of: [plan, plan]).bytes(in: bench.archive) == expected)
        bench.store.objects.withLock { $0 = [:] }
        #expect(RestoreSize(of: [plan]).bytes(in: bench.archive) == nil)
    }

    @Test func aResumedQuorumShardSkipsPagesButKeepsTheFloors() throws {
        func encoded(_ time: UInt64) -> Bytes {
            var writer = ByteWriter()
            writer.write(Bench.at(time))
            return writer.take()
        }
        let floor = StreamKey.ofFloor(Bench.table, [0, 0])
        func row(_ key: UInt8, at time: UInt64) -> (key: Bytes, record: Bytes) {
            (floor + [1, key], encoded(time) + [0, 7])
        }
        // Key 6 was deleted, and its tombstone purged, while the second replica was down.
        let current = try plan([
            [(floor, encoded(9))], [row(1, at: 10)],
            [row(4, at: 10), row(5, at: 10), row(7, at: 10)],
        ])
        let stale = try plan([[row(6, at: 5)]])
        try bench.store.delete(#require(current.pieces[1].page).name)
        var reader = CopiesReader(
            bench.archive, [current, stale], .last, of: Bench.table, from: [0, 0, 5])
        let keys = try reader.next(1 << 20).map(\.key)
        #expect(keys == [[0, 0, 5], [0, 0, 7]])
    }
}
