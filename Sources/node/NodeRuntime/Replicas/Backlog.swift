// What is committed and not applied yet.

import KVBase
import NodeCore
import ReplicationCore

struct Backlog {
    /// What the log held when the replica was opened, where that is more than fits in a turn.
    private enum Replay { case toCome, underWay, done }

    private(set) var entries: [LogEntry] = []
    /// The bytes of their payloads.
    private(set) var byteCount = 0
    /// The bytes of the payloads of all entries before them.
    private(set) var appliedBytes = 0
    /// When the first and the last of `entries` came.
    private(set) var firstCame = Instant.origin
    private(set) var lastCame = Instant.origin
    /// The rest waits for another turn.
    private(set) var isPostponed = false
    private var replay = Replay.toCome
    /// The last entry whose keys the engine was told.
    var readAheadThrough = LogIndex(0)
    /// For the first of `entries`.
    var fetched: FetchedRecords?

    /// There is something to apply in this turn.
    var isDue: Bool { !entries.isEmpty && !isPostponed }

    mutating func append(_ committed: [LogEntry], at now: Instant) {
        lastCame = now
        if entries.isEmpty { firstCame = now }
        entries.append(contentsOf: committed)
        byteCount += Self.byteCount(of: committed[...])
    }

    mutating func didApply(_ count: Int) {
        let bytes = Self.byteCount(of: entries[..<count])
        fetched = nil
        byteCount -= bytes
        appliedBytes += bytes
        if count == entries.count {
            entries.removeAll(keepingCapacity: true)
        } else {
            entries.removeFirst(count)
        }
    }

    /// A snapshot has everything up to `index`.
    mutating func skip(through index: LogIndex) { didApply(entries.count { $0.index <= index }) }

    mutating func removeAll() { (entries, byteCount, fetched) = ([], 0, nil) }

    private static func byteCount(of entries: ArraySlice<LogEntry>) -> Int {
        entries.reduce(0) { $0 + $1.payload.count }
    }

    // MARK: Turns

    /// By then the engine has read ahead for others.
    mutating func postpone() { (isPostponed, readAheadThrough) = (true, LogIndex(0)) }

    /// As much is applied as one turn may take.
    mutating func endTurn() {
        postpone()
        if replay == .toCome { replay = .underWay }
    }

    mutating func resume() { isPostponed = false }

    /// True once: when all is applied that a start had to replay.
    mutating func endReplay() -> Bool {
        guard entries.isEmpty, replay == .underWay else { return false }
        replay = .done
        return true
    }
}
