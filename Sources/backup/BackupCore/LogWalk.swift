// Follows one key through the stored logs, from a known state to a recovery point.

import KVBase
import ReplicationCore

/// The starting point for following a key's changes through the stored logs.
struct WalkStart: Hashable {
    var group: GroupID
    var position: LogPosition
    /// The sequencer up to which the starting state includes all changes.
    var floor: Sequencer
    /// The index in `Archive.sets` of the set with the table's creation event; nil if the start is a backup page.
    var set: Int?
}

/// The result of following a key's changes through the stored logs.
struct Walk {
    /// How far the walk got: all changes of the key up to this sequencer are in `sets` or in the starting state.
    var known: Sequencer
    /// The group that owned the key at `known`. It is not reliable if the walk used a `WalkCache`.
    var owner: GroupID
    /// The change sets that hold the key's changes, as indices into `Archive.sets`.
    var sets: [Int] = []
    /// What stopped the walk, or nil if it reached the recovery point.
    var obstacle: CoverageGap.Reason?
    /// The next restorable time after `obstacle`, if the walk found one.
    var next: Sequencer?
    /// The sequencer of the last flush that deleted the key during the walk, or nil. It is not reliable if the walk
    /// used a `WalkCache`.
    var flush: Sequencer?
}

/// Memoizes walks of one key to one recovery point. Walks that reach the same log position end
/// alike, so the rest is searched only once.
struct WalkCache {
    fileprivate struct Position: Hashable {
        var group: GroupID
        var position: LogPosition
    }

    /// For each visited log position, the result of the walk that passed it, with `Walk.sets` left empty.
    fileprivate var ends: [Position: Walk] = [:]
}

/// Indexes the backed-up log ranges of all groups and the shard moves between them, to follow a key's changes.
struct LogIndexes {
    private struct Stored {
        var set: Int
        var run: GroupRun
        /// The highest log index that this run or an earlier one in the list reaches.
        var reach: LogIndex
        /// The run's events by table, since a compacted run may cover thousands of tables.
        var events: [TableID: [RangeEvent]]

        init(set: Int, run: GroupRun) {
            (self.set, self.run, reach) = (set, run, run.through)
            events = Dictionary(grouping: run.events, by: \.table)
        }
    }

    private struct Activation {
        var set: Int
        var group: GroupID
        var position: LogPosition
        var event: RangeEvent
    }

    /// The names of the backup objects that cannot be read and that no catalogue describes.
    private let unknownObjects: [String]
    /// The changes whose objects are missing or damaged, by index in `Archive.sets` and then by table.
    private var lost: [Int: [TableID: [ChangePart]]] = [:]
    /// The runs of each group, sorted by `before`.
    private var runs: [GroupID: [Stored]] = [:]
    private var forks: [GroupID: Forks] = [:]
    /// The events in which a group took over moved keys, by the move's floor sequencer, which is unique for a key.
    private var activations: [Sequencer: [Activation]] = [:]
    /// By group, the sequencer bound (`GroupRun.mark`) of the first run after the last gap in its backed-up log.
    private var holeEnds: [GroupID: Sequencer] = [:]

    init(_ archive: Archive) {
        unknownObjects = archive.unknownObjects
        let superseded = archive.superseded
        for (index, set) in archive.sets.enumerated() where !superseded.contains(set.name) {
            let lost = set.parts.filter { !archive.isUsable($0.name) }
            if !lost.isEmpty { self.lost[index] = Dictionary(grouping: lost, by: \.table) }
            for run in set.runs {
                runs[run.group, default: []].append(Stored(set: index, run: run))
                for event in run.events {
                    guard case .activated(let source, let floor) = event.kind, source != .none
                    else { continue }
                    let position = LogPosition(index: event.index, term: run.term(at: event.index))
                    activations[floor, default: []].append(
                        Activation(
                            set: index, group: run.group, position: position, event: event))
                }
            }
        }
        for (group, stored) in runs {
            let forks = Forks(stored.map(\.run))
            self.forks[group] = forks
            runs[group]? += stored.flatMap { whole in
                forks.beginnings(of: whole.run).map { Stored(set: whole.set, run: $0) }
            }
            runs[group]?.sort { $0.run.before.index < $1.run.before.index }
            var reach = LogIndex.none
            for index in runs[group]!.indices {
                let run = runs[group]![index].run
                if run.before.index > reach {
                    holeEnds[group] = run.mark == .zero ? .highest : run.mark
                }
                reach = max(reach, runs[group]![index].reach)
                runs[group]![index].reach = reach
            }
        }
    }

    var endOfLastHole: Sequencer { holeEnds.values.max() ?? .zero }

    func hasHole(in group: GroupID, endingAfter recoveryPoint: Sequencer) -> Bool {
        holeEnds[group] ?? .zero > recoveryPoint
    }

    /// Whether the state `start` is at least as new as all changes that its group discarded in earlier quorum
    /// recoveries. If not, a restore from it would mistake the discarded changes for later changes of the same log.
    func isAboveLostChanges(_ start: WalkStart) -> Bool {
        start.floor >= forks[start.group]?.lostWatermark(before: start.position.term) ?? .zero
    }

    /// Returns the name of a missing or damaged object of change set number `set` that may have changes of `key` after
    /// `known` and up to `recoveryPoint`, or nil.
    private func missing(
        _ key: Bytes, of table: TableID, in set: Int, behind known: Sequencer,
        until recoveryPoint: Sequencer
    ) -> String? {
        lost[set]?[table]?.first {
            $0.last > known && $0.first <= recoveryPoint && $0.range.contains(key)
        }?.name
    }

    private enum Step {
        case run(Stored)
        case obstacle(CoverageGap.Reason, next: Sequencer?)
    }

    /// Returns the backed-up log range that continues furthest from `position` and is usable for restoring `key` to
    /// `recoveryPoint`, or the reason why there is none. The key's changes up to `known` have already been found.
    private func next(
        _ group: GroupID, _ position: LogPosition, _ key: Bytes, _ table: TableID,
        behind known: Sequencer, until recoveryPoint: Sequencer
    ) -> Step {
        let stored = runs[group] ?? []
        let behind = stored.partitioningIndex { $0.run.before.index > position.index }
        var best: Stored?
        var span: Sequencer?
        var lost: [String] = []
        var isForked = forks[group]?.isLost(position) == true
        var index = behind
        while index > 0, stored[index - 1].reach > position.index {
            index -= 1
            let run = stored[index].run
            guard run.continues(from: position), best.map({ run.isBetter(than: $0.run) }) ?? true
            else {
                continue
            }
            if !isAboveLostChanges(WalkStart(group: group, position: run.end, floor: known)) {
                isForked = true
            } else if let name = missing(
                key, of: table, in: stored[index].set, behind: known, until: recoveryPoint)
            {
                lost.append(name)
            } else if run.isSpan, run.mark > recoveryPoint {
                span = min(span ?? run.mark, run.mark)
            } else {
                best = stored[index]
            }
        }
        if let best { return .run(best) }
        if !lost.isEmpty {
            lost.removeAll { $0 == ChangePart.gone }
            return .obstacle(lost.isEmpty ? .expired : .unusable(lost), next: nil)
        }
        if let span { return .obstacle(.span(group, until: span), next: span) }
        if isForked { return .obstacle(.revived(group), next: nil) }
        if behind < stored.count {
            // An unreadable object with unknown contents may hold the missing entries.
            guard unknownObjects.isEmpty else {
                return .obstacle(.unusable(unknownObjects), next: nil)
            }
            let later = stored[behind].run.before.index
            return .obstacle(.hole(group, position.index, later), next: nil)
        }
        return .obstacle(.ends(group, position.index), next: nil)
    }

    /// Follows the changes of `key` from `start` to `recoveryPoint`. At a log position that an earlier walk in `cache`
    /// passed, it adopts that walk's result, and `Walk.sets` omits the sets from there on.
    func walk(
        _ key: Bytes, of table: TableID, from start: WalkStart, until recoveryPoint: Sequencer,
        along cache: inout WalkCache
    ) -> Walk {
        var passed: [WalkCache.Position] = []
        var walk = walk(key, of: table, from: start, until: recoveryPoint) { group, position in
            let entry = WalkCache.Position(group: group, position: position)
            if let end = cache.ends[entry] { return end }
            passed.append(entry)
            return nil
        }
        let sets = walk.sets
        walk.sets = []
        for entry in passed { cache.ends[entry] = walk }
        walk.sets = sets
        return walk
    }

    /// Follows the changes of `key` through the backed-up logs, from `start` to `recoveryPoint` or the first gap.
    /// `recoveryPoint` must not be below `start.floor`. `known` returns the cached result of a walk from a given log
    /// position, or nil.
    func walk(
        _ key: Bytes, of table: TableID, from start: WalkStart, until recoveryPoint: Sequencer,
        known: (GroupID, LogPosition) -> Walk? = { _, _ in nil }
    ) -> Walk {
        // Only the creation event proves that a table had no earlier records.
        var walk = Walk(known: start.floor, owner: start.group, sets: start.set.map { [$0] } ?? [])
        var (group, position) = (start.group, start.position)
        /// The group to which the keys were fenced, until their activation has been found.
        var moveTarget: GroupID?
        following: while moveTarget != nil || walk.known < recoveryPoint {
            if moveTarget == nil, let end = known(group, position) {
                walk.known = max(walk.known, end.known)
                (walk.obstacle, walk.next) = (end.obstacle, end.next)
                return walk
            }
            let stored: Stored
            switch next(group, position, key, table, behind: walk.known, until: recoveryPoint) {
            case .run(let found): stored = found
            case .obstacle(let reason, let next):
                (walk.obstacle, walk.next) = (moveTarget.map { .handover($0) } ?? reason, next)
                switch reason {
                // The missing entries may have rolled the move back.
                case .hole, .unusable: walk.obstacle = reason
                default: break
                }
                return walk
            }
            walk.sets.append(stored.set)
            for event in stored.events[table] ?? []
            where event.index > position.index && event.range.contains(key) {
                // Nothing was written between the fence and this event.
                if event.sequencer > recoveryPoint, moveTarget == nil || event.isRollback {
                    walk.known = recoveryPoint
                    return walk
                }
                switch event.kind {
                case .created, .placed: continue
                case .flushed: if moveTarget == nil { walk.flush = event.sequencer }
                case .adopted:
                    walk.obstacle = .revived(group)
                    return walk
                case .dropped:
                    if moveTarget != nil { continue }
                    walk.known = event.sequencer.previous
                    walk.obstacle = .dropped(event.sequencer)
                    return walk
                case .fenced(let target, let floor):
                    // Floors increase from group to group. Data that says otherwise must not cause
                    // a loop.
                    guard floor > walk.known else {
                        walk.obstacle = .hole(group, position.index, event.index)
                        return walk
                    }
                    walk.known = min(floor, recoveryPoint)
                    guard floor < recoveryPoint else { return walk }
                    if let next = activations[floor]?.first(where: {
                        $0.event.table == table && $0.event.range.contains(key)
                            && $0.event.kind == .activated(from: group, floor: floor)
                    }) {
                        walk.sets.append(next.set)
                        (group, position) = (next.group, next.position)
                        walk.owner = group
                        continue following
                    }
                    moveTarget = target
                case .activated:
                    guard moveTarget != nil, event.isRollback else {
                        // The key was in another group meanwhile, whose changes are not backed up.
                        walk.obstacle =
                            moveTarget.map { .handover($0) }
                            ?? .hole(group, position.index, event.index)
                        return walk
                    }
                    moveTarget = nil
                }
            }
            position = stored.run.end
            if moveTarget == nil { walk.known = max(walk.known, stored.run.mark) }
        }
        walk.known = min(walk.known, recoveryPoint)
        return walk
    }
}

extension GroupRun {
    /// Whether a restore should use this log range rather than `other`. Of two ranges with a watermark (`mark`), the
    /// one that ends later wins. A range without one adds no recovery point and may cross a fork, so it is a last
    /// resort, and the shortest wins.
    fileprivate func isBetter(than other: GroupRun) -> Bool {
        if other.mark == .zero { return mark != .zero || through < other.through }
        return mark != .zero && through > other.through
    }
}

extension RangeEvent {
    fileprivate var isRollback: Bool {
        if case .activated(from: .none, _) = kind { return true }
        return false
    }
}
