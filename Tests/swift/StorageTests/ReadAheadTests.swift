// Keys that are looked up together: reads give what they would without that.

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

@Suite struct ReadAheadTests {
    private let directory = TemporaryDirectory()

    /// With 100 records in its store, and aware that look-ups are slow.
    private func open(
        _ kind: EngineKind = .lsm, value: Bytes = [1], cacheBytes: Int = 0
    ) throws -> (OverlaidEngine, SlowStore) {
        let path = directory.path + "/engine"
        let store = SlowStore(
            kind == .lsm
                ? try LSMStore(path: path, options: LSMOptions())
                : try TreeStore(path: path, options: BTreeOptions()))
        let engine = OverlaidEngine(
            above: store, OverlayBounds(bytesMax: 64 << 20, cacheBytes: cacheBytes),
            readers: Helpers(name: "read", countMax: 3))
        var batch = EngineBatch()
        for number in 0..<100 { batch.put(Self.key(number), value) }
        try engine.apply(batch)
        try engine.checkpoint()
        #expect(!engine.wantsReadAhead)
        for _ in 0..<64 { _ = try engine.value(of: [0]) }
        #expect(engine.wantsReadAhead)
        return (engine, store)
    }

    private static func key(_ number: Int) -> Bytes { bytes("key \(1_000 + number)") }

    private static func wanted(_ parts: [Int]...) -> WantedKeys {
        var wanted = WantedKeys()
        for part in parts { wanted.add(part.map(key)) }
        return wanted
    }

    @Test(arguments: [EngineKind.lsm, .btree], [0, 64 << 10])
    func readsAreThoseOfAModel(kind: EngineKind, cacheBytes: Int) throws {
        var random = SeededRandom(seed: UInt64(1 + cacheBytes))
        let (engine, _) = try open(kind, cacheBytes: cacheBytes)
        defer { engine.close() }
        var model: [Bytes?] = (0..<150).map { $0 < 100 ? [1] : nil }
        var lookedUp = 0
        for round in 0..<30 {
            let numbers = (0..<40).map { _ in Int(random.below(140)) }
            lookedUp += engine.readAhead(Self.wanted(numbers))
            var batch = EngineBatch()
            for number in numbers.prefix(10) {
                if random.chance(1, in: 40) {
                    batch.deleteRange(Self.key(number), Self.key(number + 10))
                    for gone in number..<number + 10 { model[gone] = nil }
                } else if random.chance(1, in: 4) {
                    batch.delete(Self.key(number))
                    model[number] = nil
                } else {
                    let value = Bytes(repeating: UInt8(round), count: Int(random.below(3)))
                    batch.put(Self.key(number), value)
                    model[number] = value
                }
            }
            try engine.apply(batch)
            // Until then the recent writes hide what was found.
            if random.chance(2, in: 3) { try engine.checkpoint() }
            for number in numbers {
                try #require(
                    try engine.value(of: Self.key(number)) == model[number],
                    "key \(number), round \(round)")
            }
        }
        #expect(lookedUp > 200)
    }

    @Test func eachKeyThatMemoryLacksIsLookedUpOnce() throws {
        let (engine, store) = try open(cacheBytes: 64 << 10)
        defer { engine.close() }
        _ = try engine.value(of: Self.key(80))
        var batch = EngineBatch()
        batch.put(Self.key(81), [2])
        try engine.apply(batch)
        let before = store.disk.state.withLock { $0.reads }
        let numbers = Array(80..<120) + [82]
        #expect(engine.readAhead(Self.wanted(numbers)) == 38)
        for number in numbers { _ = try engine.value(of: Self.key(number)) }
        let reads = store.disk.state.withLock { $0.reads } - before
        #expect(reads == 38)
    }

    @Test(arguments: [EngineKind.lsm, .btree]) func otherThreadsTakePart(kind: EngineKind) throws {
        let (engine, store) = try open(kind)
        defer { engine.close() }
        let isShared = (0..<200).contains { _ in
            let before = store.ownReads
            let count = engine.readAhead(Self.wanted(Array(0..<100)))
            return store.ownReads - before < count
        }
        #expect(isShared)
    }

    @Test func anErrorIsNotTakenForAMissingRecord() throws {
        let (engine, store) = try open()
        defer { engine.close() }
        store.disk.state.withLock { $0.damaged = Self.key(20) }
        #expect(engine.readAhead(Self.wanted(Array(0..<40))) >= 20)
        #expect(throws: DatabaseError.self) { try engine.value(of: Self.key(20)) }
        #expect(try engine.value(of: Self.key(39)) == [1])
    }

    @Test func whatCanBePutOffIsLeftWhenTheTimeIsOver() throws {
        let (engine, store) = try open()
        defer { engine.close() }
        store.disk.state.withLock { $0.delay = ReadAheadPace.roundMax }
        #expect(engine.readAhead(Self.wanted(Array(0..<6), Array(6..<100))) == 6)
    }

    @Test func largeValuesEndARound() throws {
        let (engine, _) = try open(value: Bytes(repeating: 1, count: ReadAhead.bytesMax / 16))
        defer { engine.close() }
        #expect((16..<20).contains(engine.readAhead(Self.wanted(Array(0..<100)))))
    }
}

@Suite struct ReadAheadPaceTests {
    private func pace(lookUps time: Nanoseconds) -> ReadAheadPace {
        var pace = ReadAheadPace(processors: 4)
        for _ in 0..<1_000 { pace.didLookUp(taking: time) }
        return pace
    }

    /// The threads of each of 100 rounds of 64 keys, on a disk whose look-ups take `time` with so many at once.
    private func rounds(_ time: (Int) -> Nanoseconds) -> [Int] {
        var pace = pace(lookUps: time(1))
        return (0..<100).map { _ in
            let threads = min(16, pace.threads(for: 64))
            pace.didShare(among: threads, longestLookUp: time(threads))
            return threads
        }
    }

    @Test func quickLookUpsAndSingleKeysAreNotShared() {
        #expect(!pace(lookUps: .microseconds(5)).isWanted)
        #expect(pace(lookUps: .microseconds(100)).isWanted)
        #expect(pace(lookUps: .microseconds(100)).threads(for: 3) == 1)
        #expect(pace(lookUps: .seconds(1)).threads(for: 1) == 1)
    }

    @Test func gatheringInVainEnds() {
        var pace = pace(lookUps: .milliseconds(1))
        for _ in 0..<50 { pace.didGather() }
        #expect(!pace.isWanted)
        pace.didLookUp(taking: .milliseconds(1))
        #expect(pace.isWanted)
    }

    @Test func lookUpsThatDoNotWaitGetNoMoreThreadsThanProcessors() {
        #expect(rounds { _ in .microseconds(30) }.max() == 4)
    }

    @Test func aDiskGetsAsManyThreadsAsItKeepsUpWith() {
        #expect(rounds { _ in .milliseconds(1) }.last == 16)
        #expect(rounds { .milliseconds(8) * UInt64($0) }.max() == 3)
    }
}

/// Makes look-ups slow, counts them, and lets one fail.
private class SlowReader: BaseReader, @unchecked Sendable {
    final class Disk: Sendable {
        let state = Mutex((reads: 0, delay: Nanoseconds.microseconds(200), damaged: Bytes()))
    }

    let disk: Disk
    private(set) var ownReads = 0
    private let reader: any BaseReader

    init(_ reader: any BaseReader, on disk: Disk) { (self.reader, self.disk) = (reader, disk) }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        let (_, delay, damaged) = disk.state.withLock {
            $0.reads += 1
            return $0
        }
        ownReads += 1
        usleep(useconds_t(delay.count / 1_000))
        guard Bytes(key) != damaged else { throw DatabaseError(.damaged, "a wrong checksum") }
        return try reader.get(key, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try reader.withCursor(to: to, passing: deletedMax, body)
    }
}

private final class SlowStore: SlowReader, BaseStore, @unchecked Sendable {
    private let store: any BaseStore

    init(_ store: any BaseStore) {
        self.store = store
        super.init(store, on: Disk())
    }

    func withOtherReader(_ body: (any BaseReader) -> Void) throws(DatabaseError) {
        try store.withOtherReader { body(SlowReader($0, on: disk)) }
    }

    func write(_ writes: FrozenWrites, waitsForRoom: Bool) throws(DatabaseError) {
        try store.write(writes, waitsForRoom: waitsForRoom)
    }

    func state() throws(DatabaseError) -> any BaseState { try store.state() }
    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool { false }
    var obstacle: WriteStallReason? { nil }
    var lacksRoom: Bool { false }
    func reclaim(_ ranges: [KeyRange]) {}
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) {}
    func scrub(_ pace: any ScrubPace) -> Bool { true }
    var statistics: EngineStatistics { store.statistics }
    func didCheckpoint(bytes: Int) {}
    func endWaiting() {}
    func close() { store.close() }
}
