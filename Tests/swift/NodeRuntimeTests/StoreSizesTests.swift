import KVBase
import NodeCore
import ShardCore
import StorageAPI
import Testing
import ValueCore

@testable import NodeRuntime

/// A store with small segments, surveyed step by step.
private final class Surveyed {
    let fixture: StoreFixture
    private(set) var reports: [ShardID: ShardReport] = [:]
    var swept: Set<ShardID> = []
    var bytesRead = 0
    var store: ReplicaStore { fixture.store }
    var shards: [OwnedShard] { CountPage.remaining(Array(store.state.shards.elements), from: []) }

    init(segmentBytes: Int = 1_000, bytesPerKeyByte: Int = 0) throws {
        fixture = try StoreFixture()
        store.sizes = StoreSizes(segmentBytesMin: segmentBytes, bytesPerKeyByte: bytesPerKeyByte)
    }

    func routed(_ number: Int) -> Bytes { [0x6B, 0, UInt8(number >> 8), UInt8(number & 255)] }
    func key(_ number: Int) -> Bytes { StorageLayout.key(store.id, TableID(1), routed(number)) }

    /// A record has 29 bytes more than its value. Nil deletes.
    func write(_ numbers: some Sequence<Int>, bytes: Int?, deadline: UInt64 = .max) throws {
        try fixture.apply { store in
            for number in numbers {
                key(number).withUnsafeBytes { key in
                    guard let bytes else { return store.changes.batch.delete(key: key) }
                    Bytes(repeating: 1, count: bytes).withUnsafeBytes {
                        var value = StoredValue(content: $0)
                        value.deadline = Timestamp(milliseconds: deadline)
                        store.changes.put(key, hash: stableHash(key), fixture.at(2), value)
                    }
                }
            }
        }
    }

    /// Nil deletes.
    func write(pages: Range<UInt32>, of owner: UInt64, bytes: Int?) throws {
        try fixture.apply { store in
            for number in pages {
                let page = ReservedKey.page(number, of: owner, slot: 0)
                StorageLayout.key(store.id, TableID(1), page).withUnsafeBytes { key in
                    guard let bytes else { return store.changes.batch.delete(key: key) }
                    Bytes(repeating: 1, count: bytes).withUnsafeBytes {
                        let value = StoredValue(kind: .page, content: $0)
                        store.changes.put(key, hash: stableHash(key), fixture.at(2), value)
                    }
                }
            }
        }
    }

    /// The sizes of the large values of all shards, the largest first.
    var largeValues: [Int] {
        var values = LargeValues(countMax: 100)
        for owned in store.sizes.largeShards {
            store.sizes.addLargeValues(of: owned.shard, in: store.id, to: &values)
        }
        return values.largest.map(\.bytes)
    }

    func run(_ command: ShardCommand) throws {
        try fixture.apply { $0.apply(.shard(command), fixture.at(3), nil) }
    }

    func tick(at time: UInt64 = 0) {
        store.sizes.track(store.state, in: store.id)
        store.sizes.tick(at: Timestamp(milliseconds: time))
        collect()
    }

    /// The scans of one step, not yet handed back.
    func read(bytesMax: Int = 4_000) -> [SegmentScan] {
        store.sizes.track(store.state, in: store.id)
        let scans = SegmentScan.read(
            store.sizes.nextScans(bytesMax: bytesMax), from: fixture.engine, bytesMax: bytesMax,
            scanBytesMin: 1)
        collect()
        for scan in scans { bytesRead += scan.bytesRead }
        return scans
    }

    func step(bytesMax: Int = 4_000) {
        for scan in read(bytesMax: bytesMax) { store.sizes.didScan(scan) }
    }

    /// Returns the bytes read.
    @discardableResult
    func survey(at time: UInt64 = 0) -> Int {
        bytesRead = 0
        tick(at: time)
        while store.sizes.isScanning { step() }
        return bytesRead
    }

    func count(at time: UInt64 = 0, bytesMax: Int = 4_000) throws -> UInt64 {
        var (from, total) = (Bytes(), UInt64(0))
        while true {
            let (outcome, scans) = try CountPage(
                CountPage.remaining(shards, from: from), from: from, in: store,
                time: ReadTime(group: Timestamp(fixture.at(time)), clock: 0), bytesMax: bytesMax
            ).run(fixture.engine)
            for scan in scans {
                bytesRead += scan.bytesRead
                store.sizes.record(scan)
            }
            guard case .page(let page) = outcome else { throw DatabaseError(.malformed, "no page") }
            total += UInt64(page.count)
            guard page.hasMore else { return total }
            try #require(compareBytes(from, page.lastKey) < 0)
            from = page.lastKey
        }
    }

    /// The reference: one scan of the routed range.
    func scan(
        _ range: KeyRange = .all, at time: UInt64 = 0
    ) throws -> (bytes: UInt64, records: UInt64, live: UInt64) {
        var found: (bytes: UInt64, records: UInt64, live: UInt64) = (0, 0, 0)
        try fixture.engine.scan(StorageLayout.range(store.id, TableID(1), range)) { key, value in
            found.bytes += UInt64(key.count + value.count)
            let record = StoredRecord(value)
            if record?.isTombstone == false { found.records += 1 }
            if record?.isThere(at: Timestamp(milliseconds: time)) == true { found.live += 1 }
            return true
        }
        return found
    }

    private func collect() {
        for finding in store.sizes.takeFindings() {
            reports[finding.report.shard] = finding.report
            if finding.needsSweep { swept.insert(finding.report.shard) }
        }
    }
}

struct StoreSizesTests {
    private let first = ShardID(1)

    @Test(arguments: [3_000, 50_000, 1 << 20])
    func largeValuesAreFoundAcrossSegmentsAndFollowChanges(segmentBytes: Int) throws {
        let world = try Surveyed(segmentBytes: segmentBytes)
        try world.write(0..<50, bytes: 100)
        try world.write([7], bytes: 69_995)
        for (owner, count) in [(1, 3), (2, 200), (3, 2), (4, 90), (5, 60)] as [(UInt64, UInt32)] {
            try world.write(pages: 0..<count, of: owner, bytes: 1_000)
        }
        world.tick()
        world.step(bytesMax: 200_000)
        #expect(world.largeValues.isEmpty, "the first count is incomplete")
        world.survey()
        #expect(world.largeValues == [200_000, 90_000, 70_000])

        // Scans that stop within a collection must not make it shrink.
        try world.write(pages: 0..<200, of: 2, bytes: 1_000)
        try world.write([7], bytes: 69_995)
        world.tick()
        while world.store.sizes.isScanning {
            world.step(bytesMax: 2_500)
            try #require(world.largeValues == [200_000, 90_000, 70_000])
        }

        try world.run(
            .split(first, world.shards[0].shard.epoch, at: world.routed(20), into: ShardID(9)))
        try world.write(pages: 60..<300, of: 5, bytes: 1_000)
        try world.write(pages: 1..<80, of: 4, bytes: nil)
        try world.write([7], bytes: nil)
        for _ in 0..<2 { world.survey() }
        #expect(world.largeValues == [300_000, 200_000])
    }

    @Test func aReturningLeaderReportsLargeValuesOnlyOnceTheyAreCurrent() throws {
        let world = try Surveyed(segmentBytes: 50_000)
        try world.write(pages: 0..<100, of: 1, bytes: 1_000)
        world.survey()
        world.store.sizes.tickAsFollower()
        try world.write(pages: 100..<300, of: 1, bytes: 1_000)
        world.tick()
        #expect(world.largeValues.isEmpty)
        world.survey()
        #expect(world.largeValues == [300_000])
        world.store.sizes.tickAsFollower()
        for _ in 0..<2 { world.survey() }
        #expect(world.largeValues == [300_000])
    }

    @Test func thePartThatASplitMovesIsCountedOnce() throws {
        let world = try Surveyed()
        try world.write(0..<300, bytes: 71)
        world.survey()
        let (epoch, upper) = (world.shards[0].shard.epoch, ShardID(9))
        try world.run(.split(first, epoch, at: world.routed(283), into: upper))
        try world.run(.fence(upper, epoch.next(), to: GroupID(7)))
        #expect(world.survey() < 5_000)
        #expect(world.reports[upper]?.bytes == 1_700)
        world.store.sizes.invalidate(KeyRange(start: world.key(283), end: nil))
        #expect(world.survey() == 0)
    }

    /// A record is deleted before the step `deletesAt` of ten, or after them.
    @Test(arguments: [nil, 0, 5, 10], [3, 298])
    func verificationCountsAnImport(deletesAt: Int?, deleted: Int) throws {
        let world = try Surveyed()
        var shard = world.fixture.shard
        try world.fixture.apply { $0.apply(.dropShard(shard), world.fixture.at(2), nil) }
        (shard.id, shard.epoch) = (ShardID(2), Epoch(2))
        try world.run(.activate(shard, .range, from: GroupID(7), floor: .zero))
        try world.write(0..<300, bytes: 71)
        try world.run(.advance(shard.id, shard.epoch, from: [], to: nil))
        #expect(world.survey() == 0)
        let owned = try #require(world.shards.first)
        let job = try ShardDigestScan(
            owned, in: world.store, lane: .init(disk: 0, ioClass: .verify), floor: .zero,
            collections: nil)
        for step in 0...10 {
            if step == deletesAt { try world.write([deleted], bytes: nil) }
            // Other changes of the group's state must not discard the counts.
            try world.run(.verify(shard.id, shard.epoch))
            let slice = job.digestSlice(
                bytesMax: 3_000, counting: job.nextScan(for: world.store.sizes))
            if let scan = slice.scan { world.store.sizes.record(scan) }
        }
        #expect(job.current.digest.records == 300)
        #expect(world.survey() == 0 && world.reports.isEmpty)
        try world.run(.finish(shard.id, shard.epoch))
        let records: UInt64 = deletesAt == nil ? 300 : 299
        #expect(try world.count() == records)
        #expect((world.bytesRead == 0) == (deletesAt == nil))
        #expect(world.survey() == 0 && world.reports[shard.id]?.bytes == records * 100)
    }

    @Test func onlyRecordsWithADeadlineSpeedUpExpiry() throws {
        let world = try Surveyed()
        world.survey()
        try world.write(0..<10, bytes: 71)
        try world.write(10..<15, bytes: 63, deadline: 10)
        try world.write([10], bytes: nil)
        #expect(world.store.sizes.takeExpiringWrites() == SweepWork(bytes: 500, removals: 5))
        #expect(world.store.sizes.takeExpiringWrites() == SweepWork())
    }

    @Test func removalsCountAgainstTheGrantOfASweep() throws {
        let world = try Surveyed()
        try world.write(0..<100, bytes: 71)
        let range = KeyRange(start: world.key(0), end: world.key(100))
        for isWanted in [false, true] {
            let view = try world.fixture.engine.snapshot()
            let slice = SweepSlice(range, view, grant: IOGrant(rate: 1)) { _ in isWanted }
            #expect(slice.next == (isWanted ? world.key(6) : nil))
        }
    }

    @Test(arguments: [true, false])
    func aLargePartOfACountedShardIsReportedWithoutReading(isCounted: Bool) throws {
        let world = try Surveyed()
        try world.write(0..<300, bytes: 71)
        world.tick()
        for _ in 0..<(isCounted ? 100 : 3) { world.step() }
        let epoch = world.shards[0].shard.epoch
        try world.run(.split(first, epoch, at: world.routed(205), into: ShardID(9)))
        try world.run(.fence(first, epoch.next(), to: GroupID(7)))
        world.store.sizes.track(world.store.state, in: world.store.id)
        world.store.sizes.reportInheritedSize(of: first)
        #expect(world.store.sizes.takeFindings().map(\.report.bytes) == (isCounted ? [20_000] : []))
    }

    @Test func aFormerLeaderStopsTracking() throws {
        let world = try Surveyed()
        try world.write(0..<10, bytes: 71)
        world.survey()
        for _ in 1..<600 { world.store.sizes.tickAsFollower() }
        #expect(world.survey() == 0)
        for _ in 1...600 { world.store.sizes.tickAsFollower() }
        #expect(world.store.sizes.isEmpty)
        try world.write(10..<20, bytes: 71)
        #expect(try world.count() == 20)
    }

    @Test(arguments: [10, 10_000]) func onlyASmallCountSkipsTheQueue(bytes: Int) throws {
        let world = try Surveyed()
        try world.write(0..<100, bytes: bytes)
        let page = CountPage(
            world.shards, from: [], in: world.store,
            time: ReadTime(group: Timestamp(milliseconds: 0), clock: 0))
        var count: UInt32?
        if case .page(let found) = try page.runIfSmall(world.fixture.engine)?.0 {
            count = found.count
        }
        #expect(count == (bytes == 10 ? 100 : nil))
    }

    /// Scans come back late, behind writes, counts, splits and merges.
    @Test(arguments: 1...40 as ClosedRange<UInt64>)
    func figuresEqualAFullScan(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        func draw(_ bound: Int) -> Int { Int(random.below(UInt64(bound))) }
        let world = try Surveyed(segmentBytes: 100 + draw(900))
        var late: [SegmentScan] = []
        for time in 1...300 as ClosedRange<UInt64> {
            let number = draw(300)
            switch draw(16) {
            case 0...2: try world.write(number...number + draw(20), bytes: draw(60))
            case 3: try world.write([number], bytes: 5, deadline: time + UInt64(draw(100)))
            case 4: try world.write(number...number + draw(10), bytes: nil)
            case 5:
                let range = KeyRange(start: world.key(number), end: world.key(number + draw(20)))
                try world.fixture.apply { $0.changes.clear(range) }
            case 6:
                let tombstone = Bytes(repeating: 0, count: 16) + [StorageLayout.tombstoneFlag]
                try world.fixture.apply { $0.changes.batch.put(world.key(number), tombstone) }
            case 7:
                let shards = world.shards.map(\.shard)
                let cut = world.routed(number)
                let index = try #require(shards.firstIndex { $0.range.contains(cut) })
                let shard = shards[index]
                if index > 0, draw(2) == 0 {
                    let left = shards[index - 1]
                    try world.run(.merge(left.id, left.epoch, with: shard.id, at: shard.epoch))
                } else {
                    try world.run(
                        .split(shard.id, shard.epoch, at: cut, into: ShardID(UInt32(time) + 1)))
                }
            case 8, 9:
                let counted = try world.count(at: time, bytesMax: 1 + draw(3_000))
                let expected = try world.scan(at: time).live
                try #require(counted == expected, "at step \(time)")
            default:
                for scan in late { world.store.sizes.didScan(scan) }
                world.tick(at: time)
                late = world.read(bytesMax: 1 + draw(3_000))
            }
            guard time % 50 == 0 else { continue }
            // The first one ends the passes that were under way.
            world.survey(at: time)
            world.swept = []
            world.survey(at: time)
            for shard in world.shards.map(\.shard) {
                let report = try #require(world.reports[shard.id])
                let all = try world.scan(shard.range, at: time)
                #expect(report.epoch == shard.epoch)
                #expect(report.bytes == all.bytes && report.records == all.records)
                #expect(world.swept.contains(shard.id) == (all.live < all.records))
                guard all.records > 1 else { continue }
                let middle = try #require(report.middle)
                let below = try world.scan(KeyRange(start: shard.range.start, end: middle)).bytes
                #expect(below > 0 && below < all.bytes)
                #expect(abs(Int(below) - Int(all.bytes) / 2) <= 250)
            }
            #expect(world.survey(at: time) == 0)
        }
    }

    @Test(arguments: [(1, 100), (300, 10), (1_000, 3)])
    func stepsCountWhatOneScanDoes(bytesMax: Int, steps: Int) throws {
        let (whole, stepped) = (try Surveyed(), try Surveyed())
        for world in [whole, stepped] {
            try world.write(0..<100, bytes: 1)
            try world.run(.split(first, Epoch(1), at: world.routed(40), into: ShardID(2)))
        }
        whole.survey()
        stepped.tick()
        var taken = 0
        while stepped.store.sizes.isScanning {
            stepped.step(bytesMax: bytesMax)
            taken += 1
        }
        #expect(taken > steps && stepped.bytesRead == 3_000)
        for world in [whole, stepped] {
            let reports = [first, ShardID(2)].compactMap { world.reports[$0] }
            #expect(reports.map(\.records) == [40, 60])
            #expect(reports.map(\.bytes) == [1_200, 1_800])
            // Joined pieces keep a cut for each sixteenth.
            for (report, exact) in zip(reports, [20, 70]) {
                let middle = try #require(report.middle?.last)
                #expect(abs(Int(middle) - exact) <= Int(report.records) / 16)
            }
        }
    }

    /// Leaders of idle groups log empty entries.
    @Test func anEmptyEntryChangesNoShard() throws {
        let world = try Surveyed()
        world.survey()
        #expect(world.reports[first]?.records == 0)
        try world.fixture.apply(last: world.fixture.at(5)) { _ in }
        world.tick()
        #expect(!world.store.sizes.isScanning && world.store.state.floor == world.fixture.at(5))
        try world.write([1], bytes: 1)
        try world.fixture.apply(last: world.fixture.at(7)) { _ in }
        #expect(world.survey() == 30)
    }

    @Test func unchangedSegmentsAreNotRead() throws {
        let world = try Surveyed()
        try world.write(0..<1_000, bytes: 71)
        #expect(world.survey() == 100_000)
        #expect(try world.count() == 1_000 && world.bytesRead == 100_000)
        try world.write([500], bytes: nil)
        #expect(world.survey() == 900)
        try world.run(.split(first, Epoch(1), at: world.routed(305), into: ShardID(2)))
        #expect(world.survey() == 1_000 && world.reports[first]?.records == 305)
        let (left, right) = (world.shards[0].shard, world.shards[1].shard)
        try world.run(.merge(left.id, left.epoch, with: right.id, at: right.epoch))
        #expect(world.survey() == 0 && world.reports[first]?.records == 999)
    }

    @Test func aSweepIsSentToTheExpiredSegmentOnly() throws {
        let world = try Surveyed()
        try world.write(0..<200, bytes: 71)
        try world.write([105], bytes: 63, deadline: 10)
        world.survey(at: 10)
        #expect(world.swept.isEmpty)
        #expect(world.survey(at: 11) == 0 && world.swept == [first])
        let range = world.store.sizes.firstExpiredRange(
            from: world.key(0), at: Timestamp(milliseconds: 11))
        #expect(range == KeyRange(start: world.key(100), end: world.key(110)))
    }

    @Test func aCountWaitsForADeadlineThatOnlyTheClockHasPassed() throws {
        let world = try Surveyed()
        try world.write([1], bytes: 1, deadline: 10)
        world.survey()
        let time = ReadTime(group: Timestamp(world.fixture.at(5)), clock: 11_000_000)
        let page = CountPage(world.shards, from: [], in: world.store, time: time)
        guard case .ending(_, let key) = try page.run(world.fixture.engine).0 else {
            Issue.record("the record was counted")
            return
        }
        #expect(key == world.routed(1))
    }

    @Test func aCountMeetsADamagedRecordThatTheSurveyPassed() throws {
        let world = try Surveyed()
        try world.fixture.apply { $0.changes.batch.put(world.key(1), [1]) }
        world.survey()
        #expect(throws: DatabaseError.self) { try world.count() }
    }

    /// Inserts, overwrites and deletes all over a shard, of which a twentieth is read again.
    @Test(arguments: [(1, true, 1_500), (0, true, 1_000), (0, false, 500)])
    func aLongPassReportsEstimates(offset: Int, puts: Bool, records: Int) throws {
        let world = try Surveyed()
        try world.write(stride(from: 0, to: 2_000, by: 2), bytes: 71)
        world.survey()
        try world.write(stride(from: offset, to: 2_000, by: 4), bytes: puts ? 71 : nil)
        for _ in 0..<5 {
            world.tick()
            world.step()
        }
        #expect(world.store.sizes.isScanning)
        #expect(world.reports[first]?.records == UInt64(records))
        #expect(world.reports[first]?.bytes == UInt64(records * 100))
    }

    @Test(arguments: [(71, UInt64.max, true), (91, .max, false), (63, 1_000, false)])
    func onlyPlainOverwritesSlowAPass(bytes: Int, deadline: UInt64, isSlowed: Bool) throws {
        let world = try Surveyed()
        try world.write(0..<300, bytes: 71)
        world.survey()
        try world.write(0..<300, bytes: bytes, deadline: deadline)
        for _ in 0..<(isSlowed ? 3 : 1) {
            world.bytesRead = 0
            world.tick()
            try world.write([299], bytes: bytes, deadline: deadline)
            while world.store.sizes.isScanning { world.step() }
            #expect((isSlowed ? 1_000..<5_000 : 30_000..<40_000).contains(world.bytesRead))
        }
        // The first second without writes completes the pass.
        try world.write([299], bytes: nil)
        world.survey()
        #expect(world.reports[first]?.records == 299)
    }

    @Test func aSmallShardDoesNotWaitForALargeOne() throws {
        let world = try Surveyed()
        try world.write(0..<1_000, bytes: 71)
        try world.run(.split(first, Epoch(1), at: world.routed(5), into: ShardID(2)))
        world.tick()
        for _ in 0..<4 { world.step() }
        #expect(world.reports[first]?.records == 5 && world.reports[ShardID(2)] == nil)
    }

    @Test func emptiedSegmentsAreJoined() throws {
        let world = try Surveyed()
        try world.write(0..<500, bytes: 71)
        world.survey()
        #expect(world.store.sizes.segmentCount == 50)
        try world.write(0..<500, bytes: nil)
        world.survey()
        #expect(world.store.sizes.segmentCount == 1)
    }

    @Test func segmentsAreLargeComparedWithTheirKeys() throws {
        let world = try Surveyed(segmentBytes: 100, bytesPerKeyByte: 64)
        try world.write(0..<500, bytes: 71)
        world.survey()
        #expect(world.store.sizes.segmentCount < 25)
    }

    @Test func anInstalledSnapshotIsCountedAgain() throws {
        let world = try Surveyed()
        try world.write(0..<50, bytes: 71)
        world.survey()
        try world.store.install(StoreContents(id: StoreID(2), state: world.store.state))
        #expect(try world.count() == 0)
        world.survey()
        #expect(world.reports[first]?.records == 0)
    }
}
