// Views that are open while a range is discarded.

import KVBase
import StorageAPI
import TestKit
import Testing

@Suite struct DiscardedViewTests {
    private let directory = TemporaryDirectory()

    @Test(arguments: [EngineKind.lsm, .btree])
    func readsOfADiscardedRangeFailAndOthersSucceed(kind: EngineKind) throws {
        let engine = try kind.open(directory.path + "/engine")
        defer { engine.close() }
        for part in 0..<3 as Range<UInt8> {
            var batch = EngineBatch()
            for number in 0..<10 as Range<UInt8> { batch.put([part, number], [number]) }
            try engine.apply(batch)
            try engine.checkpoint()
            // Each part becomes a file of the last level, which a discard drops.
            try engine.reclaim([KeyRange(start: [part], end: [part + 1])])
        }
        let view = try engine.snapshot()
        defer { view.release() }
        var batch = EngineBatch()
        batch.deleteRange([1], [2])
        try engine.apply(batch)
        #expect(try view.records().count == 30)

        try Bytes([1]).withUnsafeBytes { from in
            try Bytes([2]).withUnsafeBytes { try engine.discard(from: from, to: $0) }
        }
        let error = #expect(throws: DatabaseError.self) { try view.records() }
        #expect(error?.fault?.isTransient == true)
        #expect(throws: DatabaseError.self) { try view.value(of: [1, 5]) }
        #expect(throws: DatabaseError.self) {
            try Bytes([1]).withUnsafeBytes { from in
                try view.scan(from: from, to: nil, passing: 100) { _, _ in true }
            }
        }
        #expect(try view.records(to: [1]).count == 10)
        #expect(try view.records(from: [2]).count == 10)
        #expect(try view.value(of: [2, 5]) == [5])

        let later = try engine.snapshot()
        defer { later.release() }
        #expect(try later.records().count == 20)
    }
}
