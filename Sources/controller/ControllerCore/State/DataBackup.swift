// What the active controller knows of the backup of the data: who sends the changes of which group,
// and how far that is. Nothing of it is stored: a controller that takes over hears it from the
// nodes.

import KVBase
import ShardCore

/// Who sends the changes of one group, and what was heard of it last.
public struct GroupBackup: Sendable {
    /// As the backup knows it: without a leader each replica is one.
    public let group: GroupID
    /// Whose log it is.
    public let source: GroupID
    /// Of a stream: the only one that has this log sends nothing.
    public internal(set) var isAway = false
    /// And enough other owners do.
    public internal(set) var isSpared = false
    /// Of a stream: what its replica told last, and when.
    var replica: (commit: LogIndex, isActive: Bool, at: Instant)?
    /// `.none`: nobody can at present.
    public internal(set) var node = NodeID.none
    /// Of the duty; 0 before the first one.
    var number: UInt64 = 0
    /// When the node got it.
    var since = Instant.origin
    /// Nil until the node has told of this duty.
    public internal(set) var report: DutyReport?
    /// When that came, and since when it told of a lag that is too long; nil while it is not.
    var reportedAt = Instant.origin
    var lateSince: Instant?
    /// The furthest that any report had stored.
    public internal(set) var stored = LogIndex.none
    var storedTerm = Term.none
    /// Changes were lost before they were stored, and not everything is copied again yet, as far as
    /// is known. A node that gets the duty meanwhile knows nothing of it, and says soon that it has
    /// nothing to copy: then somebody has to look.
    public internal(set) var isTorn = false
    /// The last one that was reported. The keys that it is about may have left the group, which has nothing to copy then.
    public internal(set) var gap = LogIndex.none
    /// An entry that the group had committed and nobody had stored, and when that was seen.
    var awaited: (entry: Entry, since: Instant)?

    /// A revived group has other entries at indexes that were stored before. A stream needs no term.
    typealias Entry = (term: Term?, index: LogIndex)

    func hasStored(_ entry: Entry) -> Bool {
        (storedTerm, stored) >= (entry.term ?? storedTerm, entry.index)
    }

    /// Changes that are younger than this may be lost with all nodes.
    public func lag(now: Instant) -> Nanoseconds {
        guard !isSpared else { return .zero }
        guard let report else { return now - since }
        // What it tells of is that old already; a node that says nothing more has something to send, perhaps.
        let silence = now - reportedAt
        let told = report.lag + (silence > DataBackup.silenceMax ? silence : .zero)
        // A node that its group's leader does not reach has nothing to send, and knows of no lag.
        let wait = awaited.map { now - $0.since } ?? .zero
        return wait > DataBackup.waitMax ? max(told, wait) : told
    }

    /// `committed`: as the leader told last.
    mutating func expect(_ committed: Entry, now: Instant) {
        if let awaited, !hasStored(awaited.entry) { return }
        awaited = hasStored(committed) ? nil : (entry: committed, since: now)
    }
}

/// Keys of which the backup leads no further than to a moment.
public struct BackupHole: Sendable {
    public var table: TableID
    /// Of routed keys, or of a stream's.
    public var range: KeyRange
    /// Zero: to none.
    public var known: Sequencer
    /// What is missing does not come any more. Otherwise it may be on its way.
    public var isCut: Bool

    public init(table: TableID, range: KeyRange, known: Sequencer, isCut: Bool) {
        self.table = table
        self.range = range
        self.known = known
        self.isCut = isCut
    }

    /// Whose records these are: of a stream the table that it is of.
    public var source: TableID {
        table.isStream ? StreamKey.table(of: range.start) : table
    }
}

public struct DataBackup: RecordOwner, Sendable {
    /// The RPO at the shortest upload interval.
    public static let lagMax = Nanoseconds.seconds(2)
    /// Nodes tell more often.
    static let silenceMax = Nanoseconds.milliseconds(600)
    /// In good order an entry takes less time from its commit until the controller hears that it is stored.
    static let waitMax = Nanoseconds.seconds(5)
    /// A duty whose lag is too long for so long goes to a node that does better.
    static let latePatience = Nanoseconds.seconds(10)
    /// For so long, in nanoseconds, what is missing may be on its way: after an outage groups catch up one by one.
    static let arrivalMax: UInt64 = 600_000_000_000
    /// Copies are no slower, whatever clients do.
    static let copyBytesPerSecondMin: UInt64 = 8 << 20
    /// A node has a duty for so long before it is passed on because the node leads the group now.
    static let leaderPatience = Nanoseconds.seconds(5)

    public private(set) var records = SortedRecords<GroupID, GroupBackup>()
    /// When duties are next assigned.
    var assignAt = Instant.origin
    var uploads = UploadSchedule()
    /// Duties that were given since this controller acts.
    private var issued: UInt64 = 0

    /// The next number: above all of controllers before this one, since their terms are lower.
    mutating func takeNumber(in term: Term) -> UInt64 {
        issued += 1
        return term.rawValue << 32 | issued
    }

    /// `source`: nil for the same.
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

    /// Takes in what a node tells of a duty. One that was given by a controller before this one is its own from now on.
    mutating func observe(
        _ report: DutyReport, from node: NodeID, lagMax: Nanoseconds, now: Instant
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
            backup.isTorn = report.pagesDue > 0 && (backup.isTorn || report.gap != .none)
            if report.gap != .none { backup.gap = report.gap }
            // One that has just got the duty may know less than the one before it.
            if (report.storedTerm, report.stored) > (backup.storedTerm, backup.stored) {
                (backup.storedTerm, backup.stored) = (report.storedTerm, report.stored)
            }
            backup.lateSince =
                backup.lag(now: now) > lagMax ? backup.lateSince ?? now : nil
        }
    }

    /// Takes in what a replica without a leader tells of its log.
    mutating func observe(_ report: ReplicaReport, now: Instant) {
        update(GroupID(streamOf: report.replica)) { backup in
            backup.replica = (report.commit, report.state == .active, now)
        }
    }

    func duties(of node: NodeID) -> [BackupDuty] {
        elements.filter { $0.node == node }.map {
            BackupDuty(
                group: $0.group, number: $0.number, stored: $0.stored, storedTerm: $0.storedTerm)
        }
    }
}
