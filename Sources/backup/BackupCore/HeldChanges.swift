// What a node has of the changes of one group.

import KVBase
import ReplicationCore
import ShardCore

/// The changes of a group that are not known to be stored, in pieces.
///
/// Invariant: the first piece goes on from `base`, each other one from the one before it, and the last one ends at `end`.
struct HeldChanges: Sendable {
    struct Piece: Sendable {
        var run: GroupRun
        /// Empty when they are on disk.
        var changes = ChangeList()
        /// When the first of it was applied.
        var since: Instant
        /// The number of the object on disk that has them.
        var spooled: UInt64?
        /// It is on its way into an object: nothing is added to it.
        var isClosed = false
    }

    let group: GroupID
    private(set) var base: LogPosition
    private(set) var pieces: [Piece] = []
    private(set) var end: LogPosition
    /// Known to be stored, by whomever; the first position for nothing.
    private(set) var stored = LogPosition()
    /// The highest mark of runs that are stored, of those that were applied here.
    private(set) var mark = Sequencer.zero
    /// The last place at which stored changes do not join.
    private var lastGap = LogIndex.none
    /// The number of the duty, when this node has it.
    private(set) var duty: UInt64?
    /// The replica was removed: what is left is stored, and then nothing more is known of the group.
    var isGone = false
    /// `base` is where the cluster's format version first allowed backups, so no other node has earlier changes.
    var isFirstCapture = false
    /// `lacks` since then; nil while it does not.
    private(set) var lacksSince: Instant?
    /// `isJoined` has become true by news of what is stored, and that news is not durable yet.
    var hasJoinedLately = false

    init(_ group: GroupID, from base: LogPosition) {
        (self.group, self.base, end) = (group, base, base)
    }

    /// Nothing is missing between what is stored and what is held: to let a piece go would cost moments. A group that began
    /// here is complete with its first entry.
    var isJoined: Bool { base.index <= stored.index }

    /// This node is to store the changes and has not all that are missing: another one may have them, and would let go of them
    /// once later ones are stored. That holds also if nothing is known to be stored: a new replica learns that from the
    /// controller, and a new controller only from a node with a duty.
    var lacks: Bool { duty != nil && !isJoined && !(isFirstCapture && stored == LogPosition()) }

    mutating func noteLack(at now: Instant) { lacksSince = lacks ? lacksSince ?? now : nil }

    /// Changes up to there are neither stored nor held. Where nobody knows of anything that is stored, that goes for all in front
    /// of what is held: there was no backup for a while, or never one.
    var gap: LogIndex { isJoined ? lastGap : base.index }

    /// In memory.
    var byteCount: Int { pieces.reduce(0) { $0 + $1.changes.byteCount } }

    // MARK: Coming

    /// What becomes of a run that was applied here.
    enum Intake: Sendable {
        /// Its changes go to the end of the last piece.
        case taken
        /// They are stored or held already.
        case known
    }

    /// Makes room for the changes of `run`. When it does not join, what was held has no use: the
    /// chain starts over.
    mutating func take(_ run: GroupRun, at now: Instant, pieceBytes: Int) -> Intake {
        if covers(stored, run) {
            mark = max(mark, run.mark)
            // Others were faster, or it is repeated.
            if run.end.isBehind(end) { begin(at: run.end) }
            return .known
        }
        if run.through <= end.index, run.end.term <= end.term { return .known }
        if !run.goesOn(from: end) { begin(at: run.before) }
        if let last = pieces.last, !last.isClosed, last.changes.byteCount < pieceBytes,
            let joined = last.run.joined(with: run)
        {
            pieces[pieces.count - 1].run = joined
        } else {
            pieces.append(Piece(run: run, since: now))
        }
        end = run.end
        return .taken
    }

    /// Adds changes of the run that was taken last.
    mutating func add(_ write: (inout ChangeList) -> Void) {
        write(&pieces[pieces.count - 1].changes)
    }

    /// A run that an object on disk has, from before the node was started.
    mutating func take(_ run: GroupRun, spooled object: UInt64, at now: Instant) -> Intake {
        guard take(run, at: now, pieceBytes: 0) == .taken else { return .known }
        pieces[pieces.count - 1].spooled = object
        pieces[pieces.count - 1].isClosed = true
        return .taken
    }

    // MARK: Duty

    /// Nil: another node has it, or nobody.
    mutating func follow(_ duty: BackupDuty?) {
        self.duty = duty?.number
        guard let duty else { return }
        didStore(LogPosition(index: duty.stored, term: duty.storedTerm))
    }

    // MARK: Going

    /// Drops everything: what comes next goes on from `position`.
    mutating func begin(at position: LogPosition) {
        pieces.removeAll()
        (base, end, isFirstCapture) = (position, position, false)
    }

    /// Drops what was applied before `time`.
    mutating func letGo(before time: Instant) {
        while let first = pieces.first, first.since < time { removeFirst() }
    }

    /// Changes up to `position` are stored. `run`: by this node, which sent them.
    mutating func didStore(_ position: LogPosition, by run: GroupRun? = nil) {
        if let run {
            if !run.goesOn(from: stored), !covers(stored, run) { lastGap = run.before.index }
            mark = max(mark, run.mark)
        }
        if position.isBehind(stored) {
            let wasJoined = isJoined
            stored = position
            letGo(through: position)
            if isJoined, !wasJoined { hasJoinedLately = true }
        }
        // Of a log that the group has left, it would be sent for ever.
        if let run, pieces.first?.run == run { removeFirst() }
    }

    /// The object on disk is gone, and with it the way from what is stored to what came later.
    mutating func lose(_ object: UInt64) {
        guard let last = pieces.lastIndex(where: { $0.spooled == object }) else { return }
        for _ in 0...last { removeFirst() }
    }

    private mutating func letGo(through position: LogPosition) {
        while let first = pieces.first, covers(position, first.run) {
            mark = max(mark, first.run.mark)
            removeFirst()
        }
    }

    private mutating func removeFirst() {
        let first = pieces.removeFirst()
        base = pieces.first?.run.before ?? first.run.end
    }

    mutating func close(_ places: Range<Int>) {
        for place in places { pieces[place].isClosed = true }
    }

    /// The piece with this run is in an object on disk now, if it is still here.
    mutating func didSpool(_ run: GroupRun, in object: UInt64) {
        guard let place = pieces.firstIndex(where: { $0.run == run && $0.spooled == nil }) else {
            return
        }
        pieces[place].changes = ChangeList()
        pieces[place].spooled = object
    }

    /// Whether `position` is at the end of the run or behind it, in the same log. Terms of a log never fall: one that a
    /// group without its majority went on with has a higher one at an entry that the former log had too.
    private func covers(_ position: LogPosition, _ run: GroupRun) -> Bool {
        position.index == run.through
            ? position.term == run.end.term
            : position.index > run.through && position.term >= run.end.term
    }
}

extension LogPosition {
    /// Later in a log, or in a later log of the group.
    func isBehind(_ other: LogPosition) -> Bool {
        (term, index) > (other.term, other.index)
    }
}
