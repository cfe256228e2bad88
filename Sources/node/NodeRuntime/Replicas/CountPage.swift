// One page of an exact count: adds up unchanged segments and reads the others.

import KVBase
import NodeCore
import ShardCore
import StorageAPI

/// Computes one page of an exact record count, for a `ListRequest` with `isRoutedCount`. It adds up the known counts of
/// unchanged key ranges, and scans the others. To be consistent, it must read a view that is taken before the store's
/// next batch.
struct CountPage: Sendable {
    /// The most records that a page adds up from known counts. It leaves room in the 32 bits of `ListPage.count` for
    /// the records that are scanned.
    private static let knownRecordsMax: UInt64 = 1 << 31
    /// A count may read this many bytes on the event loop, which is no more than a scan page does.
    private static let smallBytes = 128 << 10
    private static let smallSteps = 32

    private struct Total: Sendable {
        var records: UInt64 = 0
        var expiring = ExpiringKeys()

        mutating func add(_ records: UInt64, _ expiring: ExpiringKeys) {
            self.records += records
            self.expiring.add(expiring)
        }
    }

    private struct Step: Sendable {
        var owned: OwnedShard
        var scan: SegmentScan
        /// The records in the unchanged segments that precede this scan.
        var knownBefore: Total
    }

    private let time: ReadTime
    private var bytesMax: Int
    private var expected = 0
    private var steps: [Step] = []
    private var known = Total()
    /// The routed key at which the next page begins, or nil if this one reaches the end of the last shard.
    private var end: Bytes?

    /// Returns the shards of `parts` that end above the routed key `from`, in key order: those that the count has still
    /// to visit.
    static func remaining(_ parts: [OwnedShard], from: Bytes) -> [OwnedShard] {
        parts.filter { !KeyRange(start: from, end: $0.shard.range.end).isEmpty }
            .sorted { compareBytes($0.shard.range.start, $1.shard.range.start) < 0 }
    }

    /// Plans a page over `parts`, which come from `remaining`. It ends before the first shard that is importing.
    init(
        _ parts: [OwnedShard], from: Bytes, in store: ReplicaStore, time: ReadTime,
        bytesMax: Int = 16 << 20
    ) {
        self.time = time
        self.bytesMax = bytesMax
        store.sizes.track(store.state, in: store.id)
        for owned in parts where end == nil {
            let shard = owned.shard
            let start = compareBytes(from, shard.range.start) < 0 ? shard.range.start : from
            guard !owned.isImporting else {
                end = start
                break
            }
            let key = StorageLayout.key(store.id, shard.table, start)
            let declined = store.sizes.planCount(from: key, at: time) { step in
                guard expected < bytesMax, known.records < Self.knownRecordsMax else {
                    return false
                }
                switch step {
                case .known(let records, let expiring): known.add(records, expiring)
                case .scan(let scan, let bytes):
                    steps.append(Step(owned: owned, scan: scan, knownBefore: known))
                    expected += bytes
                }
                return true
            }
            end = declined.map(Self.routed)
        }
    }

    var readsRecords: Bool { !steps.isEmpty }

    /// Runs the count and returns the same result as `run`, if it reads few enough bytes for the event loop. Otherwise
    /// returns nil.
    func runIfSmall(_ view: any EngineReader) throws(DatabaseError) -> (
        ListMerge.Outcome, [SegmentScan]
    )? {
        guard expected <= Self.smallBytes, steps.count <= Self.smallSteps else { return nil }
        var bounded = self
        bounded.bytesMax = Self.smallBytes
        let (outcome, scans) = try bounded.run(view)
        // The segments may have grown since they were counted.
        return scans.count == steps.count && scans.last?.stop == nil ? (outcome, scans) : nil
    }

    /// Counts the page's records in `view`. Also returns the segment scans that it made, for `StoreSizes.record`.
    func run(_ view: any EngineReader) throws(DatabaseError) -> (ListMerge.Outcome, [SegmentScan]) {
        var scans: [SegmentScan] = []
        var found = Total()
        func page(adding known: Total, _ next: Bytes?) -> ListMerge.Outcome {
            var total = found
            total.add(known.records, known.expiring)
            return Self.page(total.records, total.expiring, next)
        }
        var room = bytesMax
        for step in steps {
            var scan = step.scan
            guard room > 0 else {
                return (page(adding: step.knownBefore, Self.routed(scan.range.start)), scans)
            }
            var obstacle: ListMerge.Outcome?
            try scan.read(view, bytesMax: room) { key, record in
                guard let record else {
                    obstacle = .damaged
                    return
                }
                switch record.isUnlisted ? .over : time.expiry(of: record.value) {
                case .there:
                    found.records += 1
                    found.expiring.add(record.keyDeadline)
                case .over: break
                case .ending:
                    obstacle = obstacle ?? .ending(step.owned, routedKey: Self.routed(Bytes(key)))
                }
            }
            scans.append(scan)
            room -= scan.bytesRead
            if let obstacle { return (obstacle, scans) }
            if let stop = scan.stop {
                return (page(adding: step.knownBefore, Self.routed(stop)), scans)
            }
        }
        return (page(adding: known, end), scans)
    }

    /// Builds a page with `count` records. `next` is the routed key at which the next page begins, or nil at the end.
    static func page(_ count: UInt64, _ expiring: ExpiringKeys, _ next: Bytes?) -> ListMerge.Outcome
    {
        var page = ListPage(
            count: UInt32(count), hasMore: next != nil, lastKey: next ?? [], records: [])
        page.expiring = expiring
        return .page(page)
    }

    private static func routed(_ key: Bytes) -> Bytes {
        Bytes(key[StorageLayout.keyPrefixByteCount...])
    }
}
