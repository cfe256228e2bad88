// Recent writes against a sorted dictionary, and how an engine hands them over to its store.

import KVBase
import StorageAPI
import Synchronization
import Testing

@testable import StorageOverlay

@Suite struct RecentWritesTests {
    /// What a dictionary knows: a value, a deletion, or nothing.
    private struct Model {
        var changes: [Bytes: Bytes?] = [:]
        var deleted: [KeyRange] = []

        func response(_ key: Bytes) -> Bytes?? {
            if let change = changes[key] { return change }
            return deleted.contains { $0.contains(key) } ? .some(nil) : nil
        }
    }

    private static func change(
        _ writes: RecentWrites, _ model: inout Model, _ random: inout SeededRandom,
        rangeIn: UInt64 = 40, key: (inout SeededRandom) -> Bytes
    ) {
        var batch = EngineBatch()
        for _ in 0...random.below(6) {
            let changed = key(&random)
            switch random.below(rangeIn) {
            case 0:
                let range = KeyRange(start: changed, end: key(&random))
                batch.deleteRange(range.start, range.end!)
                guard !range.isEmpty else { continue }
                for known in model.changes.keys where range.contains(known) {
                    model.changes[known] = .some(nil)
                }
                model.deleted.append(range)
            case 1...rangeIn / 5:
                batch.delete(changed)
                model.changes[changed] = .some(nil)
            default:
                let size = random.chance(1, in: 500) ? 100_000 : Int(random.below(40))
                let value = Bytes(repeating: UInt8(random.below(256)), count: size)
                batch.put(changed, value)
                model.changes[changed] = value
            }
        }
        writes.apply(batch)
    }

    private static func check(_ writes: RecentWrites, _ model: Model, _ context: String) throws {
        let frozen = writes.freeze()
        let cursor = RecentCursor([frozen], from: UnsafeRawBufferPointer(start: nil, count: 0))
        for key in model.changes.keys.sorted(by: { $0.lexicographicallyPrecedes($1) }) {
            try #require(cursor.isValid, "\(context)")
            try #require(Bytes(cursor.key) == key, "\(context)")
            try #require(cursor.value.map { Bytes($0) } == model.changes[key]!, "\(context)")
            cursor.next()
        }
        #expect(!cursor.isValid, "\(context)")
        #expect(frozen.size.keys == model.changes.count)
        let bytes = model.changes.reduce(0) { $0 + $1.key.count + ($1.value?.count ?? 0) }
        // A value in a deleted range counts until its key is written again.
        #expect(frozen.size.byteCount >= bytes)
    }

    private static func response(_ writes: RecentWrites, _ key: Bytes) -> Bytes?? {
        switch key.withUnsafeBytes({ writes.find(HashedKey($0)) }) {
        case .value(let value): .some(Bytes(value))
        case .deleted: .some(nil)
        case .unknown: nil
        }
    }

    /// Few letters, so that keys meet, end within a word of the sort, and agree in many.
    @Test(arguments: 1...30 as ClosedRange<UInt64>)
    func theyResponseAsADictionary(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let writes = RecentWrites()
        var model = Model()
        func key(_ random: inout SeededRandom) -> Bytes {
            let stem = [0, 7, 8, 9, 130][Int(random.below(5))]
            return Bytes(repeating: 0, count: stem)
                + (0...random.below(3)).map { _ in [0, 1, 255][Int(random.below(3))] }
        }
        for step in 0..<400 {
            let context = "seed \(seed) step \(step)"
            Self.change(writes, &model, &random, key: key)
            let asked = key(&random)
            try #require(Self.response(writes, asked) == model.response(asked), "\(context)")
            // Lists and snapshots sort what came since the last one.
            if random.chance(1, in: 20) { try Self.check(writes, model, context) }
        }
        try Self.check(writes, model, "seed \(seed)")
    }

    /// More than a run and than the first hash table hold.
    @Test func manyOfThemAreSortedByAndBy() throws {
        var random = SeededRandom(seed: 3)
        let writes = RecentWrites()
        var model = Model()
        for _ in 0..<12_000 {
            Self.change(writes, &model, &random, rangeIn: 4_000) { random in
                Bytes("key:\(random.below(1_000_000))".utf8)
            }
        }
        #expect(writes.freeze().runs.count > 4)
        try Self.check(writes, model, "many")
    }

    /// A view is of its moment, whatever comes later.
    @Test func frozenWritesStandStill() throws {
        let writes = RecentWrites()
        var batch = EngineBatch()
        batch.put([1], [1])
        batch.put([2], [2])
        writes.apply(batch)
        let frozen = writes.freeze()
        batch.removeAll()
        batch.deleteRange([0], [9])
        batch.put([1], [3])
        writes.apply(batch)
        let cursor = RecentCursor([frozen], from: UnsafeRawBufferPointer(start: nil, count: 0))
        #expect(cursor.value.map { Bytes($0) } == [1])
        cursor.next()
        #expect(cursor.value.map { Bytes($0) } == [2])
        #expect(Self.response(writes, [1]) == [3])
        #expect(Self.response(writes, [2]) == .some(nil))
    }

    @Test func deletedRangesKeepTheNewestPlace() {
        var deleted = DeletedRanges()
        var random = SeededRandom(seed: 3)
        var model = [UInt32](repeating: 0, count: 256)
        for step in 1...500 as ClosedRange<UInt32> {
            let from = UInt8(random.below(200))
            let to = from + UInt8(random.below(6))
            deleted.insert(KeyRange(start: [from], end: [to]), order: step)
            for number in from..<to { model[Int(number)] = step }
            guard step % 20 == 0 else { continue }
            for number in 0...255 as ClosedRange<UInt8> {
                let order = [number].withUnsafeBytes { deleted.part(around: $0)?.order ?? 0 }
                #expect(order == model[Int(number)], "step \(step), key \(number)")
            }
        }
        for (left, right) in zip(deleted.parts, deleted.parts.dropFirst()) {
            #expect(compareBytes(left.range.end!, right.range.start) <= 0)
        }
        #expect(deleted.memoryBytes == 98 * deleted.parts.count)
    }
}
