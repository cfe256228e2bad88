// Slices on all engines: their place below recent writes, merges, caches and crashes.

import Foundation
import KVBase
import StorageAPI
import TestKit
import Testing

extension StorageEngine {
    /// With `keepsHigher`, a value replaces only a lower one.
    func ingest(_ slice: Slice, keepsHigher: Bool = false) throws(DatabaseError) {
        let isHigher: Slice.Replaces = { compareBytes($0, $1) < 0 }
        defer { didIngest(slice) }
        let isWritten = try ingest(
            slice, permit: IngestPermit(), replaces: keepsHigher ? isHigher : nil)
        #expect(isWritten)
    }
}

@Suite struct IngestTests {
    private func slice(_ records: [(Bytes, Bytes?)], cleared: [KeyRange] = []) -> Slice {
        Slice(prefix: [1], cleared: cleared, blocks: [RecordBlock(records)])
    }

    @Test(arguments: EngineKind.allCases)
    func aSliceIsDurableAndBelowRecentWrites(kind: EngineKind) throws {
        let fixture = try EngineFixture(kind)
        try fixture.apply {
            $0.put([1, 1], [9])
            $0.delete([1, 2])
            $0.deleteRange([1, 3], [1, 4])
        }
        try fixture.engine.ingest(slice([([], []), ([1], [1]), ([2], [2]), ([3], [3])]))
        #expect(try fixture.engine.records().map(\.value) == [[], [9]])
        try fixture.crash()
        #expect(try fixture.engine.records().map(\.value) == [[], [1], [2], [3]])
    }

    @Test(arguments: EngineKind.allCases)
    func aSparseSliceIsMergedWithADenseStore(kind: EngineKind) throws {
        let fixture = try EngineFixture(kind)
        try fixture.apply { for key in UInt8.min...UInt8.max { $0.put([1, key], [5]) } }
        try fixture.engine.checkpoint()
        let incoming = slice([([0], [4]), ([63], [4]), ([127], [6]), ([192], [4]), ([255], nil)])
        try fixture.engine.ingest(incoming, keepsHigher: true)
        // Nothing is left of this one.
        try fixture.engine.ingest(slice([([7], [4])]), keepsHigher: true)
        let records = try fixture.engine.records()
        #expect(records.count == 255)
        #expect(records.filter { $0.value != [5] } == [Record(key: [1, 127], value: [6])])
    }

    @Test(arguments: EngineKind.allCases)
    func revokedAndInvalidSlicesChangeNothing(kind: EngineKind) throws {
        let fixture = try EngineFixture(kind)
        let (valid, permit) = (slice([([1], [1])]), IngestPermit())
        permit.revoke()
        #expect(try fixture.engine.ingest(valid, permit: permit, replaces: nil) == false)
        for invalid in [
            slice([([2], []), ([1], [])]),
            Slice(prefix: [1], blocks: valid.blocks + valid.blocks),
            Slice(prefix: [], blocks: [RecordBlock([([], [])])]),
            slice([], cleared: [.all]),
        ] {
            let error = #expect(throws: DatabaseError.self) { try fixture.engine.ingest(invalid) }
            #expect(error?.code == .malformed)
            #expect(error?.fault == nil)
        }
        #expect(try fixture.engine.records().isEmpty)
        try fixture.engine.ingest(valid)
        #expect(try fixture.engine.records().count == 1)
    }

    @Test(arguments: EngineKind.allCases)
    func aDeletionAfterRevokingRemovesWhatWasIngested(kind: EngineKind) throws {
        let fixture = try EngineFixture(kind)
        let (engine, incoming) = (fixture.engine, slice([([1], [1])]))
        for round in 0..<10 as Range<UInt32> {
            let (permit, done) = (IngestPermit(), DispatchSemaphore(value: 0))
            Thread {
                while (try? engine.ingest(incoming, permit: permit, replaces: nil)) == true {}
                done.signal()
            }.start()
            usleep(round * 300)
            permit.revoke()
            try fixture.apply { $0.deleteRange([1], [2]) }
            try engine.checkpoint()
            done.wait()
            #expect(try engine.records().isEmpty)
        }
    }

    @Test(arguments: EngineKind.allCases)
    func aRangeThatWasFoundEmptyShowsItsSlice(kind: EngineKind) throws {
        let fixture = try EngineFixture(kind)
        try fixture.apply { for key in UInt8.min...UInt8.max { $0.delete([1, key]) } }
        #expect(try fixture.engine.records(from: [1], to: [2], passing: 1_000).records.isEmpty)
        try fixture.engine.checkpoint()
        try fixture.engine.ingest(slice([([9], [9])]))
        #expect(try fixture.engine.records(from: [1], to: [2], passing: 1_000).records.count == 1)
    }

    @Test(arguments: EngineKind.allCases)
    func aSnapshotFromBeforeACheckpointSeesNoSlice(kind: EngineKind) throws {
        let fixture = try EngineFixture(kind)
        try fixture.put(([0], [0]))
        try fixture.engine.checkpoint()
        let snapshot = try fixture.engine.snapshot()
        defer { snapshot.release() }
        try fixture.put(([0], [1]))
        try fixture.engine.checkpoint()
        for key in 1...2 as ClosedRange<UInt8> { try fixture.engine.ingest(slice([([key], [])])) }
        #expect(try snapshot.records() == [Record(key: [0], value: [0])])
    }

    @Test(arguments: EngineKind.allCases)
    func theLargestRecordsAreIngested(kind: EngineKind) throws {
        let fixture = try EngineFixture(kind)
        let large = (1...3 as ClosedRange<UInt8>).map {
            Bytes(repeating: $0, count: Limits.keyBytesMax + 64)
        }
        let blocks = try large.map { try RecordBlock(sealed: RecordBlock([($0, $0)]).sealed()) }
        try fixture.engine.ingest(Slice(prefix: [], blocks: blocks))
        #expect(try fixture.engine.records() == large.map { Record(key: $0, value: $0) })
    }

    @Test(arguments: EngineKind.allCases, 1...2 as ClosedRange<UInt64>)
    func randomSlicesMatchAModel(kind: EngineKind, seed: UInt64) throws {
        let fixture = try EngineFixture(kind)
        var random = SeededRandom(seed: seed)
        let keys = (0..<40).map(NumberedBatches.key).sorted { compareBytes($0, $1) < 0 }
        var model: [Bytes: Bytes] = [:]
        func someKeys() -> ArraySlice<Bytes> {
            keys.dropFirst(Int(random.below(40))).prefix(1 + Int(random.below(10)))
        }
        for step in 0..<50 {
            var cleared: [KeyRange] = []
            while random.chance(1, in: 3) {
                let gone = someKeys()
                cleared.append(KeyRange(start: gone.first!, end: gone.last! + [0]))
                for key in gone { model[key] = nil }
            }
            let records: [(Bytes, Bytes?)] = someKeys().map {
                ($0, random.chance(1, in: 6) ? nil : [UInt8(random.below(200))])
            }
            let keepsHigher = random.chance(1, in: 2)
            for (key, value) in records {
                if keepsHigher, let value, let stored = model[key], stored[0] > value[0] {
                    continue
                }
                model[key] = value
            }
            let blocks = [records.prefix(3), records.dropFirst(3)].map { RecordBlock(Array($0)) }
            try fixture.engine.ingest(
                Slice(prefix: [], cleared: cleared, blocks: blocks), keepsHigher: keepsHigher)
            switch random.below(10) {
            case 0: try fixture.crash()
            case 1: try fixture.engine.reclaim([KeyRange(start: [0], end: [2])])
            case 2...3:
                let gone = someKeys()
                try fixture.apply { $0.deleteRange(gone.first!, gone.last! + [0]) }
                try fixture.engine.checkpoint()
                for key in gone { model[key] = nil }
            default: break
            }
            let expected = keys.compactMap { key in model[key].map { Record(key: key, value: $0) } }
            try #require(try fixture.engine.records() == expected, "step \(step)")
            // These fill the cache of records.
            for key in keys {
                try #require(try fixture.engine.value(of: key) == model[key], "step \(step)")
            }
        }
    }

    private static let childVariable = "RANGEKEEPER_TEST_INGESTING_CHILD"
    private static var childSetting: String? { ProcessInfo.processInfo.environment[childVariable] }

    private static func record(_ number: Int) -> Record {
        let key = NumberedBatches.encode(UInt64(number))
        return Record(key: [1] + key, value: key + Bytes(repeating: 3, count: 500))
    }

    /// Ingests consecutive records beside checkpoints, until it is killed.
    @Test(.enabled(if: childSetting != nil))
    func childIngests() throws {
        let words = Self.childSetting!.split(separator: ":", maxSplits: 1).map { String($0) }
        let engine = try EngineKind(rawValue: words[0])!.open(words[1])
        Thread { while (try? engine.checkpoint()) != nil { usleep(2_000) } }.start()
        var count = try engine.records(from: [1]).count
        while true {
            var batch = EngineBatch()
            batch.put([0], [0])
            try engine.apply(batch)
            let records = (count..<count + 20).map(Self.record)
            let block = RecordBlock(records.map { ($0.key, $0.value) })
            try engine.ingest(Slice(prefix: [], blocks: [block]))
            count += records.count
            WritingChild.report(durable: UInt64(count))
        }
    }

    @Test(.enabled(if: childSetting == nil), arguments: [EngineKind.lsm, .btree])
    func aKilledEngineKeepsEveryCompletedSlice(kind: EngineKind) throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let child = WritingChild(
            test: "IngestTests/childIngests",
            environment: [Self.childVariable: "\(kind.rawValue):\(path)"])
        var durable: UInt64 = 0
        for _ in 0..<3 {
            durable = try child.runAndKill(atDurable: durable + 100)
            let engine = try kind.open(path, expectExisting: true)
            defer { engine.close() }
            let records = try engine.records(from: [1])
            #expect(UInt64(records.count) >= durable)
            #expect(records == records.indices.map(Self.record))
        }
    }
}
