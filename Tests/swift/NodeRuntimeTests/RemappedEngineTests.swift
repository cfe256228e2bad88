import KVBase
import NodeCore
import ShardCore
import StorageAPI
import StorageKit
import Testing

@testable import NodeRuntime

/// Compares the engine with one in which an exchange really moves the records.
@Suite struct RemappedEngineTests {
    private let base = MemoryEngine()
    private let table = TableID(1)

    private func key(_ store: UInt32, _ letter: UInt8) -> Bytes {
        StorageLayout.key(StoreID(store), table, [letter])
    }

    private func exchange(_ from: UInt8, _ to: UInt8?, _ one: UInt32, _ other: UInt32)
        -> RemappedEngine.Exchange
    {
        let routed = KeyRange(start: [from], end: to.map { [$0] })
        return RemappedEngine.Exchange(
            range: StorageLayout.range(StoreID(one), table, routed).withoutStore,
            stores: (StoreID(one), StoreID(other)))
    }

    private func records(_ reader: any EngineReader, in range: KeyRange) throws -> [[Bytes]] {
        var found: [[Bytes]] = []
        try reader.scan(range) { key, value in
            found.append([Bytes(key), Bytes(value)])
            return true
        }
        return found
    }

    private var allStores: KeyRange {
        KeyRange(start: StorageLayout.range(StoreID(1)).start, end: nil)
    }

    private func slice(_ store: UInt32, _ letters: [UInt8], value: Bytes, cleared: [KeyRange] = [])
        -> Slice
    {
        let blocks = stride(from: 0, to: letters.count, by: 3).map { first in
            var block = RecordBlock()
            for letter in letters[first...].prefix(3) {
                [letter].withUnsafeBytes { key in
                    value.withUnsafeBytes { block.append(key: key, value: $0) }
                }
            }
            return block
        }
        let prefix = StorageLayout.key(StoreID(store), table, [])
        return Slice(prefix: prefix, cleared: cleared, blocks: blocks)
    }

    private func move(_ exchange: RemappedEngine.Exchange, in model: MemoryEngine) throws {
        let (one, other) = exchange.stores
        var batch = EngineBatch()
        for store in [one, other] { batch.delete(exchange.range.inStore(store)) }
        for (from, to) in [(one, other), (other, one)] {
            for record in try records(model, in: exchange.range.inStore(from)) {
                batch.put(StorageLayout.range(to).start + record[0].dropFirst(4), record[1])
            }
        }
        try model.apply(batch)
    }

    /// Stores 1 and 65 share a bit of the map's filter.
    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func behavesAsIfRecordsMoved(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var engine = try RemappedEngine(base)
        let model = MemoryEngine()
        let stores: [UInt32] = [1, 2, 3, 65]
        var view: (snapshot: any EngineSnapshot, records: [[Bytes]])?
        for step in 0..<300 {
            let index = Int(random.below(4))
            let (store, other) = (stores[index], stores[(index + 1 + Int(random.below(3))) % 4])
            let from = UInt8(random.below(16))
            let to = random.below(4) == 0 ? nil : from + 1 + UInt8(random.below(8))
            let drawn = exchange(from, to, store, other)
            let range = drawn.range.inStore(StoreID(store))
            let value = Bytes("\(step)".utf8)
            var batch = EngineBatch()
            batch.put(key(store, from), value)
            batch.put(key(other, UInt8(random.below(24))), value)
            batch.delete(key(store, UInt8(random.below(24))))
            switch random.below(10) {
            case 0, 1:
                try engine.apply(batch, then: [drawn])
                try model.apply(batch)
                try move(drawn, in: model)
            case 2:
                batch.delete(random.below(5) == 0 ? StorageLayout.range(StoreID(store)) : range)
                for each in [engine, model] as [any StorageEngine] { try each.apply(batch) }
            case 3:
                let letters = (0..<24 as Range<UInt8>).filter { _ in random.below(3) == 0 }
                let slice = slice(store, letters, value: value, cleared: [range])
                for each in [engine, model] as [any StorageEngine] {
                    try each.checkpoint()
                    #expect(try each.ingest(slice, permit: IngestPermit(), replaces: nil))
                    each.didIngest(slice)
                }
            case 4:
                if let view { #expect(try records(view.snapshot, in: allStores) == view.records) }
                view = (try engine.snapshot(), try records(model, in: allStores))
            case 5:
                try engine.checkpoint()
                let reopened = try RemappedEngine(base)
                #expect(reopened.map == engine.map)
                engine = reopened
            default: for each in [engine, model] as [any StorageEngine] { try each.apply(batch) }
            }
            #expect(engine.map.isOneToOne)
            #expect(try engine.value(of: key(store, from)) == model.value(of: key(store, from)))
            #expect(try records(engine, in: range) == records(model, in: range))
            let expected = try records(model, in: allStores)
            try #require(try records(engine, in: allStores) == expected)
            #expect(try records(base, in: allStores).count == expected.count, "no record leaks")
        }
    }

    @Test func anExchangeWritesNoRecordAndItsInverseLeavesNoTrace() throws {
        let engine = try RemappedEngine(base)
        var batch = EngineBatch()
        for letter in 0..<10 as Range<UInt8> { batch.put(key(1, letter), [letter]) }
        try engine.apply(batch)
        let before = try records(base, in: .all)
        try engine.apply(EngineBatch(), then: [exchange(2, 5, 1, 2)])
        try engine.apply(EngineBatch(), then: [exchange(5, 8, 1, 2)])
        #expect(engine.map.spans.count == 2, "neighbouring spans are joined")
        #expect(try records(base, in: allStores) == before)
        #expect(try records(engine, in: StorageLayout.range(StoreID(2))).count == 6)
        try engine.apply(EngineBatch(), then: [exchange(2, 8, 2, 1)])
        #expect(engine.map.isEmpty)
        #expect(try records(base, in: .all) == before)
    }

    @Test func aScanEndsWhenItsCallerSaysSo() throws {
        let engine = try RemappedEngine(base)
        var batch = EngineBatch()
        for letter in 0..<10 as Range<UInt8> { batch.put(key(1, letter), []) }
        try engine.apply(EngineBatch(), then: [exchange(2, 5, 1, 2)])
        try engine.apply(batch)
        var seen: [Bytes] = []
        let stop = try engine.scan(StorageLayout.range(StoreID(1)), passing: 100) { key, _ in
            seen.append(Bytes(key))
            return seen.count < 4
        }
        #expect(stop == nil)
        #expect(seen == (0..<4).map { key(1, $0) })
    }

    /// A crash would undo the exchange, but not the slice.
    @Test func aSliceWaitsUntilTheExchangeOfItsRangeIsDurable() throws {
        let engine = try RemappedEngine(base)
        let early = engine.prepareCheckpoint()
        try engine.apply(EngineBatch(), then: [exchange(2, 5, 1, 2)])
        try early()
        let error = #expect(throws: DatabaseError.self) {
            try engine.ingest(slice(1, [3], value: [1]), permit: IngestPermit(), replaces: nil)
        }
        #expect(error?.fault?.isTransient == true)
        #expect(try engine.ingest(slice(1, [5], value: [1]), permit: IngestPermit(), replaces: nil))
        try engine.prepareCheckpoint()()
        #expect(try engine.ingest(slice(1, [3], value: [1]), permit: IngestPermit(), replaces: nil))
    }

    @Test func aFailedWriteExchangesNothing() throws {
        let full = FullEngine(base)
        let engine = try RemappedEngine(full)
        full.isFull = true
        #expect(throws: DatabaseError.self) {
            try engine.apply(EngineBatch(), then: [exchange(2, 5, 1, 2)])
        }
        #expect(engine.map.isEmpty)
    }

    @Test func aMapThatGivesTwoStoresTheSameRecordsIsRefused() throws {
        let engine = try RemappedEngine(base)
        try engine.apply(EngineBatch(), then: [exchange(2, 5, 1, 2)])
        var batch = EngineBatch()
        batch.delete(engine.map.spans[0].recordKey)
        try base.apply(batch)
        let error = #expect(throws: DatabaseError.self) { try RemappedEngine(base) }
        #expect(error?.fault == .damaged)
    }
}
