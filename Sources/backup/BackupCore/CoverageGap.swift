import KVBase
import ShardCore

/// A key range that cannot be fully restored to some time. It is found before anything is written.
public struct CoverageGap: Error, Hashable, Sendable {
    public enum Reason: Hashable, Sendable {
        /// The backup has no page (full copy of the keys) from that time or before, and no record
        /// of the table's creation.
        case noPage
        /// The table was dropped at this sequencer.
        case dropped(Sequencer)
        /// The group's stored log ends at this entry, at least so far.
        case ends(GroupID, LogIndex)
        /// The keys moved to this group, and its activation of them is not in the backup yet.
        case handover(GroupID)
        /// The backup lacks the group's changes between these indexes: they were never stored, their object was
        /// deleted, or the stored log is inconsistent.
        case hole(GroupID, LogIndex, LogIndex)
        /// The group went through an unsafe quorum recovery, so replaying its backed-up log no longer yields its
        /// records.
        case revived(GroupID)
        /// The group's replicas were all down around the requested time, and the backup has no states of that period.
        /// The next state that it has is at `until`.
        case span(GroupID, until: Sequencer)
        /// Retention has deleted the changes that lead to the requested time.
        case expired
        /// These objects are missing or damaged.
        case unusable([String])
        /// The group's stored log stops, although other objects show that it went on.
        case stopsEarly(GroupID)
        /// Too few replicas of a quorum table are in the backup.
        case tooFewReplicas
        /// A restore or restore drill was still filling the table when it was backed up, so it may lack records.
        case unfinished

        var mayClose: Bool {
            switch self {
            case .ends, .handover: true
            default: false
            }
        }
    }

    public var table: TableID
    /// The affected range of routed keys.
    public var range: KeyRange
    public var reason: Reason
    /// The last restorable time before the requested one, or nil if there is none.
    public var known: Sequencer?
    /// The first time after the requested one at which the backup has data again.
    public var next: Sequencer?

    public init(
        table: TableID, range: KeyRange, reason: Reason, known: Sequencer?, next: Sequencer?
    ) {
        self.table = table
        self.range = range
        self.reason = reason
        self.known = known
        self.next = next
    }

    var isEnd: Bool { if case .ends = reason { true } else { false } }
    /// Whether later uploads may close the gap, because it is only the current end of the backed-up
    /// log.
    public var mayClose: Bool { reason.mayClose }
    var isDrop: Bool { if case .dropped = reason { true } else { false } }
    var objects: [String] { if case .unusable(let names) = reason { names } else { [] } }

    private static func name(of group: GroupID) -> String {
        group.isStream ? "replica \(ReplicaID(stream: TableID(stream: group)))" : "group \(group)"
    }

    /// A message for the operator that says what the backup lacks. It names no keys, because formatting them requires
    /// the table.
    public var message: String {
        switch reason {
        case .noPage: "the backup does not go back that far"
        case .dropped(let recoveryPoint): "the table was dropped at \(recoveryPoint.utc)"
        case .ends(let group, let index):
            "changes of \(Self.name(of: group)) after log entry \(index) are not backed up yet"
        case .handover(let group):
            "part of the table moved to group \(group), whose changes since then are not backed up yet"
        case .hole(let group, let from, let to):
            "changes of \(Self.name(of: group)) between log entries \(from) and \(to) were never backed up, or their object was deleted"
        case .stopsEarly(let group):
            "changes of \(Self.name(of: group)) stop before the rest of the backup does"
        case .tooFewReplicas: "for some keys the backup has fewer replicas than the read quorum"
        case .unfinished: "it comes from an unfinished restore or drill, and may lack records"
        case .revived(let group):
            "group \(group) diverged after an unsafe quorum recovery, and had not been backed"
                + " up again by that time"
        case .span(let group, let recoveryPoint):
            "all replicas of group \(group) were down at that time; its next recovery point is"
                + " \(recoveryPoint.utc)"
        case .expired:
            "changes from that time were deleted: they are past the backup's retention period"
        case .unusable(let names):
            "backup objects are missing or damaged: \(names.prefix(8).joined(separator: ", "))"
                + (names.count > 8 ? " and \(names.count - 8) more" : "")
        }
    }
}

extension Sequencer {
    /// Higher than every issued sequencer.
    public static let highest = Sequencer(time: .max, counter: .max, node: NodeID(UInt32.max))

    /// The recovery point that includes everything up to `time`, in nanoseconds since 1970.
    public init(endOf time: UInt64) {
        self.init(time: time, counter: .max, node: NodeID(UInt32.max))
    }

    /// The sequencer's time in UTC, to the millisecond: `2026-03-01T12:00:00.250Z`.
    public var utc: String { Timestamp(self).utc }

    /// The end of the last millisecond that is complete at this sequencer. If a backup ends at this sequencer, it is
    /// the latest recovery point that can be requested as a time, since such a time includes its whole millisecond.
    public var lastWholeMillisecond: Sequencer {
        let start = time - time % 1_000_000
        let isEnd = time - start == 999_999 && self == Sequencer(endOf: time)
        return isEnd || start == 0 ? self : Sequencer(endOf: start - 1)
    }

    /// The preceding sequencer. `.zero` has none, and returns itself.
    public var previous: Sequencer {
        if node != .none {
            return Sequencer(time: time, counter: counter, node: NodeID(node.rawValue - 1))
        }
        if counter > 0 {
            return Sequencer(time: time, counter: counter - 1, node: NodeID(UInt32.max))
        }
        return time > 0 ? Sequencer(endOf: time - 1) : .zero
    }
}
