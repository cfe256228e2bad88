// What RocksDB makes of the table files that it takes, beside snapshots, compactions and restarts.

import KVBase
import StorageAPI
import StorageOverlay
import TestKit
import Testing

@testable import LSMEngine

@Suite struct TableFileTests {
    private static func compactAll(_ engine: LSMEngine) throws {
        try engine.checkpoint()
        engine.store.compact([KeyRange(start: [], end: [255])])
    }

    /// RocksDB 7.8 takes a snapshot at place 0 of its order for none, and drops records of that place.
    @Test func theFirstFileOutlivesACompactionBesideASnapshot() throws {
        let directory = TemporaryDirectory()
        let engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        var batch = EngineBatch()
        for number in 1...9 as ClosedRange<UInt8> { batch.put([number], [1]) }
        try engine.apply(batch)
        try engine.checkpoint()
        let snapshot = try engine.snapshot()
        defer { snapshot.release() }
        batch.removeAll()
        batch.put([5], [2])
        try engine.apply(batch)
        try Self.compactAll(engine)
        #expect(try engine.records().map(\.value) == (1...9).map { [$0 == 5 ? 2 : 1] })
        #expect(try snapshot.records().map(\.value) == (1...9).map { _ in [1] })
    }

    /// Each step is a file. Ranges begin and end at records, of which some are written again in the same file.
    @Test(arguments: 1...6 as ClosedRange<UInt64>)
    func filesCountInTheirOrder(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let directory = TemporaryDirectory()
        var engine = try LSMEngine(path: directory.path + "/engine")
        defer { engine.close() }
        var model: [UInt8: Bytes] = [:]
        var views: [(snapshot: any EngineSnapshot, model: [UInt8: Bytes])] = []
        defer { for view in views { view.snapshot.release() } }
        func records(_ model: [UInt8: Bytes]) -> [Record] {
            model.sorted { $0.key < $1.key }.map { Record(key: [$0.key], value: $0.value) }
        }
        for step in 0..<60 as Range<UInt8> {
            var batch = EngineBatch()
            for _ in 0...random.below(8) {
                let key = UInt8(random.below(30))
                switch random.below(8) {
                case 0:
                    let end = key + UInt8(random.below(8))
                    batch.deleteRange([key], [end])
                    for deleted in key..<end { model[deleted] = nil }
                case 1:
                    batch.delete([key])
                    model[key] = nil
                default:
                    batch.put([key], [step, key])
                    model[key] = [step, key]
                }
            }
            try engine.apply(batch)
            try engine.checkpoint()
            switch random.below(12) {
            case 0...2: views.append((try engine.snapshot(), model))
            case 3 where !views.isEmpty: views.removeFirst().snapshot.release()
            case 4: try Self.compactAll(engine)
            case 5:
                while let view = views.popLast() { view.snapshot.release() }
                engine.close()
                engine = try LSMEngine(path: directory.path + "/engine")
            default: break
            }
            let context = "seed \(seed) step \(step)"
            try #require(try engine.records() == records(model), "\(context)")
            for key in 0..<40 as Range<UInt8> {
                try #require(try engine.value(of: [key]) == model[key], "\(context) key \(key)")
            }
            for view in views {
                try #require(try view.snapshot.records() == records(view.model), "\(context)")
            }
        }
    }
}
