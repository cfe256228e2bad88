import KVBase
import ReplicationCore
import ShardCore

/// The changes of one group that a node buffers, in pieces, until they are known to be uploaded.
///
/// Invariant: the first piece continues from `base`, each other piece from its predecessor, and the
/// last one ends at `end`.
struct HeldChanges: Sendable {
    struct Piece: Sendable {
        var run: GroupRun
        /// The piece's changes; empty once they are spooled to disk.
        var changes = ChangeList()
        /// When the piece's first entry was applied.
        var since: Instant
        /// The number of the spooled object that holds the changes.
        var spooled: UInt64?
        /// Whether the piece is being written to an object, so that nothing more is added.
        var isClosed = false
    }

    let group: GroupID
    private(set) var base: LogPosition
    private(set) var pieces: [Piece] = []
    private(set) var end: LogPosition
    /// The log position up to which some node is known to have uploaded the group's changes; zero
    /// if none is known.
    private(set) var stored = LogPosition()
    /// The highest sequencer bound (`GroupRun.mark`) of the entries that were applied here and are uploaded.
    private(set) var mark = Sequencer.zero
    /// The log index at which the latest gap ends that an upload by this node left in the backup, or `.none`.
    private var lastGap = LogIndex.none
    /// The number of the controller's order to upload this group; nil if this node is not its uploader.
    private(set) var assignment: UInt64?
    /// Whether the replica was removed. The group is forgotten once the rest is uploaded.
    var isGone = false
    /// Whether `base` is where the cluster's format version first allowed backups, so that no other
    /// node has earlier changes.
    var isFirstCapture = false
    /// When this node, as the group's uploader, was first found to lack earlier changes; nil if it lacks none.
    private(set) var missingChangesSince: Instant?
    /// Whether an upload by any node has made `isContiguous` true, and its position is not durable
    /// here yet.
    var becameContiguous = false

    init(_ group: GroupID, from base: LogPosition) {
        (self.group, self.base, end) = (group, base, base)
    }

    /// Whether the buffered changes follow the uploaded ones without a gap, so that dropping a
    /// piece would lose recovery points. A group that began here is complete from its first entry.
    var isContiguous: Bool { base.index <= stored.index }

    /// Whether this node is the group's uploader but has a gap before its buffered changes. Another node may have the
    /// missing ones, and would drop them once later ones are uploaded. It is also true if no upload is known: a new
    /// replica learns of uploads from the controller, and a new controller only from an uploader.
    var lacksChanges: Bool {
        assignment != nil && !isContiguous && !(isFirstCapture && stored == LogPosition())
    }

    mutating func recordMissingChanges(at now: Instant) {
        missingChangesSince = lacksChanges ? missingChangesSince ?? now : nil
    }

    /// The log index at which the latest gap in the group's backup ends, or `.none`. If no upload is known, everything
    /// before the buffered changes counts as a gap, since the backup was off or never ran.
    var gap: LogIndex { isContiguous ? lastGap : base.index }

    /// The size of the changes that are in memory.
    var byteCount: Int { pieces.reduce(0) { $0 + $1.changes.byteCount } }

    // MARK: Coming

    /// Whether the changes of an applied run must be buffered.
    enum Intake: Sendable {
        /// The run's changes are appended to the last piece.
        case appended
        /// The run's changes are already uploaded or held.
        case known
    }

    /// Prepares to buffer the changes of `run`. If it does not follow the buffered ones, those are
    /// dropped.
    mutating func append(_ run: GroupRun, at now: Instant, pieceBytes: Int) -> Intake {
        if covers(stored, run) {
            mark = max(mark, run.mark)
            // Another node has already uploaded the run, or it is repeated.
            if run.end.isAfter(end) { begin(at: run.end) }
            return .known
        }
        if run.through <= end.index, run.end.term <= end.term { return .known }
        if !run.continues(from: end) { begin(at: run.before) }
        if let last = pieces.last, !last.isClosed, last.changes.byteCount < pieceBytes,
            let joined = last.run.joined(with: run)
        {
            pieces[pieces.count - 1].run = joined
        } else {
            pieces.append(Piece(run: run, since: now))
        }
        end = run.end
        return .appended
    }

    /// Adds changes of the run that was last passed to `append`.
    mutating func add(_ write: (inout ChangeList) -> Void) {
        write(&pieces[pieces.count - 1].changes)
    }

    /// Adopts a run from an object that was spooled before the node started.
    mutating func append(_ run: GroupRun, spooled object: UInt64, at now: Instant) -> Intake {
        guard append(run, at: now, pieceBytes: 0) == .appended else { return .known }
        pieces[pieces.count - 1].spooled = object
        pieces[pieces.count - 1].isClosed = true
        return .appended
    }

    // MARK: Duty

    /// Makes this node the group's uploader and adopts the uploaded position in `assignment`. Nil ends that role.
    mutating func follow(_ assignment: UploadAssignment?) {
        self.assignment = assignment?.number
        guard let assignment else { return }
        didStore(LogPosition(index: assignment.stored, term: assignment.storedTerm))
    }

    // MARK: Going

    /// Drops all buffered changes, and continues from `position`.
    mutating func begin(at position: LogPosition) {
        pieces.removeAll()
        (base, end, isFirstCapture) = (position, position, false)
    }

    /// Drops the pieces that began before `time`.
    mutating func drop(before time: Instant) {
        while let first = pieces.first, first.since < time { removeFirst() }
    }

    /// Records that changes up to `position` are uploaded. `run` is set if this node uploaded them.
    mutating func didStore(_ position: LogPosition, by run: GroupRun? = nil) {
        if let run {
            if !run.continues(from: stored), !covers(stored, run) { lastGap = run.before.index }
            mark = max(mark, run.mark)
        }
        if position.isAfter(stored) {
            let wasJoined = isContiguous
            stored = position
            drop(through: position)
            if isContiguous, !wasJoined { becameContiguous = true }
        }
        // A piece of an abandoned log would otherwise be uploaded forever.
        if let run, pieces.first?.run == run { removeFirst() }
    }

    /// Drops the pieces up to the last one in the unreadable spooled `object`, which leaves a gap before the rest.
    mutating func lose(_ object: UInt64) {
        guard let last = pieces.lastIndex(where: { $0.spooled == object }) else { return }
        for _ in 0...last { removeFirst() }
    }

    private mutating func drop(through position: LogPosition) {
        while let first = pieces.first, covers(position, first.run) {
            mark = max(mark, first.run.mark)
            removeFirst()
        }
    }

    private mutating func removeFirst() {
        let first = pieces.removeFirst()
        base = pieces.first?.run.before ?? first.run.end
    }

    mutating func close(_ indexes: Range<Int>) {
        for index in indexes { pieces[index].isClosed = true }
    }

    /// Records that the piece with this run, if it is still held, has been spooled.
    mutating func didSpool(_ run: GroupRun, in object: UInt64) {
        guard let index = pieces.firstIndex(where: { $0.run == run && $0.spooled == nil }) else {
            return
        }
        pieces[index].changes = ChangeList()
        pieces[index].spooled = object
    }

    /// Whether `position` is at or after the end of the run, in the same log. After a quorum
    /// recovery, the new log has a higher term at an index that the old one also had.
    private func covers(_ position: LogPosition, _ run: GroupRun) -> Bool {
        position.index == run.through
            ? position.term == run.end.term
            : position.index > run.through && position.term >= run.end.term
    }
}

extension LogPosition {
    /// Whether this position comes after `other`: later in the same log, or in a later log of the
    /// group.
    func isAfter(_ other: LogPosition) -> Bool {
        (term, index) > (other.term, other.index)
    }
}
