import KVBase
import ReplicationCore
import ShardCore

/// One group's changes, which a node buffers until they are known to be in the backup. They are kept in pieces, each of
/// which covers a range of log entries.
///
/// Invariant: the first piece continues from `base`, each other piece from its predecessor, and the last one ends at
/// `end`.
struct HeldChanges: Sendable {
    struct Piece: Sendable {
        var run: GroupRun
        /// The piece's changes; empty once they are spooled to disk.
        var changes = ChangeList()
        /// When the piece's first entry was applied.
        var since: Instant
        /// The number of the spooled object on local disk that holds the changes; nil while they are in memory.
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
    /// The log index at which the most recent gap in the group's backup ends, counting only gaps that this node's
    /// uploads left; `.none` if there is none.
    private var lastGap = LogIndex.none
    /// The number of the controller's order to upload this group; nil if this node is not its uploader.
    private(set) var assignment: UInt64?
    /// Whether the group's local replica was removed. This buffer is then discarded once its changes are uploaded.
    var isGone = false
    /// Whether `base` is where the cluster's format version first allowed backups, so that no other
    /// node has earlier changes.
    var isFirstCapture = false
    /// When this node, as the group's uploader, was first found to lack earlier changes; nil if it lacks none.
    private(set) var missingChangesSince: Instant?
    /// Whether an upload by any node has made `isContiguous` true, so that `stored` must be saved to disk.
    /// `ChangeTap.consumeClosedGap` resets it.
    var becameContiguous = false

    init(_ group: GroupID, from base: LogPosition) {
        (self.group, self.base, end) = (group, base, base)
    }

    /// Whether the buffered changes follow the uploaded ones without a gap, so that dropping a
    /// piece would lose recovery points. A group that began here is complete from its first entry.
    var isContiguous: Bool { base.index <= stored.index }

    /// Whether this node is the group's uploader but lacks changes between the uploaded and the buffered ones. Another
    /// node may have the missing changes, and would drop them once later ones are uploaded.
    ///
    /// Unless `isFirstCapture` is set, an unknown uploaded position also counts as a gap: a new replica learns the
    /// position from the controller, and a new controller only from an uploader.
    var lacksChanges: Bool {
        assignment != nil && !isContiguous && !(isFirstCapture && stored == LogPosition())
    }

    mutating func recordMissingChanges(at now: Instant) {
        missingChangesSince = lacksChanges ? missingChangesSince ?? now : nil
    }

    /// The log index at which the latest gap in the group's backup ends, or `.none`. If no upload is known, everything
    /// before the buffered changes counts as a gap, since the backup was off or never ran.
    var gap: LogIndex { isContiguous ? lastGap : base.index }

    /// The size in bytes of the changes that are in memory, without the spooled ones.
    var byteCount: Int { pieces.reduce(0) { $0 + $1.changes.byteCount } }

    // MARK: Coming

    /// Whether the changes of an applied run must be buffered.
    enum Intake: Sendable {
        /// The run is new, and now belongs to the last piece. The caller must supply its changes.
        case appended
        /// The run's changes are already uploaded or held.
        case known
    }

    /// Extends the buffer by the log range `run`, whose changes the caller then supplies with `add`. Returns `.known`
    /// if they are already buffered or uploaded. If `run` does not continue the buffered changes, the buffer is emptied
    /// first.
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

    /// Calls `write` to append the changes of the run that was last passed to `append`.
    mutating func add(_ write: (inout ChangeList) -> Void) {
        write(&pieces[pieces.count - 1].changes)
    }

    /// Adds a log range whose changes an earlier process spooled to disk as `object`. Returns `.known` if they are
    /// already buffered or uploaded.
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

    /// Drops the buffered pieces whose first log entry was applied before `time`.
    mutating func drop(before time: Instant) {
        while let first = pieces.first, first.since < time { removeFirst() }
    }

    /// Records that the changes up to `position` are in the backup, and drops them from the buffer. `run` is the
    /// uploaded log range if this node uploaded it, and otherwise nil.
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

    /// Drops the buffered changes up to and including those in the spooled `object`, which is unreadable. This leaves a
    /// gap before the remaining changes.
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

    /// Records that the changes of `run` were written to the spooled `object`, and frees their memory. Does nothing if
    /// they are no longer buffered.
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
    /// Whether this position comes after `other`, comparing terms first and then indexes. A later term wins even at a
    /// lower index, as can happen after a quorum recovery.
    func isAfter(_ other: LogPosition) -> Bool {
        (term, index) > (other.term, other.index)
    }
}
