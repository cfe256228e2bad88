import KVBase

/// One file of compacted log entries that are kept for lagging members. All its entries have the term of `last`.
public struct SpillSegment: Hashable, Sendable {
    /// The index and term of the entry just before the file's first entry.
    public var previous: LogPosition
    public var last: LogPosition
    /// Approximate size of the file.
    public var byteCount: Int

    public init(previous: LogPosition, last: LogPosition, byteCount: Int) {
        self.previous = previous
        self.last = last
        self.byteCount = byteCount
    }
}

/// A request to read entries from a spill file, from index `first` on, for one append message to `follower`. It yields
/// at most `countMax` entries and `bytesMax` payload bytes, but always at least one entry.
public struct SpillRead: Hashable, Sendable {
    public var follower: ReplicaID
    public var segment: SpillSegment
    public var first: LogIndex
    public var countMax: Int
    public var bytesMax: Int

    public init(
        follower: ReplicaID, segment: SpillSegment, first: LogIndex, countMax: Int, bytesMax: Int
    ) {
        self.follower = follower
        self.segment = segment
        self.first = first
        self.countMax = countMax
        self.bytesMax = bytesMax
    }
}

/// An operation on spill files. The runtime runs them in order, so a read may follow a write that
/// has not finished.
public enum SpillTask: Sendable {
    /// Writes entries to a new file for `segment`, or appends them to the file of `extending` and
    /// renames it.
    case write([LogEntry], segment: SpillSegment, extending: SpillSegment?)
    case read(SpillRead)
    case remove(SpillSegment)
}

public enum SpillEvent: Sendable {
    /// The files found at startup, in any order. Precondition: nothing has been spilled since.
    case recovered([SpillSegment])
    /// Sets the limit on the total size of the replica's spill files. Until it gets a limit, a replica neither spills
    /// nor sends `Message.retain`.
    case limit(bytes: Int)
    /// The result of a read; no entries if it should be retried.
    case read(SpillRead, [LogEntry])
    /// A write or a read failed.
    case failed
}

/// An in-memory index of the spill files, which hold committed entries for members that lack them. The segments are
/// contiguous, and the last one ends at a position that the log in memory still has.
struct SpilledLog: Sendable {
    private static let entryOverhead = 8

    private var segments: [SpillSegment] = []
    /// Whether entries may be appended to the last file. They may not if an earlier process wrote
    /// it, since it may end in a torn write.
    private var canExtendLast = false
    private(set) var byteCount = 0

    /// The files hold the entries above `base`, through `end`. Both are nil without files.
    var base: LogIndex? { segments.first?.previous.index }
    var end: LogIndex? { segments.last?.last.index }

    /// Returns the index up to which a follower must have the log so that it can be sent the rest,
    /// from files and from `log`.
    func start(with log: EntryLog) -> LogIndex {
        min(base ?? log.compacted.index, log.compacted.index)
    }

    func segment(holding index: LogIndex) -> SpillSegment? {
        guard let first = segments.first, index > first.previous.index else { return nil }
        return segments.first { $0.last.index >= index }
    }

    func term(at index: LogIndex) -> Term? {
        if let start = segments.first?.previous, start.index == index { return start.term }
        return segment(holding: index)?.last.term
    }

    /// Returns the last position in the spill files that is at or below `limit` and whose term is at most `term`; nil
    /// if there is none.
    func lastPosition(atMost limit: LogIndex, term: Term) -> LogPosition? {
        if let found = segments.last(where: { $0.previous.index < limit && $0.last.term <= term }) {
            return LogPosition(index: min(limit, found.last.index), term: found.last.term)
        }
        guard let start = segments.first?.previous, start.index <= limit, start.term <= term
        else { return nil }
        return start
    }

    /// Adopts the files that lead up to `log` without a gap, and removes the others.
    mutating func recover(_ found: [SpillSegment], log: EntryLog, into tasks: inout [SpillTask]) {
        precondition(segments.isEmpty)
        for segment in found.sorted(by: { $0.last.index > $1.last.index }) {
            let joins =
                segments.last.map { $0.previous == segment.last }
                ?? (log.term(at: segment.last.index) == segment.last.term)
            if joins {
                segments.append(segment)
                byteCount += segment.byteCount
            } else {
                tasks.append(.remove(segment))
            }
        }
        segments.reverse()
    }

    /// Adds entries, evicting the oldest segments to stay within `bytesMax`. Adds none if they alone exceed it.
    /// Precondition: `previous` is the end of the last segment, if there is one.
    mutating func append(
        _ entries: ArraySlice<LogEntry>, after previous: LogPosition, bytesMax: Int,
        segmentBytes: Int, into tasks: inout [SpillTask]
    ) {
        let incoming = entries.reduce(0) { $0 + $1.payload.count + Self.entryOverhead }
        shrink(to: bytesMax - incoming, into: &tasks)
        guard incoming <= bytesMax else { return }
        byteCount += incoming
        var rest = entries
        var previous = previous
        while let term = rest.first?.term {
            var extended: SpillSegment?
            if canExtendLast, let last = segments.last, last.last.term == term,
                last.byteCount < segmentBytes
            {
                extended = segments.removeLast()
            }
            var segment = extended ?? SpillSegment(previous: previous, last: previous, byteCount: 0)
            var added: [LogEntry] = []
            while let entry = rest.first, entry.term == term, segment.byteCount < segmentBytes {
                added.append(rest.removeFirst())
                segment.last = LogPosition(index: entry.index, term: term)
                segment.byteCount += entry.payload.count + Self.entryOverhead
            }
            tasks.append(.write(added, segment: segment, extending: extended))
            segments.append(segment)
            canExtendLast = true
            previous = segment.last
        }
    }

    mutating func remove(through index: LogIndex, into tasks: inout [SpillTask]) {
        removeOldest(into: &tasks) { segment, _ in segment.last.index <= index }
    }

    mutating func shrink(to bytesMax: Int, into tasks: inout [SpillTask]) {
        removeOldest(into: &tasks) { _, total in total > bytesMax }
    }

    mutating func removeAll(into tasks: inout [SpillTask]) {
        removeOldest(into: &tasks) { _, _ in true }
    }

    /// Removes all files if they no longer connect to `log`, after it was compacted or replaced.
    mutating func removeIfDetached(from log: EntryLog, into tasks: inout [SpillTask]) {
        guard let last = segments.last?.last, log.term(at: last.index) != last.term else { return }
        removeAll(into: &tasks)
    }

    private mutating func removeOldest(
        into tasks: inout [SpillTask], while isDue: (SpillSegment, _ total: Int) -> Bool
    ) {
        var count = 0
        while count < segments.count, isDue(segments[count], byteCount) {
            byteCount -= segments[count].byteCount
            tasks.append(.remove(segments[count]))
            count += 1
        }
        if count > 0 { segments.removeFirst(count) }
    }
}
