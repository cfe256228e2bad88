// Engines find in their files what nobody reads.

import Foundation
import KVBase
import StorageAPI
import StorageOverlay
import Synchronization
import TestKit
import Testing

@testable import LSMEngine

/// Lets everything through, or so many reads.
final class CountingLimiter: ScrubRateLimiter {
    private let state = Mutex((reads: 0, bytes: 0))
    private let readsMax: Int

    init(readsMax: Int = .max) { self.readsMax = readsMax }

    var reads: Int { state.withLock { $0.reads } }
    var bytes: Int { state.withLock { $0.bytes } }

    func willRead(_ bytes: Int) -> Bool {
        state.withLock { state in
            state.reads += 1
            return state.reads <= readsMax
        }
    }

    func didRead(_ bytes: Int) { state.withLock { $0.bytes += bytes } }
}

@Suite struct ScrubTests {
    private func filled(_ kind: EngineKind, _ path: String) throws -> any StorageEngine {
        let engine = try kind.open(path)
        for round in 0..<4 as Range<UInt8> {
            var batch = EngineBatch()
            var random = SeededRandom(seed: UInt64(round))
            for number in 0..<200 as Range<UInt8> {
                let value = (0..<500).map { _ in UInt8(truncatingIfNeeded: random.next()) }
                batch.put([round, number], value)
            }
            try engine.apply(batch)
            try engine.checkpoint()
        }
        return engine
    }

    @Test(arguments: [EngineKind.lsm, .btree]) func wholeFilesAreReadAndFoundWhole(
        _ kind: EngineKind
    ) throws {
        let directory = TemporaryDirectory()
        let engine = try filled(kind, directory.path + "/engine")
        defer { engine.close() }
        let pace = CountingLimiter()
        #expect(try engine.scrub(pace))
        #expect(pace.bytes >= 4 * 200 * 500, "\(pace.bytes) bytes")
        // An empty one has nothing that could be wrong.
        let empty = try kind.open(directory.path + "/empty")
        #expect(try empty.scrub(CountingLimiter()))
        empty.close()
    }

    @Test(arguments: [EngineKind.lsm, .btree]) func itEndsWhenItIsToldTo(_ kind: EngineKind) throws
    {
        let directory = TemporaryDirectory()
        let engine = try filled(kind, directory.path + "/engine")
        defer { engine.close() }
        let pace = CountingLimiter(readsMax: 1)
        #expect(try !engine.scrub(pace))
        #expect(pace.reads == 2)
    }

    @Test func flippedBytesOfTableFilesAreFoundAndNamed() throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let engine = try filled(.lsm, path)
        defer { engine.close() }
        // Everything is in the cache now, which must not hide what is on the disk.
        #expect(try engine.records().count == 800)
        let lsm = try #require(engine as? LSMEngine).store
        let name = try #require(lsm.liveFiles().first)
        let table = path + name
        let content = try Data(contentsOf: URL(filePath: table))
        for index in stride(from: 0, to: content.count - 1, by: 997) {
            try overwrite(table, index, content[index] ^ 0x04)
            let error = #expect(throws: DatabaseError.self, "byte \(index)") {
                _ = try engine.scrub(CountingLimiter())
            }
            #expect(error?.fault == .damaged, "byte \(index): \(String(describing: error))")
            #expect(error?.message.contains(table) == true, "\(String(describing: error))")
            try overwrite(table, index, content[index])
        }
        #expect(try engine.scrub(CountingLimiter()))
    }

    /// Of short records half of a file is its filter and index, which are in several blocks.
    @Test(arguments: [true, false])
    func aDamagedFilterOrIndexIsFoundAndHidesNoRecord(hasFileChecksum: Bool) throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let keys = (0..<8_000).map { Bytes("\(100_000 + $0)".utf8) }
        var engine = try openLSM(path, recordsFileChecksums: hasFileChecksum)
        var batch = EngineBatch()
        for key in keys { batch.put(key, [1]) }
        try engine.apply(batch)
        try engine.checkpoint()
        let table = path + (try #require(engine.store.liveFiles().first))
        engine.close()
        let content = try Data(contentsOf: URL(filePath: table))
        // Behind them are properties and the footer, which has unused bytes.
        for index in stride(from: content.count - 12_000, to: content.count - 900, by: 293) {
            engine = try LSMEngine(path: path)
            try overwrite(table, index, content[index] ^ 0x04)
            let error = #expect(throws: DatabaseError.self) { try engine.scrub(CountingLimiter()) }
            #expect(error?.fault == .damaged, "byte \(index): \(String(describing: error))")
            engine.close()
            do {
                engine = try LSMEngine(path: path)
                defer { engine.close() }
                #expect(try keys.allSatisfy { try engine.value(of: $0) == [1] }, "byte \(index)")
                #expect(try engine.records().count == keys.count, "byte \(index)")
            } catch let error as DatabaseError {
                #expect(error.fault == .damaged, "byte \(index): \(error)")
            }
            try overwrite(table, index, content[index])
        }
    }

    /// Each block of the older file has a valid checksum, and the same place as in the newer one.
    @Test func staleBlocksAreFound() throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let engine = try LSMEngine(path: path)
        defer { engine.close() }
        var random = SeededRandom(seed: 1)
        for _ in 0..<2 {
            var batch = EngineBatch()
            for number in 0..<20 as Range<UInt8> {
                batch.put([number], (0..<9_000).map { _ in UInt8(random.below(256)) })
            }
            try engine.apply(batch)
            try engine.checkpoint()
        }
        let names = engine.store.liveFiles()
        try #require(names.count == 2)
        let (old, new) = (directory.read("engine" + names[0]), directory.read("engine" + names[1]))
        // Each record has its own block, in which three lengths and the key take 13 bytes before the value.
        let value = try #require(try engine.value(of: [1]))
        let block = try #require(new.firstRange(of: value)).lowerBound - 13
        try #require(old[block..<block + 13] == new[block..<block + 13])
        #expect(try engine.scrub(CountingLimiter()))
        let file = try FileHandle(forUpdating: URL(filePath: path + names[1]))
        try file.write(contentsOf: Data(old[..<block]))
        try file.close()
        let error = #expect(throws: DatabaseError.self) { try engine.scrub(CountingLimiter()) }
        #expect(error?.fault == .damaged)
        #expect(error?.message.contains(names[1]) == true)
    }

    /// An upgrade, a rollback, and the upgrade again.
    @Test func filesWithAndWithoutChecksumsPass() throws {
        let directory = TemporaryDirectory()
        var expected: [Bool] = []
        for (number, records) in [false, true, false, true].enumerated() {
            let engine = try openLSM(directory.path + "/engine", recordsFileChecksums: records)
            defer { engine.close() }
            var batch = EngineBatch()
            batch.put([UInt8(number)], [1])
            try engine.apply(batch)
            try engine.checkpoint()
            expected.append(records)
            #expect(engine.store.liveChecksums().map { $0.checksum != nil } == expected)
            #expect(try engine.scrub(CountingLimiter()))
            #expect(try engine.records().count == expected.count)
            guard expected.count == 4 else { continue }
            engine.store.compact([KeyRange(start: [], end: [255])])
            #expect(engine.store.liveChecksums().allSatisfy { $0.checksum != nil })
            #expect(try engine.scrub(CountingLimiter()))
        }
    }

    private func openLSM(_ path: String, recordsFileChecksums: Bool) throws -> LSMEngine {
        var options = LSMOptions()
        options.recordsFileChecksums = recordsFileChecksums
        return try LSMEngine(path: path, options: options)
    }

    /// Of a short record, of one in pages of its own, and of two long keys in one bucket: no changed byte is
    /// answered, whatever way it is read.
    @Test func flippedBytesOfRecordsInTheTreeAreFoundAndNamed() throws {
        let directory = TemporaryDirectory()
        let file = directory.path + "/engine/data.mdb"
        let engine = try EngineKind.btree.open(directory.path + "/engine")
        defer { engine.close() }
        let long = Bytes(repeating: 7, count: 600)
        let records: [(key: Bytes, value: Bytes)] = [
            (Bytes("short-key".utf8), Bytes("short-value".utf8)),
            (
                Bytes("large-key".utf8),
                Bytes("large-value".utf8) + Bytes(repeating: 1, count: 9_000)
            ),
            (long + Bytes("rest-a".utf8), Bytes("bucket-a".utf8)),
            (long + Bytes("rest-b".utf8), Bytes("bucket-b".utf8)),
        ]
        var batch = EngineBatch()
        for (key, value) in records { batch.put(key, value) }
        // Others, so that the tree has several pages.
        for number in 0..<200 as Range<UInt8> {
            batch.put([0, number], Bytes(repeating: 2, count: 99))
        }
        try engine.apply(batch)
        try engine.checkpoint()
        #expect(try engine.scrub(CountingLimiter()))

        let content = try Data(contentsOf: URL(filePath: file))
        let marks = ["short-key", "short-value", "large-key", "large-value", "rest-a", "bucket-b"]
        for mark in marks {
            let found = try #require(content.firstRange(of: Data(mark.utf8)), "\(mark)")
            // Stays ascending: only the checksum tells.
            let index = found.upperBound - 1
            try overwrite(file, index, content[index] ^ 0x40)
            func expectFound(_ how: String, _ body: () throws -> Void) {
                let error = #expect(throws: DatabaseError.self, "\(mark): \(how)") { try body() }
                #expect(error?.fault == .damaged, "\(mark): \(String(describing: error))")
                #expect(error?.message.contains(file) == true, "\(String(describing: error))")
            }
            expectFound("scrub") { _ = try engine.scrub(CountingLimiter()) }
            expectFound("scan") { _ = try engine.records() }
            let record = try #require(
                records.first { ($0.key + $0.value).firstRange(of: Bytes(mark.utf8)) != nil })
            expectFound("get") { _ = try engine.value(of: record.key) }
            try overwrite(file, index, content[index])
        }
        #expect(try engine.scrub(CountingLimiter()))
        #expect(try engine.records().count == 204)
    }

    @Test func aDamagedBucketIsNotWrittenOver() throws {
        let directory = TemporaryDirectory()
        let engine = try EngineKind.btree.open(directory.path + "/engine")
        defer { engine.close() }
        let long = Bytes(repeating: 7, count: 600)
        var batch = EngineBatch()
        batch.put(long + [1], Bytes("first".utf8))
        try engine.apply(batch)
        try engine.checkpoint()
        let file = directory.path + "/engine/data.mdb"
        let content = try Data(contentsOf: URL(filePath: file))
        let index = try #require(content.firstRange(of: Data("first".utf8))).lowerBound
        try overwrite(file, index, content[index] ^ 1)
        batch = EngineBatch()
        batch.put(long + [2], Bytes("second".utf8))
        try engine.apply(batch)
        let error = #expect(throws: DatabaseError.self) { try engine.checkpoint() }
        #expect(error?.fault == .damaged)
    }

    /// Free pages may be missing at its end, as LMDB leaves it at times; no other may.
    @Test func aTreeThatIsCutShortIsWholeOrDamaged() throws {
        let directory = TemporaryDirectory()
        let path = directory.path + "/engine"
        let engine = try EngineKind.btree.open(path)
        // Small values in the end, on pages that the large ones have left.
        for size in [3_000, 10, 11, 12, 13, 14] {
            var batch = EngineBatch()
            for number in 0..<40 as Range<UInt8> {
                batch.put([1, number], Bytes(repeating: 2, count: size))
            }
            try engine.apply(batch)
            try engine.checkpoint()
        }
        engine.close()
        let whole = directory.read("engine/data.mdb")
        var (opened, refused) = (0, 0)
        for length in stride(from: 2 * 4_096, to: whole.count, by: 4_096) {
            directory.write("engine/data.mdb", Bytes(whole.prefix(length)))
            do {
                let cut = try EngineKind.btree.open(path)
                defer { cut.close() }
                #expect(try cut.scrub(CountingLimiter()), "\(length) bytes")
                opened += 1
            } catch {
                #expect(error.fault == .damaged, "\(length) bytes")
                #expect(directory.read("engine/data.mdb").count == length)
                refused += 1
            }
        }
        #expect(opened > 0 && refused > 0)
    }

    private func overwrite(_ path: String, _ index: Int, _ byte: UInt8) throws {
        let file = try FileHandle(forUpdating: URL(filePath: path))
        try file.seek(toOffset: UInt64(index))
        try file.write(contentsOf: Data([byte]))
        try file.close()
    }
}
