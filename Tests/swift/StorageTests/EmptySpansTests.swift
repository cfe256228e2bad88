import KVBase
import StorageAPI
import Testing

@Suite struct EmptySpansTests {
    /// Whatever is put and deleted: a scan never begins behind a record.
    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func noRecordIsPassedOver(seed: UInt64) {
        var random = SeededRandom(seed: seed)
        var spans = EmptySpans()
        var present: Set<UInt8> = []
        var skipped = 0
        for _ in 0..<5_000 {
            let key = UInt8(random.below(256))
            switch random.below(4) {
            case 0:
                var batch = EngineBatch()
                batch.put([key], [])
                spans.apply(batch)
                present.insert(key)
            case 1:
                var batch = EngineBatch()
                batch.delete([key])
                spans.apply(batch)
                present.remove(key)
            case 2:
                // A scan from `key` found the next record, or the end.
                let next = present.filter { $0 >= key }.min()
                spans.record(
                    KeyRange(start: [key], end: next.map { [$0] } ?? [255, 0]), deleted: 100)
            default:
                let start = Bytes([key]).withUnsafeBytes { spans.start(for: $0) }
                guard let start else { continue }
                skipped += 1
                #expect(compareBytes([key], start) < 0)
                #expect(!present.contains { $0 >= key && compareBytes([$0], start) < 0 })
            }
        }
        #expect(skipped > 100)
    }

    /// They would take a megabyte each.
    @Test func noRangeIsCutAtALongKey() {
        let long = Bytes(repeating: 5, count: 1 << 20)
        var spans = EmptySpans()
        spans.record(KeyRange(start: [1], end: long), deleted: 100)
        spans.record(KeyRange(start: long, end: [9]), deleted: 100)
        #expect(spans.isEmpty)
        spans.record(KeyRange(start: [1], end: [3]), deleted: 100)
        spans.record(KeyRange(start: [4], end: [9]), deleted: 100)
        var batch = EngineBatch()
        batch.put(long, [])
        spans.apply(batch)
        let start = { (key: UInt8) in Bytes([key]).withUnsafeBytes { spans.start(for: $0) } }
        #expect(start(2) == [3])
        #expect(start(4) == nil && start(6) == nil)
    }

    @Test func shortRangesOnlyMakeKnownOnesLonger() {
        var spans = EmptySpans()
        spans.record(KeyRange(start: [1], end: [2]), deleted: 3)
        #expect(spans.isEmpty)
        spans.record(KeyRange(start: [2], end: [5]), deleted: 100)
        spans.record(KeyRange(start: [5], end: [6]), deleted: 3)
        spans.record(KeyRange(start: [8], end: [9]), deleted: 3)
        let start = { (key: UInt8) in Bytes([key]).withUnsafeBytes { spans.start(for: $0) } }
        #expect(start(1) == nil)
        #expect(start(2) == [6])
        #expect(start(5) == [6])
        #expect(start(8) == nil)
    }
}
