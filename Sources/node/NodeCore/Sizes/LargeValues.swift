import KVBase
import ShardCore
import ValueCore

/// A large record, or the pages of a collection.
public struct LargeValue: Equatable, Sendable {
    /// Identifies a large value. Collections compare in the key order of their pages.
    public enum Source: Hashable, Comparable, Sendable {
        /// The pages of a collection. `owner` is the collection's ID, which stays the same when it is renamed.
        case pages(slot: UInt16, owner: UInt64)
        case record(keyHash: UInt64)
    }

    public var source: Source
    /// The uncompressed size, as MEMORY USAGE counts it.
    public var bytes: Int
    /// The key, truncated to `LargeKeyLimits.keyBytesMax`. For a collection's pages it is empty until it is looked up.
    public var key: Bytes = []
    public var kind = ValueKind.page
    /// The value's shard. It is `.none` while stored in a size segment, because segments outlive splits and merges.
    public var shard = ShardID.none

    /// Orders values by descending size, and equal sizes by `source`.
    static func precedes(_ left: LargeValue, _ right: LargeValue) -> Bool {
        (right.bytes, left.source) < (left.bytes, right.source)
    }
}

/// The largest values that scans found in a key range. A collection's pages are adjacent, so only the first and the
/// last collection can continue in another range. Those two are kept however small they are, so ranges can be joined.
public struct LargeValues: Sendable {
    private let countMax: Int
    private var first: LargeValue?
    /// The last collection of the range; nil while there is only one.
    private var last: LargeValue?
    /// The candidates that lie wholly inside the range, unsorted, and fewer than twice `countMax`.
    private var complete: [LargeValue] = []
    /// The size in bytes below which a value cannot be among the largest.
    private var threshold = LargeKeyLimits.valueBytesMin

    /// Keeps the `countMax` largest values. The default suits one segment of a shard.
    public init(countMax: Int = 16) { self.countMax = countMax }

    /// The largest values, in descending order of size.
    public var largest: [LargeValue] {
        all.filter { $0.bytes >= LargeKeyLimits.valueBytesMin }.sorted(by: LargeValue.precedes)
            .prefix(countMax)
            .map { $0 }
    }

    private var all: [LargeValue] { complete + [first, last].compactMap { $0 } }

    /// Adds a scanned record: a page counts toward its collection, and another record is kept if it is large enough.
    /// Records must come in the order of their routed keys. `key` excludes the virtual range prefix.
    @inline(__always)
    mutating func add(_ record: StoredRecord, at key: UnsafeRawBufferPointer) {
        if record.value.kind == .page {
            guard let page = ReservedKey.parsePage(key) else { return }
            let source = LargeValue.Source.pages(slot: page.slot, owner: page.owner)
            addPages(LargeValue(source: source, bytes: record.value.content.count))
        } else if key.count + record.body.count >= threshold, !record.isTombstone,
            record.value.pageOwner == 0
        {
            keep(
                LargeValue(
                    source: .record(keyHash: stableHash(key)), bytes: key.count + record.body.count,
                    key: Bytes(key.prefix(LargeKeyLimits.keyBytesMax)), kind: record.value.kind))
        }
    }

    /// Merges in the values of `next`, the key range that follows this one or starts another shard, and labels them
    /// with `shard`.
    mutating func append(_ next: LargeValues, of shard: ShardID = .none) {
        func inShard(_ value: LargeValue) -> LargeValue {
            var value = value
            value.shard = shard
            return value
        }
        if let pages = next.first { addPages(inShard(pages)) }
        if let pages = next.last { addPages(inShard(pages)) }
        for value in next.complete where value.bytes >= threshold { keep(inShard(value)) }
    }

    /// Returns the values that presumably lie in the unscanned rest of a segment, after a new scan of its beginning has
    /// found `scanned`. Without this estimate, a collection would seem to shrink and grow again with each scan that
    /// stops early.
    func remainder(after scanned: LargeValues) -> LargeValues {
        var rest = LargeValues(countMax: countMax)
        let found = scanned.all.map(\.source)
        let reached = scanned.last ?? scanned.first
        for var value in all.sorted(by: { $0.source < $1.source }) {
            guard case .pages = value.source else {
                if !found.contains(value.source) { rest.keep(value) }
                continue
            }
            if let reached {
                if value.source < reached.source { continue }
                if value.source == reached.source { value.bytes -= reached.bytes }
            }
            if value.bytes > 0 { rest.addPages(value) }
        }
        return rest
    }

    private mutating func addPages(_ pages: LargeValue) {
        func isContinued(_ value: LargeValue?) -> Bool {
            value?.source == pages.source && value?.shard == pages.shard
        }
        if isContinued(last) {
            last?.bytes += pages.bytes
        } else if last == nil, isContinued(first) {
            first?.bytes += pages.bytes
        } else if first == nil {
            first = pages
        } else if let ended = exchange(&last, with: pages) {
            keep(ended)
        }
    }

    private mutating func keep(_ value: LargeValue) {
        guard value.bytes >= threshold else { return }
        complete.append(value)
        guard complete.count >= 2 * countMax else { return }
        complete.sort(by: LargeValue.precedes)
        complete.removeLast(complete.count - countMax)
        threshold = complete[countMax - 1].bytes + 1
    }
}
