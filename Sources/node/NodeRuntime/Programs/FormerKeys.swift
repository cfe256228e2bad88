import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import ValueCore

/// A key with the version of its record, by which the copies in two groups are compared.
struct KeyVersion: Sendable {
    let key: Bytes
    let sequencer: Sequencer
    /// The key as a listing shows it; nil for a record that listings skip: a tombstone or a page of a collection.
    let entry: KeyPage.Entry?
    /// The table whose name this key reserves; nil for an ordinary key.
    let claimant: TableID?

    init(_ key: Bytes, _ record: StoredRecord) {
        self.key = key
        sequencer = record.sequencer
        entry =
            record.isUnlisted
            ? nil
            : KeyPage.Entry(key: key, kind: record.value.kind, deadline: record.value.deadline)
        claimant = record.isUnlisted ? nil : try? record.value.table()
    }
}

/// The key ranges that have been fetched from a moving shard's former owner, with their keys but not their values. The
/// former owner's copy no longer changes, so they stay valid for the whole import.
struct FormerKeys: Sendable {
    /// A range, and all keys that the former owner has in it.
    struct Span: Sendable {
        fileprivate(set) var range: KeyRange
        fileprivate(set) var versions: [KeyVersion]
        /// The total size of the records that were fetched for this range, in bytes.
        fileprivate(set) var fetchedBytes: Int
    }

    /// The memory that a key takes besides its bytes.
    private static let overheadBytes = 128

    /// The spans in key order. They do not overlap.
    private var spans: [Span] = []
    private(set) var byteCount = 0

    func span(containing key: Bytes) -> Span? {
        let index = firstIndex(after: key) - 1
        return index >= 0 && spans[index].range.contains(key) ? spans[index] : nil
    }

    /// Returns the first part of `range` whose keys have not been fetched, or nil if there is none. `precedingBytes` is
    /// the fetched size of the span that ends where the gap starts, or 0 if no span ends there.
    func firstGap(in range: KeyRange) -> (range: KeyRange, precedingBytes: Int)? {
        var (gap, precedingBytes) = (range, 0)
        while let span = span(containing: gap.start) {
            guard let end = span.range.end else { return nil }
            gap.start = end
        }
        let next = firstIndex(after: gap.start)
        if next > 0, spans[next - 1].range.end == gap.start {
            precedingBytes = spans[next - 1].fetchedBytes
        }
        if next < spans.count {
            gap = gap.intersection(KeyRange(start: [], end: spans[next].range.start))
        }
        return gap.isEmpty ? nil : (gap, precedingBytes)
    }

    /// Stores the keys of `records`, which are all the former owner's records in `range`. The range must not overlap
    /// one that is already stored. Returns the records' size in bytes.
    @discardableResult
    mutating func insert(_ records: [ShardRecords.Record], of range: KeyRange) -> Int {
        let versions = records.map { record in
            record.withStored { KeyVersion(record.routedKey, $0) }
        }
        let fetchedBytes = records.reduce(0) { $0 + $1.routedKey.count + $1.body.count }
        byteCount += versions.reduce(range.start.count + Self.overheadBytes) {
            $0 + $1.key.count + Self.overheadBytes
        }
        let next = firstIndex(after: range.start)
        if next > 0, spans[next - 1].range.end == range.start {
            spans[next - 1].range.end = range.end
            spans[next - 1].versions += versions
            spans[next - 1].fetchedBytes += fetchedBytes
        } else {
            spans.insert(
                Span(range: range, versions: versions, fetchedBytes: fetchedBytes), at: next)
        }
        return fetchedBytes
    }

    /// The index of the first span that starts after `key`.
    private func firstIndex(after key: Bytes) -> Int {
        spans.elements(in: KeyRange(start: key + [0], end: nil), by: \.range.start).startIndex
    }
}
