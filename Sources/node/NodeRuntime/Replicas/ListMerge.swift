// One page of a sorted list over several shards of a group.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

/// Merges the shards' records by key. Each shard (each virtual range of a HASH table) is read ahead
/// in small chunks, so a page over many shards reads little more than it returns.
struct ListMerge: Sendable {
    /// A page ends, even if it is empty, after skipping about this many deleted or expired records, which takes a few
    /// milliseconds.
    static let deletedMax = 2_000
    /// A page ends after reading this many bytes of records, even if it returns fewer.
    private static let readBytesMax = 8 << 20

    enum Outcome: Sendable {
        case page(ListPage)
        /// The record at `routedKey` has expired by the leader's clock, but not yet by the log's time. Its expiry must
        /// be logged before the page can be read.
        case ending(OwnedShard, routedKey: Bytes)
        case damaged
    }

    private struct Cursor {
        var owned: OwnedShard
        var range: KeyRange
        var prefixCount: Int
        var chunk: [ListedRecord] = []
        /// For a routed count, the expiry time of each key in `chunk`.
        var deadlines: [Timestamp] = []
        var position = 0
        var isAtEnd = false
        /// The former owner's records in the range, for a shard that is being copied. For each key the higher sequencer
        /// wins, even that of a tombstone.
        var overlay: ArraySlice<ShardRecords.Record> = []
        /// The last key up to which the range is fully known, or nil if all of it is. Beyond that key the former owner
        /// has not sent its records, or too many deleted records stopped the scan.
        var barrier: Bytes?

        /// The key that comes next; nil at the end.
        var next: Bytes? {
            position < chunk.count ? chunk[position].key : isAtEnd ? barrier : nil
        }
    }

    private let engine: any EngineReader
    private let request: ListRequest
    private let withoutValue: Bool
    private let time: ReadTime
    /// The outcome that prevents a page, such as a damaged or expiring record.
    private var obstacle: Outcome?
    private var readBytes = 0
    /// The cursors, in the order of their ranges.
    private var cursors: [Cursor] = []
    /// The next key and the index in `cursors` of each cursor that is not at its end, sorted by descending key.
    private var order: [(key: Bytes, position: Int)] = []
    /// The storage key up to which the engine is known to have no keys after the last range whose scan was begun.
    /// Ranges that end by then need no seek.
    private var emptyUpTo: Bytes = []
    private let chunkRecords: Int
    /// The most bytes of records in a page. `chunkBytes` limits the read-ahead of one range. A single record may exceed
    /// either.
    private let pageBytes: Int
    private let chunkBytes: Int

    /// Prepares one page of `request` over the shards in `parts`. With `withoutValue`, each record has the payload of a
    /// `readRecord` that omits the value. `overlays` holds former owners' records, keyed by the start of their range in
    /// `ranges`.
    init(
        engine: any EngineReader, store: StoreID, parts: [OwnedShard], request: ListRequest,
        withoutValue: Bool, time: ReadTime, overlays: [Bytes: ShardRecords] = [:]
    ) {
        self.engine = engine
        self.request = request
        self.withoutValue = withoutValue
        self.time = time
        chunkRecords =
            parts.count == 1
            ? Int(request.limit) + 1 : max(16, 2 * Int(request.limit) / parts.count)
        pageBytes = max(1, min(Int(request.bytesMax), Limits.listPageBytesMax))
        chunkBytes = max(pageBytes / max(1, parts.count), min(pageBytes, 16 << 10))
        for owned in parts {
            for (range, prefixCount) in Self.keyRanges(of: owned, request) {
                var cursor = Cursor(
                    owned: owned, range: StorageLayout.range(store, owned.shard.table, range),
                    prefixCount: StorageLayout.keyPrefixByteCount + prefixCount)
                if let overlay = overlays[range.start] {
                    cursor.overlay = overlay.records[...]
                    if let to = overlay.to {
                        // A response without records was cut short by deleted ones, the last of which is just before
                        // `to`.
                        let last = overlay.records.last?.routedKey ?? Bytes(to.dropLast())
                        cursor.barrier = Bytes(last.dropFirst(prefixCount))
                        cursor.range.end = StorageLayout.key(store, owned.shard.table, last + [0])
                    }
                }
                cursors.append(cursor)
            }
        }
        cursors.sort { compareBytes($0.range.start, $1.range.start) < 0 }
    }

    /// The number of engine ranges that a page over these shards may have to seek in.
    static func rangeCount(of parts: [OwnedShard]) -> Int {
        parts.reduce(0) { sum, owned in
            guard case .hash(let count, _) = owned.partitioning else { return sum + 1 }
            return sum + virtualRanges(of: owned.shard.range, count: count).count
        }
    }

    /// Returns the ranges of routed keys in the shard that can hold the keys that `request` asks for.
    static func ranges(of owned: OwnedShard, _ request: ListRequest) -> [KeyRange] {
        keyRanges(of: owned, request).map { $0.0 }
    }

    consuming func run() throws(DatabaseError) -> Outcome {
        var page = ListPage(count: 0, hasMore: false, lastKey: [], records: [])
        var bytes = 0
        for position in cursors.indices {
            try fill(position, isFirst: true)
            lineUp(position)
        }
        while obstacle == nil, let next = order.popLast()?.position {
            if page.count >= request.limit || bytes >= pageBytes
                || page.count > 0 && readBytes >= Self.readBytesMax
            {
                page.hasMore = true
                break
            }
            if cursors[next].position == cursors[next].chunk.count {
                page.hasMore = true
                page.lastKey = cursors[next].barrier ?? page.lastKey
                break
            }
            let record = cursors[next].chunk[cursors[next].position]
            if request.isRoutedCount {
                page.expiring.add(cursors[next].deadlines[cursors[next].position])
            }
            cursors[next].position += 1
            if cursors[next].position == cursors[next].chunk.count { try fill(next) }
            lineUp(next)
            page.count += 1
            page.lastKey = record.key
            if !request.isCountOnly {
                bytes += record.key.count + record.value.count
                page.records.append(record)
            }
        }
        return obstacle ?? .page(page)
    }

    private mutating func lineUp(_ position: Int) {
        guard let key = cursors[position].next else { return }
        var (low, high) = (0, order.count)
        while low < high {
            let middle = (low + high) / 2
            if compareBytes(order[middle].key, key) > 0 { low = middle + 1 } else { high = middle }
        }
        order.insert((key, position), at: low)
    }

    /// Scans a cursor's range like `EngineReader.scan`. The first scan also finds the next record after the range, so
    /// that empty ranges need no seek: seeks are the main cost, and most ranges of a small table are empty.
    private mutating func scan(
        _ position: Int, isFirst: Bool, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        let range = cursors[position].range
        guard isFirst, let end = range.end, let last = cursors.last?.range.end else {
            return try engine.scan(range, passing: deletedMax, body)
        }
        guard compareBytes(end, emptyUpTo) > 0 else { return nil }
        let prefixCount = cursors[position].prefixCount
        var reached = last
        let stop = try engine.scan(KeyRange(start: range.start, end: last), passing: deletedMax) {
            key, value in
            guard range.contains(key), body(key, value) else {
                reached = Bytes(key.prefix(prefixCount))
                return false
            }
            return true
        }
        emptyUpTo = stop ?? reached
        return stop.flatMap { range.contains($0) ? $0 : nil }
    }

    private mutating func fill(_ position: Int, isFirst: Bool = false) throws(DatabaseError) {
        guard !cursors[position].isAtEnd else { return }
        var chunk: [ListedRecord] = []
        var deadlines: [Timestamp] = []
        var bytes = 0
        /// The first key that the chunk has no room for.
        var beyond: Bytes?
        let prefixCount = cursors[position].prefixCount
        var overlay = cursors[position].overlay
        let (request, withoutValue, time) = (request, withoutValue, time)
        let owned = cursors[position].owned
        let deletedMax = max(32, Self.deletedMax / cursors.count)
        var deleted = 0
        var stop: Bytes?
        var obstacle: Outcome?
        /// Adds a record to the chunk. Returns false to end the scan.
        func add(_ routedKey: UnsafeRawBufferPointer, _ record: StoredRecord) -> Bool {
            switch record.isUnlisted ? .over : time.expiry(of: record.value) {
            case .there:
                let value = record.response(
                    to: withoutValue ? .readRecord : .get, withoutValue: withoutValue)
                chunk.append(
                    ListedRecord(
                        key: Bytes(
                            routedKey[(prefixCount - StorageLayout.keyPrefixByteCount)...]),
                        value: request.isCountOnly ? [] : Bytes(value),
                        sequencer: record.sequencer))
                if request.isRoutedCount { deadlines.append(record.keyDeadline) }
                bytes += routedKey.count + record.body.count
            case .over: deleted += 1
            case .ending: obstacle = .ending(owned, routedKey: Bytes(routedKey))
            }
            return obstacle == nil
        }
        func add(_ former: ShardRecords.Record) -> Bool {
            former.routedKey.withUnsafeBytes { key in former.withStored { add(key, $0) } }
        }
        let (chunkRecords, chunkBytes) = (chunkRecords, chunkBytes)
        let passed = try scan(position, isFirst: isFirst, passing: deletedMax) { key, value in
            if chunk.count >= chunkRecords || bytes >= chunkBytes {
                beyond = Bytes(key)
                return false
            }
            guard let record = StoredRecord(value) else {
                obstacle = .damaged
                return false
            }
            let routedKey = UnsafeRawBufferPointer(
                rebasing: key[StorageLayout.keyPrefixByteCount...])
            while let former = overlay.first {
                let order = former.routedKey.withUnsafeBytes { compareBytes($0, routedKey) }
                if order > 0 { break }
                overlay.removeFirst()
                // For one key the newer record wins, even if it is deleted or expired.
                if order == 0, former.sequencer <= record.sequencer { break }
                guard add(former) else { return false }
                if order == 0 { return true }
            }
            guard add(routedKey, record) else { return false }
            if deleted >= deletedMax { stop = Bytes(key) }
            return stop == nil
        }
        stop = stop ?? passed
        if let stop { cursors[position].barrier = Bytes(stop[prefixCount...]) }
        if beyond == nil {
            let known = stop.map { Bytes($0[StorageLayout.keyPrefixByteCount...]) }
            for former in overlay
            where known.map({ compareBytes(former.routedKey, $0) <= 0 }) ?? true {
                guard add(former) else { break }
            }
            overlay = []
        }
        self.obstacle = self.obstacle ?? obstacle
        readBytes += bytes
        cursors[position].overlay = overlay
        cursors[position].chunk = chunk
        cursors[position].deadlines = deadlines
        cursors[position].position = 0
        if let beyond {
            cursors[position].range.start = beyond
        } else {
            cursors[position].isAtEnd = true
        }
    }

    /// The non-empty routed ranges of a shard that hold the request's keys, each with the length of its routing prefix.
    private static func keyRanges(
        of owned: OwnedShard, _ request: ListRequest
    ) -> [(KeyRange, Int)] {
        // The first key after `from` in byte order is `from` with a zero byte behind it.
        let from = request.isFromExclusive ? request.from + [0] : request.from
        let to = request.to
        switch owned.partitioning {
        case .range:
            var range = owned.shard.range
            if compareBytes(range.start, from) < 0 { range.start = from }
            if let to, range.end.map({ compareBytes(to, $0) < 0 }) ?? true { range.end = to }
            return range.isEmpty ? [] : [(range, 0)]
        case .hash(let count, _):
            var ranges: [(KeyRange, Int)] = []
            for virtual in virtualRanges(of: owned.shard.range, count: count) {
                let whole = owned.partitioning.routedRange(ofVirtualRange: virtual)
                let prefix: Bytes = [UInt8(virtual >> 8), UInt8(virtual & 0xFF)]
                let range = KeyRange(
                    start: prefix + from, end: to.map { prefix + $0 } ?? whole.end)
                if !range.isEmpty { ranges.append((range, 2)) }
            }
            return ranges
        }
    }
}

/// The virtual ranges that a shard of a HASH table consists of: shards are cut at their boundaries.
private func virtualRanges(of range: KeyRange, count: UInt16) -> Range<UInt16> {
    func virtualRange(at boundary: Bytes) -> UInt16 {
        boundary.count < 2 ? 0 : UInt16(boundary[0]) << 8 | UInt16(boundary[1])
    }
    let first = virtualRange(at: range.start)
    return first..<max(first, range.end.map(virtualRange) ?? count)
}

extension EngineReader {
    func scan(
        _ range: KeyRange, passing deletedMax: Int,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        try range.start.withRawBytes { (start) throws(DatabaseError) -> Bytes? in
            guard let end = range.end else {
                return try scan(from: start, to: nil, passing: deletedMax, body)
            }
            return try end.withRawBytes { (end) throws(DatabaseError) -> Bytes? in
                try scan(from: start, to: end, passing: deletedMax, body)
            }
        }
    }
}

extension EngineReader {
    func scan(
        _ range: KeyRange,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) {
        try range.start.withRawBytes { (start) throws(DatabaseError) in
            guard let end = range.end else { return try scan(from: start, to: nil, body) }
            try end.withRawBytes { (end) throws(DatabaseError) in
                try scan(from: start, to: end, body)
            }
        }
    }
}
