// The active controller's view of the data backup: which node uploads each group, and how far. None
// of it is stored; a new controller learns it from the nodes.

import KVBase
import ShardCore

/// Which node uploads a group's changes to the data backup, and its latest report.
public struct GroupBackup: Sendable {
    /// The ID of the log in the backup. Each replica of a quorum group has its own log, called a *stream*.
    public let group: GroupID
    /// The group whose log is uploaded.
    public let source: GroupID
    /// Whether this is a stream whose replica is not uploading.
    public internal(set) var isAway = false
    /// Whether enough other owners upload to make up for `isAway`.
    public internal(set) var isCoveredByOtherOwners = false
    /// For a stream, its replica's latest report and when that arrived.
    var replica: (commit: LogIndex, isActive: Bool, at: Instant)?
    /// The uploading node, or `.none` if no node can upload at present.
    public internal(set) var node = NodeID.none
    /// The number of the upload assignment, or 0 before the first.
    var number: UInt64 = 0
    /// When the node received the upload assignment.
    var since = Instant.origin
    /// The uploading node's latest report, or nil until it has reported on this assignment.
    public internal(set) var report: UploadReport?
    /// When the report arrived, and since when the lag has been too high, if it is.
    var reportedAt = Instant.origin
    var lateSince: Instant?
    /// The highest log index that any report showed as uploaded.
    public internal(set) var stored = LogIndex.none
    var storedTerm = Term.none
    /// Whether changes were lost before upload, and not all records are known to be copied again. A
    /// newly assigned node is unaware of this and reports nothing to copy, so the backup must then
    /// be checked.
    public internal(set) var hasLostChanges = false
    /// The log index of the last reported gap in the uploaded changes. Its keys may have left the
    /// group, which then has nothing to copy.
    public internal(set) var gap = LogIndex.none
    /// A committed entry that had not been uploaded, and when that was observed.
    var awaited: (entry: Entry, since: Instant)?

    /// A position in the log. The term matters because a quorum recovery reuses uploaded indexes.
    /// It is nil for a stream.
    typealias Entry = (term: Term?, index: LogIndex)

    func hasStored(_ entry: Entry) -> Bool {
        (storedTerm, stored) >= (entry.term ?? storedTerm, entry.index)
    }

    /// Returns how far the backup is behind. Changes younger than this would be lost if all nodes were.
    public func lag(now: Instant) -> Nanoseconds {
        guard !isCoveredByOtherOwners else { return .zero }
        guard let report else { return now - since }
        // The report has aged since, and a silent node may have changes to upload.
        let silence = now - reportedAt
        let reported = report.lag + (silence > DataBackup.silenceMax ? silence : .zero)
        // A node that its group's leader does not reach has nothing to send, and knows of no lag.
        let wait = awaited.map { now - $0.since } ?? .zero
        return wait > DataBackup.waitMax ? max(reported, wait) : reported
    }

    /// Waits for the upload of `committed`, the leader's latest reported commit.
    mutating func expect(_ committed: Entry, now: Instant) {
        if let awaited, !hasStored(awaited.entry) { return }
        awaited = hasStored(committed) ? nil : (entry: committed, since: now)
    }
}

/// A key range that the backup can restore only up to some earlier time.
public struct BackupHole: Sendable {
    public var table: TableID
    /// A range of routed keys, or of a stream's keys.
    public var range: KeyRange
    /// The latest restorable time, or zero if there is none.
    public var known: Sequencer
    /// Whether the missing changes are lost for good. Otherwise they may still arrive.
    public var isCut: Bool

    public init(table: TableID, range: KeyRange, known: Sequencer, isCut: Bool) {
        self.table = table
        self.range = range
        self.known = known
        self.isCut = isCut
    }

    /// The table that the records belong to. For a stream, this is the quorum table.
    public var source: TableID {
        table.isStream ? StreamKey.table(of: range.start) : table
    }
}

public struct DataBackup: RecordOwner, Sendable {
    /// The recovery point objective (RPO) at the shortest upload interval.
    public static let lagMax = Nanoseconds.seconds(2)
    /// The longest time between the upload reports of a healthy node.
    static let silenceMax = Nanoseconds.milliseconds(600)
    /// Normally the controller learns of an entry's upload within this time of its commit.
    static let waitMax = Nanoseconds.seconds(5)
    /// An upload that lags for this long is reassigned to a node that does better.
    static let latePatience = Nanoseconds.seconds(10)
    /// How long missing changes may still arrive, in nanoseconds. After an outage, groups catch up
    /// one by one.
    static let arrivalMax: UInt64 = 600_000_000_000
    /// Copies reach at least this rate under any client load.
    static let copyBytesPerSecondMin: UInt64 = 8 << 20
    /// How long a node keeps an assignment before it passes to the group's current leader.
    static let leaderPatience = Nanoseconds.seconds(5)

    public private(set) var records = SortedRecords<GroupID, GroupBackup>()
    /// When uploads are next assigned.
    var assignAt = Instant.origin
    var uploads = UploadSchedule()
    /// The number of assignments issued since this controller became active.
    private var issued: UInt64 = 0

    /// Returns the next assignment number. It is above those of all earlier controllers, whose terms are lower.
    mutating func takeNumber(in term: Term) -> UInt64 {
        issued += 1
        return term.rawValue << 32 | issued
    }

    /// Starts to track a log, unless it is tracked already. `source` defaults to `group`.
    mutating func add(_ group: GroupID, of source: GroupID? = nil, now: Instant) {
        guard records[group] == nil else { return }
        var backup = GroupBackup(group: group, source: source ?? group)
        backup.since = now
        records.set(backup, for: group)
    }

    mutating func forget(_ group: GroupID) { records.remove(group) }

    mutating func update(_ id: GroupID, _ body: (inout GroupBackup) -> Void) {
        records.update(id, body)
    }

    /// Records a node's upload report, adopting an assignment that an earlier controller made.
    mutating func observe(
        _ report: UploadReport, from node: NodeID, lagMax: Nanoseconds, now: Instant
    ) {
        add(report.group, now: now)
        records.update(report.group) { backup in
            guard report.number >= backup.number else { return }
            if report.number > backup.number {
                backup.node = node
                backup.number = report.number
                backup.since = now
                backup.lateSince = nil
            }
            guard backup.node == node else { return }
            backup.report = report
            backup.reportedAt = now
            backup.hasLostChanges =
                report.pagesDue > 0 && (backup.hasLostChanges || report.gap != .none)
            if report.gap != .none { backup.gap = report.gap }
            // A newly assigned node may know less than its predecessor.
            if (report.storedTerm, report.stored) > (backup.storedTerm, backup.stored) {
                (backup.storedTerm, backup.stored) = (report.storedTerm, report.stored)
            }
            backup.lateSince =
                backup.lag(now: now) > lagMax ? backup.lateSince ?? now : nil
        }
    }

    /// Records what a replica of a quorum group reports about its log.
    mutating func observe(_ report: ReplicaReport, now: Instant) {
        update(GroupID(streamOf: report.replica)) { backup in
            backup.replica = (report.commit, report.state == .active, now)
        }
    }

    func assignments(of node: NodeID) -> [UploadAssignment] {
        elements.filter { $0.node == node }.map {
            UploadAssignment(
                group: $0.group, number: $0.number, stored: $0.stored, storedTerm: $0.storedTerm)
        }
    }
}
