// Records that were read from the store lately: never other than the engine has them.

import KVBase
import LSMEngine
import StorageAPI
import TestKit
import Testing

@testable import StorageOverlay

@Suite struct RecordCacheTests {
    private static let cacheBytes = 64 << 10

    private let directory = TemporaryDirectory()

    private func open(_ records: [(Bytes, Bytes)] = []) throws -> LSMEngine {
        var options = LSMOptions()
        options.recordCacheBytes = Self.cacheBytes
        let engine = try LSMEngine(path: directory.path + "/engine", options: options)
        try write(engine) { batch in for (key, value) in records { batch.put(key, value) } }
        return engine
    }

    /// Into the store: recent writes would answer before the cache does.
    private func write(_ engine: LSMEngine, _ fill: (inout EngineBatch) -> Void) throws {
        var batch = EngineBatch()
        fill(&batch)
        try engine.apply(batch)
        try engine.checkpoint()
    }

    private static func key(_ number: UInt64) -> Bytes { bytes("key \(1_000 + number)") }

    /// Several times what the cache holds, so that its ring goes round and its buckets are full.
    @Test(arguments: 1...6 as ClosedRange<UInt64>)
    func readsAreThoseOfAModel(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let engine = try open()
        defer { engine.close() }
        var model: [UInt64: Bytes] = [:]
        func number() -> UInt64 { random.below(random.chance(1, in: 2) ? 20 : 1_500) }
        let lengths = [0, 8, 8, 8, 8, 100, 900, RecordCache.recordBytesMax - 8, 5_000]
        for round in 0..<25 {
            try write(engine) { batch in
                for _ in 0..<150 {
                    let chosen = number()
                    if random.chance(1, in: seed % 2 == 0 ? 1_000 : 30) {
                        batch.deleteRange(Self.key(chosen), Self.key(chosen + 10))
                        for gone in chosen..<chosen + 10 { model[gone] = nil }
                    } else if random.chance(1, in: 8) {
                        batch.delete(Self.key(chosen))
                        model[chosen] = nil
                    } else {
                        let length = lengths[Int(random.below(UInt64(lengths.count)))]
                        let value = Bytes(repeating: UInt8(random.below(256)), count: length)
                        batch.put(Self.key(chosen), value)
                        model[chosen] = value
                    }
                }
            }
            for _ in 0..<400 {
                let chosen = number()
                try #require(
                    try engine.value(of: Self.key(chosen)) == model[chosen],
                    "key \(chosen), round \(round)")
            }
        }
        #expect(engine.statistics.cachedReads > 1_000)
    }

    @Test func aRecordIsLookedUpOnceAlsoWhileItIsWritten() throws {
        let engine = try open([([1], [10])])
        defer { engine.close() }
        #expect(try engine.value(of: [1]) == [10])
        #expect(engine.statistics.cachedReads == 0)
        #expect(try engine.value(of: [1]) == [10])
        try write(engine) { $0.put([1], [11]) }
        #expect(try engine.value(of: [1]) == [11])
        try write(engine) { $0.put([1], [12, 13]) }
        #expect(try engine.value(of: [1]) == [12, 13])
        #expect(engine.statistics.cachedReads == 3)
    }

    @Test func whatARangeDeletionRemovedIsGone() throws {
        let engine = try open([([1], [10]), ([5], [50])])
        defer { engine.close() }
        #expect(try [engine.value(of: [1]), engine.value(of: [5])] == [[10], [50]])
        try write(engine) { $0.deleteRange([0], [2]) }
        #expect(try [engine.value(of: [1]), engine.value(of: [5])] == [nil, [50]])
    }

    @Test func aRangeDeletionSparesOtherRecordsAndThoseThatComeLater() throws {
        let engine = try open([([1], [10]), ([2], [20])])
        defer { engine.close() }
        #expect(try [engine.value(of: [1]), engine.value(of: [2])] == [[10], [20]])
        try write(engine) { batch in
            batch.deleteRange([1], [2])
            batch.put([1], [11])
        }
        #expect(try [engine.value(of: [1]), engine.value(of: [2])] == [[11], [20]])
        #expect(engine.statistics.cachedReads == 1)
        try write(engine) { $0.deleteRange([7], [8]) }
        #expect(try [engine.value(of: [1]), engine.value(of: [2])] == [[11], [20]])
        #expect(engine.statistics.cachedReads == 3)
        try write(engine) { $0.deleteRange([0], [3]) }
        #expect(try [engine.value(of: [1]), engine.value(of: [2])] == [nil, nil])
    }

    /// By their number, and by their bytes.
    @Test(arguments: [(RecordCache.deletionsMax, 1), (2, 600_000)])
    func withTooManyDeletedRangesTheCacheBeginsAnew(count: Int, keyBytes: Int) throws {
        let cache = try #require(RecordCache(bytes: Self.cacheBytes))
        let (gone, other): (Bytes, Bytes) = ([1], [3])
        for key in [gone, other] { key.withUnsafeBytes { cache.keep($0, $0) } }
        var batch = EngineBatch()
        batch.deleteRange(gone, [2])
        for number in 0..<UInt64(count) {
            let start = Self.key(number)
            batch.deleteRange(start, start + Bytes(repeating: 0, count: keyBytes))
        }
        cache.follow(batch, isLent: false)
        for key in [gone, other] { #expect(key.withUnsafeBytes { cache.peek($0) == nil }) }
        gone.withUnsafeBytes { cache.keep($0, $0) }
        #expect(gone.withUnsafeBytes { cache.peek($0) != nil })
    }

    @Test func aValueStaysAsItIsWhileItIsLookedAt() throws {
        let filler = Bytes(repeating: 7, count: 1_000)
        let others = (0..<200).map { (Self.key($0), filler) }
        let engine = try open([([1], [10])] + others)
        defer { engine.close() }
        _ = try engine.value(of: [1])
        let seen = try ([1] as Bytes).withUnsafeBytes { key in
            try engine.get(key) { value in
                for (key, value) in others { #expect((try? engine.value(of: key)) == value) }
                var batch = EngineBatch()
                batch.put([1], [11])
                #expect(throws: Never.self) { try engine.apply(batch) }
                return value.map { Bytes($0) }
            }
        }
        #expect(seen == [10])
        #expect(engine.statistics.cachedReads == 1)
        try engine.checkpoint()
        #expect(try engine.value(of: [1]) == [11])
    }

    @Test func memoryIsTakenAsItIsUsedUpToTheBound() throws {
        let cache = try #require(RecordCache(bytes: Self.cacheBytes))
        #expect(cache.usage.memoryBytes == 0)
        for number in 0..<10_000 as Range<UInt64> {
            Self.key(number).withUnsafeBytes { cache.keep($0, $0) }
        }
        #expect(cache.usage.memoryBytes == Self.cacheBytes)
    }

    @Test(arguments: [0, 1_000, 1 << 60])
    func thereIsNoneOfTooLittleOrTooMuchMemory(bytes: Int) {
        #expect(RecordCache(bytes: bytes) == nil)
    }
}
