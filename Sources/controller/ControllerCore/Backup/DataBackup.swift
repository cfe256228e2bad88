// The active controller's view of the data backup: which node uploads each group, and how far. None
// of it is stored; a new controller learns it from the nodes.

import KVBase
import ShardCore

/// The upload state of one log in the data backup: which node uploads its changes, and that node's latest report.
public struct GroupBackup: Sendable {
    /// The ID of the log in the backup. Each replica of a quorum group has its own log, called a *stream*.
    public let group: GroupID
    /// The group whose log is uploaded.
    public let source: GroupID
    /// Whether this is the log of a quorum table's replica (a stream), and that replica is down or otherwise not
    /// uploading.
    public internal(set) var isAway = false
    /// Whether this is the log of a quorum table's replica that is not uploading, while enough other replicas of its
    /// group are, so that the backup misses no writes.
    public internal(set) var isCoveredByOtherOwners = false
    /// For the log of a quorum table's replica: that replica's latest reported commit index and state, and when they
    /// arrived.
    var replica: (commit: LogIndex, isActive: Bool, at: Instant)?
    /// The uploading node, or `.none` if no node can upload at present.
    public internal(set) var node = NodeID.none
    /// The sequence number of the current assignment of an uploading node, or 0 before the first. An assignment with a
    /// higher number supersedes the current one.
    var number: UInt64 = 0
    /// When the log was assigned to its current uploading node.
    var since = Instant.origin
    /// The uploading node's latest report, or nil until it has reported on this assignment.
    public internal(set) var report: UploadReport?
    /// When the latest upload report arrived.
    var reportedAt = Instant.origin
    var lateSince: Instant?
    /// The highest log index that any report showed as uploaded.
    public internal(set) var stored = LogIndex.none
    var storedTerm = Term.none
    /// Whether changes were lost before they were uploaded, and the full copy that replaces them is not known to be
    /// complete. A newly assigned node is unaware of the loss and reports nothing to copy, so the backup must then be
    /// checked.
    public internal(set) var hasLostChanges = false
    /// The log index of the last reported gap in the uploaded changes. It is kept even if the group has nothing left to
    /// copy, since the affected keys may have moved to another group.
    public internal(set) var gap = LogIndex.none
    /// A committed log entry whose upload is awaited, and since when; nil if no upload is outstanding. It is used to
    /// detect lag that the uploading node does not report.
    var awaited: (entry: Entry, since: Instant)?

    /// A position in the log. The term matters because a quorum recovery reuses uploaded indexes. The term is nil in
    /// the log of a quorum table's replica.
    typealias Entry = (term: Term?, index: LogIndex)

    func hasStored(_ entry: Entry) -> Bool {
        (storedTerm, stored) >= (entry.term ?? storedTerm, entry.index)
    }

    /// Returns how far the backup is behind. If all nodes were lost, changes younger than this would be lost too.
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

    /// Starts timing the upload of `committed`, the latest reported commit, unless an earlier entry is still awaited.
    mutating func expect(_ committed: Entry, now: Instant) {
        if let awaited, !hasStored(awaited.entry) { return }
        awaited = hasStored(committed) ? nil : (entry: committed, since: now)
    }
}

/// A key range that the backup can restore only up to some earlier time.
public struct BackupHole: Sendable {
    public var table: TableID
    /// The affected keys: routed keys of a table, or keys of a quorum replica's stream if `table` is a stream ID.
    public var range: KeyRange
    /// The latest time to which the key range can be restored, or zero if there is none.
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
    /// The time within which the controller normally learns that a committed entry was uploaded. A longer wait counts
    /// as backup lag.
    static let waitMax = Nanoseconds.seconds(5)
    /// A group whose upload has been late for this long is reassigned to a node that keeps up.
    static let latePatience = Nanoseconds.seconds(10)
    /// How long to wait for changes missing from the backup before copying their key range again, in nanoseconds. It is
    /// long because groups catch up one by one after an outage.
    static let arrivalMax: UInt64 = 600_000_000_000
    /// The copy rate assumed for estimates until a rate has been measured. Copies are at least this fast under any
    /// client load.
    static let copyBytesPerSecondMin: UInt64 = 8 << 20
    /// An uploading node that has become its group's leader is replaced by a follower once its assignment is this old.
    static let leaderPatience = Nanoseconds.seconds(5)

    public private(set) var records = SortedRecords<GroupID, GroupBackup>()
    /// When the controller next reviews which node uploads each log.
    var assignAt = Instant.origin
    var uploads = UploadSchedule()
    /// The number of assignments issued since this controller became active.
    private var issued: UInt64 = 0

    /// Allocates the sequence number of a new upload assignment. The term is in its high bits, so it exceeds all
    /// numbers that earlier controllers issued.
    mutating func takeNumber(in term: Term) -> UInt64 {
        issued += 1
        return term.rawValue << 32 | issued
    }

    /// Starts to track the log whose ID in the backup is `group`, unless it is tracked already. `source` is the log's
    /// replication group; it defaults to `group`.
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

    /// Records a node's upload report. If the report has a higher assignment number, as one from an earlier controller
    /// may, the node becomes the log's uploader. Reports of superseded assignments are ignored.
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
