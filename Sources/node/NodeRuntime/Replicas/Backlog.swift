// The log entries of a replica that are committed but not applied yet.

import KVBase
import NodeCore
import ReplicationCore

struct Backlog {
    /// The progress of replaying the log after a start, if that takes more than one turn.
    private enum Replay { case toCome, underWay, done }

    private(set) var entries: [LogEntry] = []
    /// The total size of the payloads of `entries`.
    private(set) var byteCount = 0
    /// Whether the replica accepts no more entries, as of `RaftDriver.claimBacklog`.
    var isFull = false
    /// When the backlog last became non-empty. `lastArrival` is when entries were last added.
    private(set) var firstArrival = Instant.origin
    private(set) var lastArrival = Instant.origin
    /// Whether the remaining entries wait for another turn.
    private(set) var isPostponed = false
    private var replay = Replay.toCome
    /// The last entry that the log held at the start. Later entries are no part of the replay.
    private let recoveredThrough: LogIndex
    /// The last entry whose keys were passed to the engine's read-ahead.
    var readAheadThrough = LogIndex(0)
    /// The records that were looked up in advance for the first of `entries`.
    var fetched: FetchedRecords?

    init(recoveredThrough: LogIndex = LogIndex(0)) { self.recoveredThrough = recoveredThrough }

    /// Whether there are entries to apply in this turn.
    var isDue: Bool { !entries.isEmpty && !isPostponed }

    mutating func append(_ committed: [LogEntry], at now: Instant) {
        lastArrival = now
        if entries.isEmpty { firstArrival = now }
        entries.append(contentsOf: committed)
        byteCount += Self.byteCount(of: committed[...])
    }

    mutating func didApply(_ count: Int) {
        fetched = nil
        byteCount -= Self.byteCount(of: entries[..<count])
        if count == entries.count {
            entries.removeAll(keepingCapacity: true)
        } else {
            entries.removeFirst(count)
        }
    }

    /// Drops the entries up to `index`, because an installed snapshot includes them.
    mutating func skip(through index: LogIndex) { didApply(entries.count { $0.index <= index }) }

    mutating func removeAll() { (entries, byteCount, fetched) = ([], 0, nil) }

    private static func byteCount(of entries: ArraySlice<LogEntry>) -> Int {
        entries.reduce(0) { $0 + $1.payload.count }
    }

    // MARK: Turns

    /// Defers applying the entries until `resume`. Read-ahead starts over, since the engine will have read for other
    /// replicas by then.
    mutating func postpone() { (isPostponed, readAheadThrough) = (true, LogIndex(0)) }

    /// Defers the entries, because as much was applied as one turn allows.
    mutating func endTurn() {
        postpone()
        guard replay == .toCome, let next = entries.first else { return }
        if next.index <= recoveredThrough { replay = .underWay }
    }

    mutating func resume() { isPostponed = false }

    /// Returns true if a replay of the log that took several turns has just emptied the backlog. It does so at most
    /// once; otherwise it returns false.
    mutating func endReplay() -> Bool {
        guard entries.isEmpty, replay == .underWay else { return false }
        replay = .done
        return true
    }
}
