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
    private let helpers = Helpers(name: "read", countMax: 3, processors: 2)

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
            readers: helpers)
        var batch = EngineBatch()
        for number in 0..<100 { batch.put(Self.key(number), value) }
        try engine.apply(batch)
        try engine.checkpoint()
        #expect(!engine.wantsReadAhead)
        for _ in 0..<128 { _ = try engine.value(of: [0]) }
        #expect(engine.wantsReadAhead)
        return (engine, store)
    }

    private static func key(_ number: Int) -> Bytes { bytes("key \(1_000 + number)") }

    private static func wanted(_ numbers: some Sequence<Int>) -> WantedKeys {
        var wanted = WantedKeys()
        for number in numbers { key(number).withUnsafeBytes { wanted.add($0) } }
        wanted.endPart()
        return wanted
    }

    /// Lets a helper do a whole round. Returns how many keys it has looked up.
    @discardableResult
    private func readAhead(_ numbers: Range<Int>, _ engine: OverlaidEngine, _ store: SlowStore)
        -> Int
    {
        let before = store.reads
        guard engine.readAhead(Self.wanted(numbers)) > 0 else { return 0 }
        wait { store.reads > before }
        helpers.withdrawAll()
        return store.reads - before
    }

    private func wait(until isDone: () -> Bool) {
        for _ in 0..<30_000 {
            if isDone() { return }
            usleep(1_000)
        }
        Issue.record("waited in vain")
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
            if random.chance(1, in: 2) { try engine.checkpoint() }
            let beside = try NamedThread(name: "checkpoint") { try? engine.checkpoint() }
            defer { beside.join() }
            for number in numbers {
                try #require(
                    try engine.value(of: Self.key(number)) == model[number],
                    "key \(number), round \(round)")
            }
        }
        #expect(lookedUp > 200)
    }

    @Test func aSliceInvalidatesWhatWasReadAhead() throws {
        let (engine, store) = try open()
        defer { engine.close() }
        #expect(readAhead(0..<40, engine, store) > 0)
        try engine.ingest(Slice(prefix: [], blocks: [RecordBlock([(Self.key(0), [2])])]))
        #expect(try engine.value(of: Self.key(0)) == [2])
    }

    @Test func aQuickReaderLeavesTheStoreAloneWhileKeysAreReadAhead() throws {
        let (engine, _) = try open(.btree)
        defer { engine.close() }
        let isAtHand = Self.key(1).withUnsafeBytes { engine.quickReader()?.get($0) { _ in true } }
        #expect(isAtHand == false)
    }

    @Test func eachKeyThatMemoryLacksIsLookedUpOnce() throws {
        let (engine, store) = try open(cacheBytes: 64 << 10)
        defer { engine.close() }
        _ = try engine.value(of: Self.key(80))
        var batch = EngineBatch()
        batch.put(Self.key(81), [2])
        try engine.apply(batch)
        let before = store.reads
        let numbers = Array(80..<120) + [82]
        #expect(engine.readAhead(Self.wanted(numbers)) == 38)
        for number in numbers { _ = try engine.value(of: Self.key(number)) }
        #expect(store.reads - before == 38)
    }

    @Test(arguments: [EngineKind.lsm, .btree]) func otherThreadsTakePart(kind: EngineKind) throws {
        let (engine, store) = try open(kind)
        defer { engine.close() }
        let isShared = (0..<200).contains { _ in
            let before = store.ownReads
            let count = engine.readAhead(Self.wanted(0..<100))
            for number in 0..<100 { _ = try? engine.value(of: Self.key(number)) }
            return store.ownReads - before < count
        }
        #expect(isShared)
    }

    @Test func anErrorIsNotTakenForAMissingRecord() throws {
        let (engine, store) = try open()
        defer { engine.close() }
        store.disk.state.withLock { $0.damaged = Self.key(20) }
        #expect(readAhead(0..<40, engine, store) >= 20)
        #expect(throws: DatabaseError.self) { try engine.value(of: Self.key(20)) }
        #expect(try engine.value(of: Self.key(39)) == [1])
    }

    @Test func theOwnerLooksNothingUpForWhatItDoesNotRead() throws {
        let (engine, store) = try open()
        defer { engine.close() }
        store.disk.state.withLock { $0.delay = ReadAheadPolicy.lookUpMax }
        let before = store.ownReads
        #expect(engine.readAhead(Self.wanted(0..<100)) == 100)
        #expect(store.ownReads == before)
        #expect(try engine.value(of: Self.key(99)) == [1])
        #expect(store.ownReads - before <= 1)
    }

    @Test func largeValuesEndARound() throws {
        let value = Bytes(repeating: 1, count: ReadRound.bytesMax / 16)
        let (engine, store) = try open(value: value)
        defer { engine.close() }
        #expect((16..<20).contains(readAhead(0..<100, engine, store)))
        let wanted = Self.wanted(0..<100)
        let keys = (0..<100).map { ($0, wanted.withKey(at: $0) { HashedKey($0).hash }) }
        let first = ReadRound(keys, of: wanted, after: nil)
        while first.lookUpNext(in: store) {}
        let next = ReadRound(keys, of: wanted, after: first)
        #expect(next.count == 100 - 16 && !next.hasMore, "what it takes over counts too")
    }

    @Test func aRoundTakesOverWhatTheLastHasFound() throws {
        let (engine, store) = try open()
        defer { engine.close() }
        #expect(readAhead(0..<40, engine, store) == 40)
        #expect(readAhead(20..<60, engine, store) == 20)
        let before = store.reads
        for number in 20..<60 { #expect(try engine.value(of: Self.key(number)) == [1]) }
        #expect(store.reads == before)
    }

    enum Course: CaseIterable {
        case oneRound, roundBefore, roundAfter, rangeDeleted, noLongerWanted
    }

    @Test(arguments: [EngineKind.lsm, .btree], Course.allCases)
    func whatIsWrittenLaterCountsOnceTheStoreHasIt(kind: EngineKind, course: Course) throws {
        let (engine, store) = try open(kind)
        defer { engine.close() }
        #expect(readAhead(90..<110, engine, store) == 20)
        let again = { engine.readAhead(Self.wanted(90..<110)) }
        if course == .roundBefore { #expect(again() == 0) }
        while course == .noLongerWanted, engine.wantsReadAhead { #expect(again() == 0) }
        var batch = EngineBatch()
        batch.put(Self.key(95), [2])
        if course == .rangeDeleted {
            batch.deleteRange(Self.key(96), Self.key(97))
        } else {
            batch.delete(Self.key(96))
        }
        batch.put(Self.key(105), [3])
        try engine.apply(batch)
        try engine.checkpoint()
        if course == .roundAfter { #expect(again() == 3) }
        #expect(try [95, 96, 105].map { try engine.value(of: Self.key($0)) } == [[2], nil, [3]])
    }

    @Test func quickLookUpsDoNotWaitForAHelperThatHasStopped() throws {
        let (engine, store) = try open()
        let gate = Latch<Bool>()
        defer { engine.close() }
        defer { gate.open(true) }
        store.gateOfHelpers.withLock { $0 = gate }
        let before = store.reads
        #expect(engine.readAhead(Self.wanted(0..<40)) == 40)
        wait { store.reads > before }
        store.disk.state.withLock { $0.delay = .zero }
        // Until those of the slow disk are forgotten, and any during which this thread had no processor.
        wait {
            for _ in 0..<100 { _ = try? engine.value(of: [0]) }
            return engine.readAheadCount > 40
        }
        let own = store.ownReads
        #expect(try engine.value(of: Self.key(0)) == [1])
        #expect(store.ownReads - own == 5, "four later keys, and then its own")
        #expect(gate.wait(.zero) == nil, "the helper was waited for")
    }

    @Test func noRoundBeginsInsideOfARead() throws {
        let (engine, _) = try open(.btree)
        defer { engine.close() }
        let count = try Self.key(0).withUnsafeBytes { key in
            try engine.get(key) { _ in engine.readAhead(Self.wanted(0..<40)) }
        }
        #expect(count == 0)
    }

    @Test(arguments: [EngineKind.lsm, .btree], [false, true])
    func whatAHelperBringsOfAKeyThatWasWrittenMeanwhileIsIgnored(
        kind: EngineKind, isTakenOver: Bool
    ) throws {
        let (engine, store) = try open(kind)
        defer { engine.close() }
        let gate = Latch<Bool>()
        store.gateOfHelpers.withLock { $0 = gate }
        let before = store.reads
        #expect(engine.readAhead(Self.wanted(0..<40)) == 40)
        wait { store.reads > before }
        if isTakenOver { #expect(engine.readAhead(Self.wanted(0..<40)) == 39) }
        var batch = EngineBatch()
        batch.put(Self.key(0), [2])
        try engine.apply(batch)
        try engine.checkpoint()
        gate.open(true)
        wait { store.reads == before + 40 }
        helpers.withdrawAll()
        let reads = store.reads
        #expect(try [0, 1].map { try engine.value(of: Self.key($0)) } == [[2], [1]])
        #expect(store.reads == reads + 1, "other findings outlast a checkpoint")
    }

    @Test func theStoreIsClosedWhenNoHelperReadsIt() throws {
        let (engine, store) = try open()
        store.disk.state.withLock { $0.delay = .milliseconds(100) }
        let before = store.reads
        #expect(engine.readAhead(Self.wanted(0..<100)) == 100)
        wait { store.reads > before }
        engine.close()
        let inside = store.helpersInside.withLock { $0.atClose }
        #expect(inside == 0 && store.reads - before < 100)
    }
}

@Suite struct WantedKeysTests {
    @Test func aPartIsKeptWholeOrNotAtAll() {
        var wanted = WantedKeys()
        var told: [[Int]] = []
        for (part, isKept) in [(["a", "bc"], true), (["def"], false), ([], true), (["g"], true)] {
            for key in part { bytes(key).withUnsafeBytes { wanted.add($0) } }
            wanted.endPart { keys, bytes in
                told.append([keys, bytes])
                return isKept
            }
        }
        #expect(told == [[2, 3], [1, 3], [0, 0], [1, 1]])
        let keys = (0..<wanted.count).map { wanted.withKey(at: $0) { Bytes($0) } }
        #expect(keys == ["a", "bc", "g"].map { bytes($0) })
    }
}

@Suite struct ReadAheadPolicyTests {
    private func pace(lookUps time: Nanoseconds) -> ReadAheadPolicy {
        var pace = ReadAheadPolicy(processors: 4)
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
        #expect(!pace(lookUps: .microseconds(2)).isWanted)
        #expect(pace(lookUps: .microseconds(100)).isWanted)
        #expect(pace(lookUps: .microseconds(100)).threads(for: 3) == 1)
        #expect(pace(lookUps: .seconds(1)).threads(for: 1) == 1)
    }

    @Test func theQuickerLookUpsAreTheMoreKeysMakeARound() {
        let (quick, slow) = (pace(lookUps: .microseconds(8)), pace(lookUps: .milliseconds(1)))
        #expect(quick.isWanted && quick.keyCount > 64 && slow.keyCount < 64)
        #expect(quick.threads(for: 40) == 1 && quick.threads(for: quick.keyCount) > 1)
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
        let state = Mutex((reads: 0, delay: Nanoseconds.microseconds(300), damaged: Bytes()))
    }

    let disk: Disk
    private(set) var ownReads = 0
    private let reader: any BaseReader
    private let gate: Latch<Bool>?

    /// Its look-ups hang until `gate` opens.
    init(_ reader: any BaseReader, on disk: Disk, behind gate: Latch<Bool>? = nil) {
        (self.reader, self.disk, self.gate) = (reader, disk, gate)
    }

    /// That all threads have begun.
    var reads: Int { disk.state.withLock { $0.reads } }

    func get<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        // First, so that a helper which hangs has what was there before.
        let value = try reader.get(key) { $0.map { Bytes($0) } }
        let (_, delay, damaged) = disk.state.withLock {
            $0.reads += 1
            return $0
        }
        ownReads += 1
        if delay > .zero { usleep(useconds_t(delay.count / 1_000)) }
        if gate?.wait(.seconds(30)) == nil { gate?.open(false) }
        guard Bytes(key) != damaged else { throw DatabaseError(.damaged, "a wrong checksum") }
        return value?.withUnsafeBytes(body) ?? body(nil)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try reader.withCursor(to: to, passing: deletedMax, body)
    }
}

private final class SlowStore: SlowReader, BaseStore, @unchecked Sendable {
    let gateOfHelpers = Mutex<Latch<Bool>?>(nil)
    /// Helpers that read it now; and those that did when it was closed.
    let helpersInside = Mutex((now: 0, atClose: 0))
    private let store: any BaseStore

    init(_ store: any BaseStore) {
        self.store = store
        super.init(store, on: Disk())
    }

    func withOtherReader(_ body: (any BaseReader) -> Void) throws(DatabaseError) {
        helpersInside.withLock { $0.now += 1 }
        defer { helpersInside.withLock { $0.now -= 1 } }
        let gate = gateOfHelpers.withLock { $0 }
        try store.withOtherReader { body(SlowReader($0, on: disk, behind: gate)) }
    }

    func write(_ writes: FrozenWrites) throws(DatabaseError) {
        try store.write(writes)
    }

    func write(_ slice: Slice) throws(DatabaseError) { try store.write(slice) }
    func state() throws(DatabaseError) -> any BaseState { try store.state() }
    func isFull(_ writes: RecentSize, behind earlier: [RecentSize]) -> Bool { false }
    var obstacle: WriteStallReason? { nil }
    var lacksSpace: Bool { false }
    func reclaim(_ ranges: [KeyRange]) {}
    func discard(from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer) {}
    func scrub(_ rateLimiter: any ScrubRateLimiter) -> Bool { true }
    var statistics: EngineStatistics { store.statistics }
    func didCheckpoint(bytes: Int) {}
    func endWaiting() {}

    func close() {
        helpersInside.withLock { $0.atClose = $0.now }
        store.close()
    }
}
