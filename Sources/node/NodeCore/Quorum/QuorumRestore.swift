import KVBase
import QuorumCore

/// Sends the records of a restored quorum shard to its owners, one page at a time. Owners may be replaced meanwhile, so
/// a page is done when enough of the old and of the new owners have stored it in one epoch. The table is hidden and has
/// no deletes, so pages may be repeated. Each carries `progress`, from which another sender resumes.
public struct QuorumRestore: Sendable {
    private struct Page {
        var entries: [RecordPage.Entry]
        var next: Bytes?
        var epoch = Epoch.none
        var stored: [ReplicaID] = []
        var sendAgainAt = Instant.origin
    }

    /// The time between two requests to an owner that has not stored the page.
    public static let patience = Nanoseconds.seconds(1)

    /// The key below which all records are stored on enough owners, or nil once the restore is complete.
    public private(set) var cursor: Bytes?
    private var page: Page?
    /// The number of records that are stored.
    public private(set) var records: UInt64 = 0
    public private(set) var bytes: UInt64 = 0

    public init(of range: KeyRange) { cursor = range.start }

    /// The progress that is sent with a page; nil when the restore is complete.
    public var progress: QuorumRestoreProgress? {
        cursor.map { QuorumRestoreProgress(cursor: $0, records: records, bytes: bytes) }
    }

    /// Continues from the progress of an earlier sender, if that is ahead of `cursor`.
    public mutating func resume(after progress: QuorumRestoreProgress) {
        guard let cursor, compareBytes(cursor, progress.cursor) < 0 else { return }
        (self.cursor, page) = (progress.cursor, nil)
        (records, bytes) = (progress.records, progress.bytes)
    }

    /// The key from which to read the next page; nil while a page is being sent, and at the end.
    public var wanted: Bytes? { page == nil ? cursor : nil }

    /// Supplies the next page, which has all records from `start` up to `next`, or to the end if that is nil.
    public mutating func read(_ entries: [RecordPage.Entry], from start: Bytes, to next: Bytes?) {
        guard wanted == start else { return }
        if entries.isEmpty { cursor = next } else { page = Page(entries: entries, next: next) }
    }

    /// Returns the current page's records and the owners that lack them, or nil if nothing is due to be sent now.
    public mutating func due(
        in placement: QuorumPlacement, now: Instant
    ) -> (entries: [RecordPage.Entry], owners: [ReplicaID])? {
        guard var page else { return nil }
        if page.epoch != placement.epoch {
            page = Page(entries: page.entries, next: page.next, epoch: placement.epoch)
        }
        guard now >= page.sendAgainAt else { return nil }
        page.sendAgainAt = now + Self.patience
        self.page = page
        return (page.entries, lacking(in: placement))
    }

    /// Returns the owners that have not stored the current page.
    public func lacking(in placement: QuorumPlacement) -> [ReplicaID] {
        guard let page else { return [] }
        return placement.owners.filter { !page.stored.contains($0) }
    }

    /// Records that `replica` has stored the page that begins at `start`.
    public mutating func stored(from start: Bytes, by replica: ReplicaID, in epoch: Epoch) {
        if cursor == start, page?.epoch == epoch { page?.stored.append(replica) }
    }

    /// Moves the cursor past the current page once a write quorum has stored it, every read quorum includes a copy, and
    /// no owner in `awaited` lacks it. Anti-entropy brings the page to the remaining owners.
    public mutating func advance(
        in placement: QuorumPlacement, _ policy: QuorumPolicy, awaited: [ReplicaID]
    ) {
        guard let page, page.epoch == placement.epoch,
            !lacking(in: placement).contains(where: awaited.contains)
        else { return }
        for set in placement.sets {
            let policy = policy.among(set.count)
            let needed = max(policy.writes, policy.copies - policy.reads + 1)
            guard set.count(where: page.stored.contains) >= needed else { return }
        }
        records += UInt64(page.entries.count)
        bytes += UInt64(page.entries.reduce(0) { $0 + $1.byteCount })
        (cursor, self.page) = (page.next, nil)
    }
}

extension RecordPage.Entry {
    /// The bytes of its key and its values.
    public var byteCount: Int { record.values.reduce(key.count) { $0 + $1.bytes.count } }
}
