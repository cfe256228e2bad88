// A key range of a shard, with the sizes that its last scan found.

import KVBase
import ShardCore

struct Segment: Sendable {
    /// The first storage key of the segment, which ends where the next segment starts.
    var start: Bytes
    /// The value of `StoreSizes.version` at the last write to the segment, or a later value.
    var changedAt: UInt64
    /// Whether the segment may have changed since its last scan. If not, `tally` is what a scan would find now.
    var isStale = true
    /// Whether the segment has been scanned at least once.
    var isCounted = false
    var tally = RangeTally()
    var large = LargeValues()
    var landmarks = Landmarks()
    /// The estimated bytes and records of the part that a partial scan left unread: the earlier size minus what the
    /// scan found. It may be negative.
    var leftover = (bytes: 0, records: 0)
    /// The number of writes since the segment's last scan.
    var writes = 0
    var writtenBytes = 0

    /// The segment's size, as far as it is known.
    var bytes: Int { Int(tally.bytes) + leftover.bytes }
    var records: Int { Int(tally.records) + leftover.records }
}

/// The segments of one shard, which cover `range` without gaps, in key order.
struct ShardSegments: Sendable {
    /// The most that a segment's estimated size can be, as a multiple of its known size. Writes that suggest more
    /// growth likely hit a few hot keys.
    private static let growthMax = 4

    /// The shard's range of storage keys.
    let range: KeyRange
    private let partitioning: Partitioning
    private(set) var all: [Segment] = []

    /// Creates the segments for `range`, reusing those of the `former` shards, given in key order, that lie wholly
    /// within it. Gaps become unscanned segments.
    init(_ range: KeyRange, _ partitioning: Partitioning, former: [ShardSegments], version: UInt64)
    {
        self.range = range
        self.partitioning = partitioning
        var covered = range.start
        let end = range.end ?? []
        for shard in former {
            for (index, segment) in shard.all.enumerated()
            where range.contains(segment.start) && compareBytes(shard.end(of: index), end) <= 0 {
                if covered != segment.start {
                    all.append(Segment(start: covered, changedAt: version))
                }
                all.append(segment)
                covered = shard.end(of: index)
            }
        }
        if covered != end { all.append(Segment(start: covered, changedAt: version)) }
    }

    func end(of index: Int) -> Bytes {
        index + 1 < all.count ? all[index + 1].start : range.end ?? []
    }

    func keys(of index: Int) -> KeyRange { KeyRange(start: all[index].start, end: end(of: index)) }

    /// Returns the index of the segment that holds `key`, or of the nearest segment if the key is outside the shard.
    func index(of key: UnsafeRawBufferPointer) -> Int {
        var (low, high) = (0, all.count)
        while high - low > 1 {
            let middle = (low + high) / 2
            let isBelow = all[middle].start.withUnsafeBytes { compareBytes(key, $0) < 0 }
            if isBelow { high = middle } else { low = middle }
        }
        return low
    }

    /// Returns the indices of the segment that holds `key` and of all later segments.
    func indices(from key: Bytes) -> Range<Int> {
        key.withUnsafeBytes { index(of: $0) }..<all.count
    }

    // MARK: Changes

    mutating func recordWrite(to key: UnsafeRawBufferPointer, bytes: Int, version: UInt64) {
        func update(_ segment: inout Segment) {
            (segment.isStale, segment.changedAt) = (true, version)
            segment.writes += 1
            segment.writtenBytes += bytes
        }
        let index = self.index(of: key)
        update(&all[index])
    }

    mutating func invalidate(_ changed: KeyRange, version: UInt64) {
        for index in indices(from: changed.start) {
            guard keys(of: index).overlaps(changed) else { break }
            all[index] = Segment(start: all[index].start, changedAt: version)
        }
    }

    /// Replaces a segment by what the scan found. Returns the change in size per write since the last scan, or nil if
    /// that cannot be derived. Ignores a scan that is unfinished, or whose range is no longer one segment.
    mutating func record(_ scan: SegmentScan, segmentBytes: Int, bytesPerKeyByte: Int) -> GrowthRate
        .Sample?
    {
        let index = indices(from: scan.range.start).lowerBound
        guard scan.isFinished, keys(of: index) == scan.range else { return nil }
        var rest = all[index]
        let isStale = rest.changedAt > scan.version
        // A later scan was faster.
        if isStale, !rest.isStale { return nil }
        var found = scan.pieces.map {
            Segment(
                start: $0.start, changedAt: rest.changedAt, isStale: isStale, isCounted: true,
                tally: $0.tally, large: $0.large, landmarks: $0.landmarks)
        }
        let records = found.reduce(0) { $0 + $1.records }
        rest.leftover = (rest.bytes - scan.bytesRead, rest.records - records)
        if let stop = scan.stop {
            (rest.start, rest.isStale) = (stop, true)
            rest.tally = RangeTally(deadline: rest.tally.deadline)
            rest.landmarks = Landmarks()
            var scanned = LargeValues()
            for piece in scan.pieces { scanned.append(piece.large) }
            rest.large = rest.large.remainder(after: scanned)
            found.append(rest)
        }
        all.replaceSubrange(index...index, with: found)
        // A stale segment behind the pieces is left alone: another scan may be reading it.
        var last = index + scan.pieces.count
        if last == all.count || all[last].isStale { last -= 1 }
        for right in stride(from: last, through: max(1, index), by: -1) {
            joinIfSmall(right, segmentBytes: segmentBytes, bytesPerKeyByte: bytesPerKeyByte)
        }
        guard scan.stop == nil, rest.isCounted, rest.writes > 0 else { return nil }
        return GrowthRate.Sample(
            bytes: -rest.leftover.bytes * GrowthRate.unit / rest.writes,
            records: -rest.leftover.records * GrowthRate.unit / rest.writes)
    }

    /// Returns whether `scan` read a previously counted segment to its end, and found a size within `bytes` of the
    /// known size. Call it before recording the scan.
    func confirmsSize(_ scan: SegmentScan, within bytes: Int) -> Bool {
        let segment = all[indices(from: scan.range.start).lowerBound]
        return scan.stop == nil && segment.isCounted && abs(segment.bytes - scan.bytesRead) <= bytes
    }

    /// Merges the segment at `index` into the previous segment, if they are small together and in the same scan state.
    private mutating func joinIfSmall(_ index: Int, segmentBytes: Int, bytesPerKeyByte: Int) {
        var left = all[index - 1]
        let right = all[index]
        let keyBytes = max(left.tally.keyBytes, right.tally.keyBytes) + right.start.count
        guard left.isCounted, left.isStale == right.isStale, left.leftover == (0, 0),
            left.bytes + right.bytes < max(2 * segmentBytes, keyBytes * bytesPerKeyByte)
        else { return }
        left.landmarks.append(
            right.landmarks, from: right.start, after: left.tally, segmentBytes: segmentBytes)
        left.tally.append(right.tally, partitioning)
        left.tally.thinCuts()
        left.large.append(right.large)
        left.changedAt = max(left.changedAt, right.changedAt)
        all[index - 1] = left
        all.remove(at: index)
    }

    // MARK: Figures

    var deadline: Timestamp { all.reduce(.never) { min($0, $1.tally.deadline) } }

    /// The shard's size report, or nil until all segments are counted. `growth` estimates the effect of unscanned
    /// writes.
    func report(of shard: Shard, growth: GrowthRate.Sample?) -> ShardReport? {
        guard all.allSatisfy(\.isCounted) else { return nil }
        func estimate(_ known: Int, _ writes: Int, _ rate: Int?) -> UInt64 {
            let (change, overflows) = writes.multipliedReportingOverflow(by: rate ?? 0)
            let estimate = overflows ? known : known + change / GrowthRate.unit
            return UInt64(max(0, min(estimate, known * Self.growthMax)))
        }
        var report = sum.report(of: shard)
        report.bytes = all.reduce(0) { $0 + estimate($1.bytes, $1.writes, growth?.bytes) }
        report.records = all.reduce(0) { $0 + estimate($1.records, $1.writes, growth?.records) }
        return report
    }

    /// The tally of the whole shard. For a RANGE table it includes only the candidate split keys near the quartiles;
    /// for a HASH table, which has few, it includes all.
    private var sum: RangeTally {
        let total = all.reduce(0) { $0 + $1.tally.bytes }
        var sum = RangeTally()
        var previousStart: UInt64 = 0
        for segment in all where segment.tally.bytes > 0 {
            let end = sum.bytes + segment.tally.bytes
            let isNear = previousStart * KeySpread.parts / total != end * KeySpread.parts / total
            previousStart = sum.bytes
            sum.append(segment.tally, partitioning, withCuts: isNear || partitioning != .range)
        }
        return sum
    }
}
