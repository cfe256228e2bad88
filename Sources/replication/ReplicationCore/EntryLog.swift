import KVBase

/// The part of a group's log that a replica holds in memory: contiguous entries above a compaction point.
///
/// Invariants: the first entry has index `compacted.index + 1`, indexes rise by one, terms never fall, `payloadBytes`
/// is the sum of all payload lengths.
@usableFromInline struct EntryLog: Sendable {
    /// The position before the first entry held. Its payload is gone, but its term is still known.
    private(set) var compacted: LogPosition
    private(set) var payloadBytes = 0
    private var entries: [LogEntry] = []

    init(compacted: LogPosition) { self.compacted = compacted }

    var lastIndex: LogIndex { compacted.index.advanced(by: entries.count) }
    @usableFromInline var last: LogPosition {
        guard let entry = entries.last else { return compacted }
        return LogPosition(index: entry.index, term: entry.term)
    }

    /// Returns the term of an entry; nil if it does not exist yet, or lies below the compaction
    /// point.
    func term(at index: LogIndex) -> Term? {
        if index == compacted.index { return compacted.term }
        guard index > compacted.index, index <= lastIndex else { return nil }
        return entries[offset(of: index)].term
    }

    /// The entry at `index`, which must be above `compacted.index` and at most `lastIndex`.
    subscript(index: LogIndex) -> LogEntry { entries[offset(of: index)] }

    /// Returns the entries from `first` on that fit both bounds, but at least one if any exists. Precondition: `first >
    /// compacted.index`.
    func slice(from first: LogIndex, countMax: Int = .max, bytesMax: Int = .max) -> [LogEntry] {
        guard first <= lastIndex else { return [] }
        let start = offset(of: first)
        var end = start
        var bytes = 0
        while end < entries.count, end - start < countMax {
            bytes += entries[end].payload.count
            if bytes > bytesMax, end > start { break }
            end += 1
        }
        return Array(entries[start..<end])
    }

    /// Returns the entries `first...last`, which must be in memory.
    func slice(from first: LogIndex, through last: LogIndex) -> ArraySlice<LogEntry> {
        entries[offset(of: first)...offset(of: last)]
    }

    /// Returns the total payload size, in bytes, of the entries `first...last`, which must be in memory.
    func payloadBytes(from first: LogIndex, through last: LogIndex) -> Int {
        slice(from: first, through: last).reduce(0) { $0 + $1.payload.count }
    }

    /// Appends an entry, whose index must be `lastIndex + 1`.
    mutating func append(_ entry: LogEntry) {
        precondition(entry.index == lastIndex.next())
        payloadBytes += entry.payload.count
        entries.append(entry)
    }

    /// Removes `first` and everything above. Precondition: `first > compacted.index`.
    mutating func truncate(from first: LogIndex) {
        precondition(first > compacted.index)
        while let entry = entries.last, entry.index >= first {
            payloadBytes -= entry.payload.count
            entries.removeLast()
        }
    }

    /// Moves the compaction point up to `index`. Precondition: `index <= lastIndex`.
    mutating func compact(through index: LogIndex) {
        guard index > compacted.index else { return }
        precondition(index <= lastIndex)
        let drop = offset(of: index) + 1
        for entry in entries[..<drop] { payloadBytes -= entry.payload.count }
        compacted = LogPosition(index: index, term: entries[drop - 1].term)
        entries.removeFirst(drop)
    }

    /// Empties the log, which then starts after `position`.
    mutating func reset(to position: LogPosition) {
        compacted = position
        entries.removeAll()
        payloadBytes = 0
    }

    /// Returns the position of the last entry at or below `limit` whose term is at most `term`, or the compaction point
    /// if there is no such entry in memory.
    func lastPosition(atMost limit: LogIndex, term: Term) -> LogPosition {
        var index = min(limit, lastIndex)
        while index > compacted.index {
            let entry = entries[offset(of: index)]
            if entry.term <= term { return LogPosition(index: index, term: entry.term) }
            index = index.previous()
        }
        return compacted
    }

    private func offset(of index: LogIndex) -> Int {
        Int(index.rawValue - compacted.index.rawValue) - 1
    }
}

extension LogIndex {
    func advanced(by count: Int) -> LogIndex { LogIndex(rawValue + UInt64(count)) }
}

extension LogPosition {
    /// Whether a log ending here is at least as complete as one ending at `other` (Ongaro 2014,
    /// section 3.6.1).
    func isUpToDate(with other: LogPosition) -> Bool {
        term != other.term ? term > other.term : index >= other.index
    }
}
