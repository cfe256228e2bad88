import KVBase
import ShardCore
import ValueCore

/// Tracks the sizes of a replica's shards, and decides what size scans and counts must read: only the segments that
/// were written to. All keys are storage keys. It is empty and costs nothing until a leader calls `track`.
public struct StoreSizes: Sendable {
    /// A result of the size scan that is to be reported to the controller.
    public struct Finding: Sendable {
        public var report: ShardReport
        /// Whether the shard holds expired records or fields.
        public var needsSweep: Bool
    }

    /// One step of an exact record count: a segment's known count, or a scan that must be run to count it.
    public enum CountStep: Sendable {
        case known(records: UInt64, ExpiringKeys)
        case scan(SegmentScan, expectedBytes: Int)
    }

    /// One walk of the size scan over the stale segments of a shard, in key order.
    private struct Pass: Sendable {
        /// The key at which the pass continues; nil at the end.
        var cursor: Bytes?
        var ticks = 0
        /// Whether the last scan went out of key order, to the most written segment.
        var didJump = false
        /// The number of segments scanned since the last tick whose size had hardly changed.
        var steadySegments = 0
    }

    private struct Entry: Sendable {
        var owned: OwnedShard
        var segments: ShardSegments
        var needsPass = true
        var pass: Pass?
        /// The earliest expiry time that the last pass found.
        var deadline = Timestamp.never
        /// Whether the last pass found an expiry time in the shard, or a record with one was written since.
        var hasDeadlines = false
        /// Whether the shard was split off a tracked one and has not been reported since. It is scanned even if it is
        /// fenced by then, because the controller has only an estimate of what it moves.
        var isNewPart = false
        /// Whether the shard was split from a fully counted shard, so that only the segment with the split key is
        /// uncounted.
        var hasInheritedCount = false
        /// Whether the shard was written since the last tick.
        var wasWritten = false
        /// Whether the shard's sizes predate this replica's leadership. It is cleared once a pass has ended or none is
        /// needed.
        var isOutdated = false

        /// Whether a pass can continue now. Under steady overwrites, segments go stale as fast as they are read, so the
        /// pass pauses until the next tick, unless expiry or a move depends on it.
        var hasRunnablePass: Bool {
            guard let pass else { return false }
            return pass.steadySegments < StoreSizes.steadySegmentsPerTick || !wasWritten
                || pass.cursor == nil || isNewPart || hasDeadlines
        }

        var isScanned: Bool { owned.phase == .owned || isNewPart && !owned.isImporting }
    }

    /// The most shards that one call of `nextScans` handles, which bounds its work on the event loop.
    private static let shardsPerStep = 256
    /// A pass that takes this many ticks or more reports an estimated size at this interval.
    private static let estimateTicks = 3
    private static let steadySegmentsPerTick = 2
    /// A segment's size counts as unchanged if it differs by at most the target segment size divided by this.
    private static let steadyParts = 64
    /// For how many ticks (seconds) a former leader keeps its sizes, to avoid a full rescan if leadership returns.
    private static let followerTicksMax = 600

    private let segmentBytesMin: Int
    private let bytesPerKeyByte: Int
    /// The tracked shards, in key order.
    private var entries: [Entry] = []
    private var tracksCurrentShards = false
    /// A counter that rises with every change to the store.
    public private(set) var version: UInt64 = 0
    private var time = Timestamp(milliseconds: 0)
    private var followerTicks = 0
    private var knownBytes = 0
    /// The index in `entries` of the shard that was scanned last, after which `nextScans` continues.
    private var turn = 0
    private var growth: [TableID: GrowthRate] = [:]
    private var findings: [Finding] = []
    private var expiringWrites = SweepWork()

    /// Creates an empty tracker. `segmentBytesMin` is the smallest target size of a segment. To bound memory, segments
    /// are merged until they cover `bytesPerKeyByte` bytes of data for each byte of keys that they keep in memory.
    public init(segmentBytesMin: Int = 1 << 20, bytesPerKeyByte: Int = 64) {
        self.segmentBytesMin = segmentBytesMin
        self.bytesPerKeyByte = bytesPerKeyByte
    }

    public var isEmpty: Bool { entries.isEmpty }
    public var segmentCount: Int { entries.reduce(0) { $0 + $1.segments.all.count } }

    /// The target size of a segment. It grows with the square root of the data: 1 MiB up to 256 MiB, and 64 MiB at 1
    /// TiB.
    private var segmentBytes: Int {
        var scale = 1
        while 256 * scale * scale < knownBytes / segmentBytesMin { scale += 1 }
        return scale * segmentBytesMin
    }

    // MARK: Changes

    /// Records a put, or a delete if `value` is nil.
    public mutating func recordWrite(to key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?)
    {
        guard let index = index(of: key) else { return }
        let bytes = key.count + (value?.count ?? 0)
        if let value, let record = StoredRecord(value), record.value.deadline != .never {
            expiringWrites.add(SweepWork(bytes: bytes, removals: 1))
            entries[index].hasDeadlines = true
        }
        version += 1
        entries[index].wasWritten = true
        entries[index].needsPass = true
        entries[index].segments.recordWrite(to: key, bytes: bytes, version: version)
    }

    /// Returns and resets the size and number of the records with an expiry time that were written since the last call.
    public mutating func takeExpiringWrites() -> SweepWork {
        exchange(&expiringWrites, with: SweepWork())
    }

    /// Discards the known sizes of the segments that overlap `range`, in which anything may have changed.
    public mutating func invalidate(_ range: KeyRange) {
        version += 1
        for index in indices(overlapping: range) {
            entries[index].needsPass = true
            entries[index].segments.invalidate(range, version: version)
        }
    }

    /// Records that the group's shards have changed, so that the next `track` reads them again.
    public mutating func recordChangedShards() { tracksCurrentShards = false }

    /// Updates the tracked shards from `state` if they have changed, and keeps the known sizes of their segments. Call
    /// it before any query. An importing shard is left out until it is copied completely, because its records arrive
    /// outside of batches.
    public mutating func track(_ state: GroupState, in store: StoreID) {
        guard !tracksCurrentShards else { return }
        tracksCurrentShards = true
        version += 1
        var tracked: [Entry] = []
        for owned in state.shards.elements where owned.cursor == .end {
            let range = StorageLayout.range(store, owned.shard.table, owned.shard.range)
            let former = entries[indices(overlapping: range)]
            if var same = former.first, same.segments.range == range {
                (same.owned, same.needsPass) = (owned, true)
                if !same.isScanned { same.pass = nil }
                tracked.append(same)
            } else {
                let segments = ShardSegments(
                    range, owned.partitioning, former: former.map(\.segments), version: version)
                var entry = Entry(
                    owned: owned, segments: segments, isNewPart: !former.isEmpty,
                    isOutdated: former.isEmpty || former.contains(where: \.isOutdated))
                entry.hasInheritedCount =
                    former.count == 1 && former.flatMap(\.segments.all).allSatisfy(\.isCounted)
                tracked.append(entry)
            }
        }
        entries = tracked.sorted {
            compareBytes($0.segments.range.start, $1.segments.range.start) < 0
        }
        growth = [:]
    }

    /// Records the result of a scan. It is safe to call whatever has changed since the scan was issued.
    public mutating func record(_ scan: SegmentScan) {
        guard let index = scan.range.start.withUnsafeBytes({ self.index(of: $0) }) else { return }
        let size = segmentBytes
        let sample = entries[index].segments.record(
            scan, segmentBytes: size, bytesPerKeyByte: bytesPerKeyByte)
        if let sample { growth[entries[index].owned.shard.table, default: .init()].add(sample) }
        if scan.stop != nil { entries[index].needsPass = true }
    }

    /// Returns a scan with which the verification of an import also measures the shard. Returns nil unless `keys` is
    /// exactly the importing shard's last segment, and that is uncounted. The verification reads `keys` from a view
    /// taken at `version`.
    public func firstScan(of keys: KeyRange, asOf version: UInt64) -> SegmentScan? {
        guard let index = keys.start.withUnsafeBytes({ self.index(of: $0) }) else { return nil }
        let (owned, segments) = (entries[index].owned, entries[index].segments)
        let last = segments.all.count - 1
        guard owned.isImporting, segments.keys(of: last) == keys, !segments.all[last].isCounted
        else { return nil }
        return SegmentScan(keys, of: owned, version: version, pieceBytes: segmentBytes)
    }

    // MARK: The size scan

    /// Whether `nextScans` has work to do before the next tick.
    public var isScanning: Bool { entries.contains { $0.hasRunnablePass } }

    /// Returns the bytes to charge to the I/O scheduler for scanning `bytes`. The scheduler's limit is meant for
    /// endless rescans, so only a quarter is charged while any shard's first count runs: until it ends, that shard has
    /// no size and no expiry sweep.
    public func charge(forReading bytes: Int) -> Int {
        let isFirst = entries.contains {
            $0.pass != nil && !$0.segments.all.allSatisfy(\.isCounted)
        }
        return isFirst ? bytes / 4 : bytes
    }

    /// Called once a second. Begins a pass over each owned shard that has changed or holds something expired.
    public mutating func tick(at time: Timestamp) {
        (self.time, followerTicks) = (time, 0)
        for index in entries.indices where entries[index].isScanned {
            entries[index].wasWritten = false
            entries[index].pass?.steadySegments = 0
            if let ticks = entries[index].pass?.ticks {
                entries[index].pass?.ticks = ticks + 1
                guard (ticks + 1) % Self.estimateTicks == 0 else { continue }
                // The deadline of a stale segment may be that of a record that is swept already.
                let needsSweep = entries[index].segments.all.contains {
                    !$0.isStale && $0.tally.deadline < time
                }
                report(index, needsSweep: needsSweep)
            } else if entries[index].needsPass || entries[index].deadline < time {
                entries[index].needsPass = false
                entries[index].pass = Pass(cursor: entries[index].segments.range.start)
            } else {
                entries[index].isOutdated = false
            }
        }
        guard entries.contains(where: { $0.pass != nil || $0.owned.isImporting }) else { return }
        knownBytes = entries.reduce(0) { $1.segments.all.reduce($0) { $0 + max(0, $1.bytes) } }
    }

    /// Marks the sizes as outdated, and discards them after ten minutes. Call it once a second instead of `tick` while
    /// the replica does not lead.
    public mutating func tickAsFollower() {
        guard !isEmpty else { return }
        followerTicks += 1
        if followerTicks == 1 {
            for index in entries.indices { entries[index].isOutdated = true }
        }
        expiringWrites = SweepWork()
        guard followerTicks >= Self.followerTicksMax else { return }
        (entries, findings, tracksCurrentShards, followerTicks) = ([], [], false, 0)
    }

    /// Returns the next scans to run, of about `bytesMax` in total. It takes one segment of each shard in turn, so that
    /// no shard waits for a larger one. Also ends the passes that have no stale segment left.
    public mutating func nextScans(bytesMax: Int) -> [SegmentScan] {
        var scans: [SegmentScan] = []
        var (room, served) = (bytesMax, 0)
        for offset in entries.indices {
            guard room > 0, served < Self.shardsPerStep else { break }
            let index = (turn + 1 + offset) % entries.count
            guard entries[index].hasRunnablePass, let pass = entries[index].pass else { continue }
            guard let (next, isJump) = nextSegment(of: entries[index].segments, pass) else {
                endPass(index)
                served += 1
                continue
            }
            entries[index].pass?.didJump = isJump
            scans.append(scan(entries[index].segments.keys(of: next), of: index))
            room -= max(0, entries[index].segments.all[next].bytes)
            served += 1
        }
        return scans
    }

    /// Records the result of a scan from `nextScans`, and advances the shard's pass. A read error ends the pass without
    /// a report.
    public mutating func didScan(_ scan: SegmentScan) {
        guard let index = scan.range.start.withUnsafeBytes({ self.index(of: $0) }) else { return }
        if entries[index].segments.confirmsSize(scan, within: segmentBytes / Self.steadyParts) {
            entries[index].pass?.steadySegments += 1
        }
        record(scan)
        turn = index
        if !scan.isFinished {
            entries[index].pass = nil
            entries[index].needsPass = true
        } else if entries[index].pass?.didJump == false {
            let range = entries[index].segments.range
            entries[index].pass?.cursor = (scan.stop ?? scan.range.end).flatMap {
                range.contains($0) ? $0 : nil
            }
        }
    }

    /// Reports the size of a newly split shard from its inherited segments, without reading. Does nothing with fewer
    /// than eight segments, because the uncounted segment at the split key would matter too much.
    public mutating func reportInheritedSize(of id: ShardID) {
        guard let entry = entries.first(where: { $0.owned.shard.id == id }), entry.isNewPart,
            entry.hasInheritedCount, entry.segments.all.count >= 8
        else { return }
        let report = ShardReport(
            shard: id, epoch: entry.owned.shard.epoch,
            bytes: entry.segments.all.reduce(0) { $0 + UInt64(clamping: $1.bytes) },
            records: entry.segments.all.reduce(0) { $0 + UInt64(clamping: $1.records) })
        findings.append(Finding(report: report, needsSweep: false))
    }

    public mutating func takeFindings() -> [Finding] { exchange(&findings, with: []) }

    /// Returns the index of the next stale segment, or nil if the pass is done. In a long pass, every other scan
    /// instead jumps (`isJump`) to the most written segment if that may have doubled, since estimates miss growth in
    /// one place.
    private func nextSegment(of segments: ShardSegments, _ pass: Pass) -> (Int, isJump: Bool)? {
        let all = segments.all
        guard let cursor = pass.cursor,
            let next = segments.indices(from: cursor).first(where: { all[$0].isStale })
        else { return nil }
        guard pass.ticks > 0, !pass.didJump,
            let busiest = all.indices.max(by: { all[$0].writtenBytes < all[$1].writtenBytes }),
            all[busiest].writtenBytes > max(segmentBytes, 2 * all[next].writtenBytes)
        else { return (next, false) }
        return (busiest, true)
    }

    private mutating func endPass(_ index: Int) {
        let segments = entries[index].segments
        entries[index].deadline = segments.deadline
        entries[index].hasDeadlines = entries[index].deadline != .never
        report(index, needsSweep: entries[index].deadline < time)
        entries[index].needsPass = segments.all.contains(where: \.isStale)
        entries[index].pass = nil
        entries[index].isNewPart = false
        entries[index].isOutdated = false
    }

    private mutating func report(_ index: Int, needsSweep: Bool) {
        let entry = entries[index]
        let isLong = (entry.pass?.ticks ?? 0) >= Self.estimateTicks
        let rate = isLong ? growth[entry.owned.shard.table]?.median : nil
        guard let report = entry.segments.report(of: entry.owned.shard, growth: rate) else {
            return
        }
        findings.append(
            Finding(report: report, needsSweep: needsSweep && entry.owned.phase == .owned))
    }

    // MARK: Counts and expiry

    /// Passes the steps of an exact count, from `start` to the end of its shard, to `body` until it returns false.
    /// Returns the start key of the declined step, or nil if there is none. Precondition: a tracked shard holds
    /// `start`.
    public func planCount(from start: Bytes, at time: ReadTime, _ body: (CountStep) -> Bool)
        -> Bytes?
    {
        guard let index = start.withUnsafeBytes({ self.index(of: $0) }) else {
            preconditionFailure("internal error: record count for a shard that is not tracked")
        }
        let segments = entries[index].segments
        for position in segments.indices(from: start) {
            let segment = segments.all[position]
            let isWhole = compareBytes(start, segment.start) <= 0
            let keys = KeyRange(
                start: isWhole ? segment.start : start, end: segments.end(of: position))
            let isKnown =
                isWhole && !segment.isStale && !segment.tally.hasDamagedRecord
                && !time.hasPassed(segment.tally.deadline)
            let step: CountStep =
                isKnown
                ? .known(records: segment.tally.records, segment.tally.expiring)
                : .scan(scan(keys, of: index), expectedBytes: max(0, segment.bytes))
            guard body(step) else { return keys.start }
        }
        return nil
    }

    /// The first run of segments, from `start` to the end of its shard, in which a scan found a deadline before `time`.
    public func firstExpiredRange(from start: Bytes, at time: Timestamp) -> KeyRange? {
        guard let index = start.withUnsafeBytes({ self.index(of: $0) }) else { return nil }
        let segments = entries[index].segments
        let run = segments.indices(from: start)
            .drop { segments.all[$0].tally.deadline >= time }
            .prefix { segments.all[$0].tally.deadline < time }
        guard let first = run.first, let last = run.last else { return nil }
        let from = segments.all[first].start
        return KeyRange(
            start: compareBytes(from, start) < 0 ? start : from, end: segments.end(of: last))
    }

    // MARK: Random records

    /// The number of records that the last scans found in the shard; nil until all of it has been scanned.
    public func estimatedRecords(of shard: Shard, in store: StoreID) -> Int? {
        countedSegments(of: shard, in: store)?.estimatedRecords
    }

    /// Locates random draws in the shard; nil until all of it has been scanned. See `ShardSegments.stretches`.
    public func stretches(of shard: Shard, in store: StoreID, at fractions: ArraySlice<UInt64>)
        -> [DrawnStretch]?
    {
        countedSegments(of: shard, in: store)?.stretches(at: fractions)
    }

    private func countedSegments(of shard: Shard, in store: StoreID) -> ShardSegments? {
        let range = StorageLayout.range(store, shard.table, shard.range)
        return entries[indices(overlapping: range)].first {
            $0.segments.range == range && !$0.owned.isImporting
                && $0.segments.all.allSatisfy(\.isCounted)
        }?.segments
    }

    // MARK: Large values

    /// The owned shards that are big enough to hold a large value, and whose sizes are complete and current. The values
    /// of other shards would seem to grow as their count proceeds.
    public var largeShards: [OwnedShard] {
        entries.compactMap { entry in
            let segments = entry.segments.all
            guard segments.reduce(0, { $0 + $1.bytes }) >= LargeKeyLimits.valueBytesMin,
                entry.owned.phase == .owned, !entry.isOutdated, segments.allSatisfy(\.isCounted)
            else { return nil }
            return entry.owned
        }
    }

    /// Adds to `values` the large values that the last scans found in `shard`, which is one of `largeShards`.
    public func addLargeValues(of shard: Shard, in store: StoreID, to values: inout LargeValues) {
        let range = StorageLayout.range(store, shard.table, shard.range)
        for entry in entries[indices(overlapping: range)] where entry.segments.range == range {
            for segment in entry.segments.all { values.append(segment.large, of: shard.id) }
        }
    }

    // MARK: Look-up

    private func scan(_ keys: KeyRange, of index: Int) -> SegmentScan {
        SegmentScan(keys, of: entries[index].owned, version: version, pieceBytes: segmentBytes)
    }

    /// How many entries start at or below the key.
    private func rank(of key: UnsafeRawBufferPointer) -> Int {
        var (low, high) = (0, entries.count)
        while low < high {
            let middle = (low + high) / 2
            let order = entries[middle].segments.range.start.withUnsafeBytes {
                compareBytes(key, $0)
            }
            if order < 0 { high = middle } else { low = middle + 1 }
        }
        return low
    }

    private func index(of key: UnsafeRawBufferPointer) -> Int? {
        let index = rank(of: key) - 1
        return index >= 0 && entries[index].segments.range.contains(key) ? index : nil
    }

    private func indices(overlapping range: KeyRange) -> Range<Int> {
        let first = range.start.withUnsafeBytes { index(of: $0) ?? rank(of: $0) }
        var end = range.end?.withUnsafeBytes { rank(of: $0) } ?? entries.count
        if end > 0, entries[end - 1].segments.range.start == range.end { end -= 1 }
        return first..<max(first, end)
    }
}
