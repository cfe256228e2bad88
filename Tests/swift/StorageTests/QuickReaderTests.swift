// What engines have at hand for other threads is what the owner would read.

import Glibc
import KVBase
import StorageAPI
import Synchronization
import TestKit
import Testing
import Threads

@testable import BTreeEngine
@testable import LSMEngine
@testable import StorageOverlay

@Suite struct QuickReaderTests {
    private let directory = TemporaryDirectory()

    /// As a node has it: only the LSM engine with a cache of records.
    private func open(_ kind: EngineKind) throws -> OverlaidEngine {
        let path = directory.path + "/engine"
        return OverlaidEngine(
            above: kind == .lsm
                ? try LSMStore(path: path, options: LSMOptions())
                : try TreeStore(path: path, options: BTreeOptions()),
            OverlayBounds(bytesMax: 64 << 20, cacheBytes: kind == .lsm ? 64 << 10 : 0))
    }

    private static func key(_ number: Int) -> Bytes { bytes("key \(1_000 + number)") }

    /// Nil: it is not at hand.
    private static func value(_ number: Int, _ reader: (any QuickReader)?) -> Bytes?? {
        var found: Bytes??
        _ = key(number).withUnsafeBytes { key in
            reader?.get(key) { value in
                found = .some(value.map { Bytes($0) })
                return true
            }
        }
        return found
    }

    private func stored(_ kind: EngineKind) throws -> OverlaidEngine {
        let engine = try open(kind)
        var batch = EngineBatch()
        batch.put(Self.key(1), [1])
        try engine.apply(batch)
        try engine.checkpoint()
        return engine
    }

    @Test(arguments: [EngineKind.lsm, .btree]) func readsAreThoseOfAModel(kind: EngineKind) throws {
        var random = SeededRandom(seed: 5)
        let engine = try open(kind)
        defer { engine.close() }
        let helpers = Helpers(name: "read", countMax: 2, processors: 2)
        var model = [Bytes?](repeating: nil, count: 110)
        let counts = Mutex((right: 0, wrong: 0))
        for round in 0..<40 {
            var batch = EngineBatch()
            for _ in 0..<20 {
                let number = Int(random.below(100))
                if random.chance(1, in: 40) {
                    batch.deleteRange(Self.key(number), Self.key(number + 10))
                    for gone in number..<number + 10 { model[gone] = nil }
                } else if random.chance(1, in: 4) {
                    batch.delete(Self.key(number))
                    model[number] = nil
                } else {
                    model[number] = Bytes(repeating: UInt8(round), count: Int(random.below(3)))
                    batch.put(Self.key(number), model[number]!)
                }
            }
            try engine.apply(batch)
            if random.chance(1, in: 2) { try engine.checkpoint() }
            for _ in 0..<30 { _ = try engine.value(of: Self.key(Int(random.below(100)))) }
            let beside = try NamedThread(name: "checkpoint") { try? engine.checkpoint() }
            defer { beside.join() }
            _ = helpers.share(parts: 11, with: 2) { part in
                let reader = engine.quickReader()
                for number in 10 * part..<10 * part + 10 {
                    guard let value = Self.value(number, reader) else { continue }
                    counts.withLock {
                        if value == model[number] { $0.right += 1 } else { $0.wrong += 1 }
                    }
                }
            }
        }
        let (right, wrong) = counts.withLock { $0 }
        #expect(right > 500 && wrong == 0)
    }

    @Test func theOwnerMeetsWhatTheCacheLacksAndHitsAreCounted() throws {
        let engine = try stored(.lsm)
        defer { engine.close() }
        #expect(Self.value(1, engine.quickReader()) == nil)
        #expect(try engine.value(of: Self.key(1)) == [1])
        #expect(Self.value(1, engine.quickReader()) == [1])
        #expect(engine.statistics.cachedReads == 1)
    }

    @Test func aStoreIsAskedUntilItWasSlow() throws {
        let engine = try stored(.btree)
        defer { engine.close() }
        let reader = try #require(engine.quickReader())
        let value = Self.key(1).withUnsafeBytes { key in
            reader.get(key) { value in
                usleep(1_000)
                return value?.first == 1
            }
        }
        #expect(value && Self.value(1, reader) == nil)
        // More than the tree has places for readers: each has given its own back.
        for _ in 0..<1_000 { try #require(Self.value(1, engine.quickReader()) == [1]) }
    }
}
