// Which snapshot transfers need a replica's change journal, and from where.

import KVBase
import ReplicationCore

public struct JournalReaders: Sendable {
    /// How long the journal is kept for a silent target that has stored no progress, or is not a member.
    private static let briefPatience = Nanoseconds.seconds(30)
    /// The least time for which the journal is kept for a silent member that has stored progress, long enough for a
    /// reboot. It is kept for as long as the transfer has taken if that is longer.
    private static let patienceMin = Nanoseconds.seconds(15 * 60)

    private struct Reader {
        var target: ReplicaID
        var position: LogIndex
        var since: Instant
        var heard: Instant
    }

    private var readers: [Reader] = []
    /// The time until which a journal recovered at startup is kept for transfers that are not known yet. It is nil once
    /// a transfer has announced its position or released the journal.
    private var unknownUntil: Instant?

    public init() {}

    public var isEmpty: Bool { readers.isEmpty && unknownUntil == nil }

    /// The lowest log index from which any transfer still needs the journal, or `.none` if it is not known.
    public var oldestPosition: LogIndex { readers.map(\.position).min() ?? .none }

    public mutating func didRecoverJournal(now: Instant) { unknownUntil = now + Self.patienceMin }

    public mutating func retain(after position: LogIndex, for target: ReplicaID, now: Instant) {
        if position != .none { unknownUntil = nil }
        guard let index = readers.firstIndex(where: { $0.target == target }) else {
            return readers.append(
                Reader(target: target, position: position, since: now, heard: now))
        }
        if position != .none { readers[index].position = position }
        readers[index].heard = now
    }

    public mutating func release(_ target: ReplicaID) {
        unknownUntil = nil
        readers.removeAll { $0.target == target }
    }

    public mutating func expire(_ membership: Membership, now: Instant) {
        if let until = unknownUntil, until <= now { unknownUntil = nil }
        readers.removeAll { reader in
            let mayResume = reader.position != .none && membership.contains(reader.target)
            let patience = max(Self.patienceMin, reader.heard - reader.since)
            return now - reader.heard > (mayResume ? patience : Self.briefPatience)
        }
    }
}
