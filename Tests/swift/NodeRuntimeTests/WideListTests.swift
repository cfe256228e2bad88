// Lists over the virtual ranges of a HASH table, on a real engine: it has deleted records to pass over.

import KVBase
import LSMEngine
import NodeCore
import ShardCore
import StorageAPI
import Synchronization
import TestKit
import Testing

@testable import NodeRuntime

@Suite struct WideListTests {
    private final class CountedReader: EngineReader {
        let scans = Atomic(0)
        private let reader: any EngineReader

        init(_ reader: any EngineReader) { self.reader = reader }

        func get<R>(
            _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
        ) throws(DatabaseError) -> R {
            try reader.get(key, body)
        }

        func scan(
            from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
            _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
        ) throws(DatabaseError) {
            _ = try scan(from: from, to: to, passing: .max, body)
        }

        func scan(
            from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?, passing deletedMax: Int,
            _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
        ) throws(DatabaseError) -> Bytes? {
            scans.add(1, ordering: .relaxed)
            return try reader.scan(from: from, to: to, passing: deletedMax, body)
        }
    }

    private let directory = TemporaryDirectory()
    private let engine: any StorageEngine
    private let store = StoreID(1)
    private let table = TableID(1)

    init() throws {
        engine = try LSMEngine(path: directory.path + "/lsm")
    }

    private func parts(_ virtual: [UInt16], of count: UInt16) -> [OwnedShard] {
        let partitioning = Partitioning.hash(virtualRanges: count)
        return virtual.map { number in
            OwnedShard(
                shard: Shard(
                    id: ShardID(UInt32(number) + 1), table: table,
                    range: partitioning.routedRange(ofVirtualRange: number), group: GroupID(1),
                    epoch: Epoch(1), state: .active), partitioning: partitioning)
        }
    }

    /// Key `number` is in the virtual range that is its remainder.
    private func write(_ numbers: [Int], of count: UInt16, isDelete: Bool = false) throws {
        var batch = EngineBatch()
        // A sequencer, no flags and a value.
        let record = Bytes(repeating: 0, count: 18)
        for number in numbers {
            let virtual = number % Int(count)
            StorageLayout.key(store, table, key(virtual) + key(number)).withUnsafeBytes { key in
                if isDelete { return batch.delete(key: key) }
                record.withUnsafeBytes { batch.put(key: key, value: $0) }
            }
        }
        try engine.apply(batch)
    }

    private func key(_ number: Int) -> Bytes { [UInt8(number >> 8), UInt8(number & 0xFF)] }

    private func list(
        _ parts: [OwnedShard], in reader: any EngineReader, from: Bytes = [], to: Bytes? = nil,
        limit: UInt32
    ) throws -> [Bytes] {
        var request = ListRequest(
            parts: [], from: from, isFromExclusive: false, to: to, limit: limit, isCountOnly: false)
        var keys: [Bytes] = []
        for _ in 0..<10_000 {
            let merge = ListMerge(
                engine: reader, store: store, parts: parts, request: request, withoutValue: false,
                time: ReadTime(group: Timestamp(milliseconds: 0), clock: 0))
            guard case .page(let page) = try merge.run() else { break }
            keys += page.records.map(\.key)
            guard page.hasMore else { return keys }
            (request.from, request.isFromExclusive) = (page.lastKey, true)
        }
        Issue.record("the list did not end")
        return keys
    }

    @Test func emptyRangesCostNothing() throws {
        try write([5, 700, 701, 4_000], of: 4_096)
        let reader = CountedReader(engine)
        let keys = try list(parts(Array(0..<4_096), of: 4_096), in: reader, limit: 100)
        #expect(keys == [5, 700, 701, 4_000].map(key))
        let scans = reader.scans.load(ordering: .relaxed)
        #expect(scans == 5)
    }

    @Test(arguments: UInt64(1)...40) func pagesHaveEveryRecordOnceAndInOrder(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let count = random.pick([2, 70, 300] as [UInt16])
        let written = (0..<6_000).filter { _ in random.chance(1, in: seed % 2 == 0 ? 1 : 60) }
        let share = random.pick([1, 2, 500] as [UInt64])
        let kept = written.filter { _ in random.chance(1, in: share) }
        try write(written, of: count)
        if random.chance(1, in: 2) { try engine.checkpoint() }
        try write(Array(Set(written).subtracting(kept)), of: count, isDelete: true)
        if random.chance(1, in: 2) { try engine.checkpoint() }
        // The others stand for former copies, which are in the same store.
        let own = (0..<count).filter { $0 == 0 || random.chance(2, in: 3) }
        let from = random.pick([0, Int(random.below(6_000))])
        let to = random.pick([nil, from + 1 + Int(random.below(3_000))])
        let view = try engine.snapshot()
        defer { view.release() }
        let keys = try list(
            parts(own.reversed(), of: count),
            in: random.chance(1, in: 2) ? view as any EngineReader : engine,
            from: key(from), to: to.map(key), limit: random.pick([40, 1_000]))
        let wanted = kept.filter {
            (from..<(to ?? .max)).contains($0) && own.contains(UInt16($0 % Int(count)))
        }
        #expect(keys == wanted.map(key))
    }
}
