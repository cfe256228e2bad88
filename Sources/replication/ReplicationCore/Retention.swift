// Decides which committed entries outlive a checkpoint because a member lacks them, and where they are kept.
// See docs/internals/catch-up.md.

import KVBase

public struct Retention: Sendable {
    /// The limit on spilled bytes, or nil if spilling is not in use.
    public private(set) var bytesMax: Int?
    /// The position above which entries must stay in the write-ahead log, because a member may need them and the last
    /// `Event.compact` did not spill them to files; nil if there is no such need.
    public private(set) var logHold: LogPosition?
    /// The index up to which no member needs entries, except those that need a snapshot anyway. It
    /// is `.none` until a leader announces it.
    private(set) var floor = LogIndex.none
    private(set) var spilled = SpilledLog()
    private var lastCheckpoint = LogIndex.none

    public var spilledBytes: Int { spilled.byteCount }
    var isEnabled: Bool { bytesMax != nil }

    /// Returns the index above which entries are kept for lagging members. It is at least 1, so that an empty replica
    /// gets a snapshot instead of the group's whole history.
    func start(with log: EntryLog) -> LogIndex {
        max(floor, spilled.base ?? log.compacted.index, LogIndex(1))
    }

    mutating func setFloor(_ index: LogIndex, into effects: inout Effects) {
        floor = index
        spilled.remove(through: index, into: &effects.spills)
    }

    mutating func recover(_ segments: [SpillSegment], log: EntryLog, into effects: inout Effects) {
        spilled.recover(segments, log: log, into: &effects.spills)
    }

    mutating func limit(to bytes: Int, into effects: inout Effects) {
        bytesMax = bytes
        spilled.shrink(to: bytes, into: &effects.spills)
    }

    mutating func discardFiles(into effects: inout Effects) {
        spilled.removeAll(into: &effects.spills)
    }

    /// Spills to files the entries up to `checkpoint` that members still need. If those are few and recent, it sets
    /// `logHold` instead. Call it before `log` is compacted, when the engine is durable up to `checkpoint`.
    mutating func willCompact(
        _ log: EntryLog, upTo checkpoint: LogIndex, tuning: Tuning, into effects: inout Effects
    ) {
        defer { lastCheckpoint = checkpoint }
        logHold = nil
        let start = spilled.end ?? self.start(with: log)
        guard let bytesMax, bytesMax > 0, start < checkpoint, let term = log.term(at: start)
        else { return }
        let previous = LogPosition(index: start, term: term)
        // Under load some member is always slightly behind. Memory and the durable log cover that until the next
        // checkpoint, so a healthy group writes nothing twice.
        if spilled.end == nil, start >= lastCheckpoint,
            log.payloadBytes(from: start.next(), through: checkpoint) <= tuning.retainedBytesMax
        {
            logHold = previous
            return
        }
        spilled.append(
            log.slice(from: start.next(), through: checkpoint), after: previous, bytesMax: bytesMax,
            segmentBytes: tuning.spillSegmentBytes, into: &effects.spills)
    }

    /// Removes spill files that no longer connect to `log`, after it was compacted or replaced.
    mutating func didShorten(_ log: EntryLog, into effects: inout Effects) {
        spilled.removeIfDetached(from: log, into: &effects.spills)
    }
}
