// After a bit of a branch page has flipped in the file, every read of the B+ tree is right or a storage fault.

import Foundation
import KVBase
import StorageAPI
import StorageOverlay
import TestKit
import Testing

@testable import BTreeEngine

@Suite struct BranchPageTests {
    private static let count = 240

    /// Long enough for a tree of three levels. Only even numbers are stored.
    private static func key(_ number: Int) -> Bytes {
        Bytes(repeating: 7, count: 200) + bytes("\(1_000 + number)")
    }

    private let directory = TemporaryDirectory()
    private let model = (0..<count).map {
        Record(key: key(2 * $0), value: Bytes(repeating: UInt8($0), count: 400))
    }
    private var file: URL { URL(filePath: directory.path + "/engine/data.mdb") }

    private func open() throws -> BTreeEngine { try BTreeEngine(path: directory.path + "/engine") }

    /// Writes the model in one transaction, so that the file has no stale pages. Returns the file's content, and for
    /// each kind of field in its branch pages, the offsets of its bytes.
    private func load() throws -> (content: Bytes, fields: [[Int]]) {
        let engine = try open()
        var batch = EngineBatch()
        for record in model { batch.put(record.key, record.value) }
        try engine.apply(batch)
        try engine.checkpoint()
        engine.close()
        let content = directory.read("engine/data.mdb")
        func number(_ at: Int) -> Int { Int(content[at]) + Int(content[at + 1]) << 8 }
        let size = Int(getpagesize())
        var fields = [[Int]](repeating: [], count: 5)
        for page in stride(from: 2 * size, to: content.count, by: size) where number(page + 10) == 1
        {
            fields[0] += [page, page + 10, page + 12, page + 13, page + 14, page + 15]
            for slot in stride(from: page + 16, to: page + number(page + 12), by: 2) {
                let node = page + number(slot)
                fields[1] += [slot, slot + 1]
                fields[2] += [node, node + 1]
                fields[3] += [node + 6, node + 7]
                if number(node + 6) > 0 { fields[4] += [node + 209, node + 210, node + 211] }
            }
        }
        try #require(fields.allSatisfy { !$0.isEmpty })
        return (content, fields)
    }

    private func write(_ byte: UInt8, at offset: Int) throws {
        let handle = try FileHandle(forUpdating: file)
        try handle.seek(toOffset: UInt64(offset))
        try handle.write(contentsOf: Data([byte]))
        try handle.close()
    }

    /// Returns whether `body` threw, which must be for damage.
    private func fails(_ body: () throws -> Void) -> Bool {
        do {
            try body()
            return false
        } catch {
            #expect((error as? DatabaseError)?.fault == .damaged, "\(error)")
            return true
        }
    }

    /// Compares lookups, short scans and a whole scan with `records`. Returns whether any of them failed.
    private func read(_ engine: BTreeEngine, _ records: [Record], _ context: String) -> Bool {
        var isRight = true
        var hasFailed = fails { if try engine.records() != records { isRight = false } }
        for (index, record) in records.enumerated() {
            let gap = record.key + [0]
            let next = Array(records.dropFirst(index + 1).prefix(1))
            let failures = [
                fails { if try engine.value(of: record.key) != record.value { isRight = false } },
                fails { if try engine.records(from: gap, limit: 1) != next { isRight = false } },
            ]
            if failures.contains(true) { hasFailed = true }
        }
        #expect(isRight, "\(context)")
        return hasFailed
    }

    @Test func readsAreRightOrFail() throws {
        let (content, fields) = try load()
        var random = SeededRandom(seed: 1)
        let engine = try open()
        defer { engine.close() }
        try #require(!read(engine, model, "intact"))
        for offsets in fields {
            var noticed = 0
            for _ in 0..<30 {
                let (offset, bit) = (random.pick(offsets), random.below(8))
                try write(content[offset] ^ (1 << UInt8(bit)), at: offset)
                if read(engine, model, "bit \(bit) at \(offset)") {
                    noticed += 1
                    #expect(fails { _ = try engine.scrub(CountingLimiter()) }, "at \(offset)")
                }
                try write(content[offset], at: offset)
            }
            #expect(noticed > 0)
        }
    }

    /// A write that is accepted must neither land at a wrong position nor hide the damage.
    @Test func writesAreRightOrFail() throws {
        let (content, fields) = try load()
        var random = SeededRandom(seed: 2)
        var refused = 0
        for trial in 0..<60 {
            let offsets = fields[trial % fields.count]
            let (offset, bit) = (random.pick(offsets), random.below(8))
            var flipped = content
            flipped[offset] ^= 1 << UInt8(bit)
            directory.write("engine/data.mdb", flipped)
            let first = Int(random.below(UInt64(Self.count - 40)))
            var (batch, records) = (EngineBatch(), model)
            if trial % 2 == 0 {
                batch.deleteRange(model[first].key, model[first + 40].key)
                records.removeSubrange(first..<first + 40)
            } else {
                for index in (first..<first + 40).reversed() {
                    let record = Record(key: Self.key(2 * index + 1), value: model[index].value)
                    batch.put(record.key, record.value)
                    records.insert(record, at: index + 1)
                }
            }
            let writer = try open()
            let isRefused = fails {
                try writer.apply(batch)
                try writer.checkpoint()
            }
            writer.close()
            if isRefused { refused += 1 }
            let engine = try open()
            defer { engine.close() }
            _ = read(engine, isRefused ? model : records, "bit \(bit) at \(offset), trial \(trial)")
        }
        #expect(refused > 0 && refused < 60)
    }
}
