import KVBase
import ReplicationCore

/// Holds back the Raft appends that a follower receives during a shard import, until it has ingested the slices
/// (bulk-copied records) that their entries refer to. It only splits, delays and drops appends, which the replication
/// protocol tolerates.
public struct AppendGate: Sendable {
    private static let bytesMax = 16 << 20
    /// The minimum time between the empty appends (probes) that are let through while appends are held back. Each probe
    /// makes the leader resend all entries.
    private static let probeInterval = Nanoseconds.seconds(2)

    public struct Blocked: Sendable {
        public let range: IngestedRange
        public let term: Term
        public let leader: ReplicaID
        /// The held-back appends, in log order. The first begins with the entry that has the `range` command.
        public fileprivate(set) var messages: [Message]
        fileprivate let previous: LogIndex
        fileprivate var last: LogIndex
        fileprivate var bytes = 0
        fileprivate var probedAt: Instant
    }

    public private(set) var blocked: Blocked?

    public init() {}

    /// Returns the part of `message` that Raft may process now, or nil if it is all held back or dropped. An append is
    /// cut before the first new entry whose `IngestedRange` fails `isIngested`, and the rest is kept in `blocked`.
    /// `ownTerm` and `last` are the follower's term and last log position.
    public mutating func admit(
        _ message: Message, from leader: ReplicaID, term ownTerm: Term, last: LogPosition,
        now: @autoclosure () -> Instant, isIngested: (IngestedRange) -> Bool
    ) -> Message? {
        guard case .append(let term, let previous, let entries, let commit) = message,
            term >= ownTerm
        else { return message }
        if var held = blocked.take(), held.term == term {
            defer { blocked = held }
            if previous.index >= held.previous {
                if let end = entries.last {
                    guard previous.index == held.last, held.bytes < Self.bytesMax else {
                        return nil
                    }
                    held.messages.append(message)
                    held.last = end.index
                    held.bytes += entries.reduce(0) { $0 + $1.payload.count }
                    return nil
                }
                guard now() - held.probedAt >= Self.probeInterval else { return nil }
                held.probedAt = now()
                return message
            }
        }
        // The core refuses an append that leaves a gap.
        guard previous.index <= last.index else { return message }
        for index in entries.indices where entries[index].kind == .command {
            guard let range = IngestedRange(entry: entries[index].payload) else { continue }
            let isInLog = entries[index].index <= last.index && entries[index].term == last.term
            if isInLog || isIngested(range) { continue }
            let head = Array(entries[..<index])
            let cut = head.last.map { LogPosition(index: $0.index, term: $0.term) } ?? previous
            let rest = Message.append(
                term: term, previous: cut, entries: Array(entries[index...]), commit: commit)
            blocked = Blocked(
                range: range, term: term, leader: leader, messages: [rest], previous: cut.index,
                last: entries[entries.count - 1].index, probedAt: now())
            return .append(term: term, previous: previous, entries: head, commit: commit)
        }
        return message
    }

    /// Stops blocking, and discards the held-back appends. To deliver them, first read them from `blocked`, and
    /// afterwards pass them through `admit` again.
    public mutating func open() { blocked = nil }
}
