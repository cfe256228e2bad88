// Follows one key through the stored logs, from a state that is known to a moment.

import KVBase
import ReplicationCore

/// From where a key's changes are looked for.
struct WalkStart: Hashable {
    var group: GroupID
    var position: LogPosition
    /// Changes up to here are known.
    var floor: Sequencer
    /// The place in `Archive.sets` that tells of it; nil: a page does.
    var set: Int?
}

/// How far the way led.
struct Walk {
    /// All changes of the key up to here are in `sets`, or were known at the start.
    var known: Sequencer
    /// The group that owned the key at `known`. Unreliable along a `Trail`.
    var owner: GroupID
    /// Places in `Archive.sets`.
    var sets: [Int] = []
    /// Nil: the moment was reached.
    var obstacle: CoverageGap.Reason?
    /// Behind the obstacle, where that is known.
    var next: Sequencer?
    /// The last flush of the key on the way. Unreliable along a `Trail`.
    var flush: Sequencer?
}

/// Where walks of one key towards one moment came by. Those that come to the same place end alike: the way on from there is
/// looked for once.
struct Trail {
    fileprivate struct Place: Hashable {
        var group: GroupID
        var position: LogPosition
    }

    /// Without their sets.
    fileprivate var ends: [Place: Walk] = [:]
}

/// The stored runs of all groups, to be looked up by position; and the activations, by the floor that they were given.
struct LogIndexes {
    private struct Stored {
        var set: Int
        var run: GroupRun
        /// The furthest that this run or one before it in the list leads.
        var reach: LogIndex
        /// Those of the run: a folded one may tell of thousands of tables.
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

    /// Objects that cannot be used, and that nothing is known of.
    private let strangers: [String]
    /// Parts of sets that cannot be used. Most sets have none.
    private var lost: [Int: [TableID: [ChangePart]]] = [:]
    /// In order of `before`.
    private var runs: [GroupID: [Stored]] = [:]
    private var forks: [GroupID: Forks] = [:]
    /// No two fences of a key answer the same floor.
    private var activations: [Sequencer: [Activation]] = [:]
    /// By group, the watermark of the run that follows its last missing entries.
    private var holeEnds: [GroupID: Sequencer] = [:]

    init(_ archive: Archive) {
        strangers = archive.strangers
        let superseded = archive.superseded
        for (place, set) in archive.sets.enumerated() where !superseded.contains(set.name) {
            let lost = set.parts.filter { !archive.isUsable($0.name) }
            if !lost.isEmpty { self.lost[place] = Dictionary(grouping: lost, by: \.table) }
            for run in set.runs {
                runs[run.group, default: []].append(Stored(set: place, run: run))
                for event in run.events {
                    guard case .activated(let source, let floor) = event.kind, source != .none
                    else { continue }
                    let position = LogPosition(index: event.index, term: run.term(at: event.index))
                    activations[floor, default: []].append(
                        Activation(
                            set: place, group: run.group, position: position, event: event))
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
            for place in runs[group]!.indices {
                let run = runs[group]![place].run
                if run.before.index > reach {
                    holeEnds[group] = run.mark == .zero ? .highest : run.mark
                }
                reach = max(reach, runs[group]![place].reach)
                runs[group]![place].reach = reach
            }
        }
    }

    var endOfLastHole: Sequencer { holeEnds.values.max() ?? .zero }

    func hasHole(in group: GroupID, endingAfter moment: Sequencer) -> Bool {
        holeEnds[group] ?? .zero > moment
    }

    /// Else changes that its group has lost would be taken for later ones, and moments that had them for its own.
    func isAboveLostChanges(_ start: WalkStart) -> Bool {
        start.floor >= forks[start.group]?.lostMark(before: start.position.term) ?? .zero
    }

    /// An object of the set that the key needs and that cannot be used. What was known before, and what came later than
    /// the moment, is not needed.
    private func missing(
        _ key: Bytes, of table: TableID, in set: Int, behind known: Sequencer,
        until moment: Sequencer
    ) -> String? {
        lost[set]?[table]?.first {
            $0.last > known && $0.first <= moment && $0.range.contains(key)
        }?.name
    }

    private enum Step {
        case run(Stored)
        case obstacle(CoverageGap.Reason, next: Sequencer?)
    }

    /// The run that leads furthest from a position, for a state as of `moment`.
    private func next(
        _ group: GroupID, _ position: LogPosition, _ key: Bytes, _ table: TableID,
        behind known: Sequencer, until moment: Sequencer
    ) -> Step {
        let stored = runs[group] ?? []
        // The first that begins behind the position.
        var (low, high) = (0, stored.count)
        while low < high {
            let middle = (low + high) / 2
            if stored[middle].run.before.index <= position.index {
                low = middle + 1
            } else {
                high = middle
            }
        }
        let behind = low
        var best: Stored?
        var span: Sequencer?
        var lost: [String] = []
        var isForked = forks[group]?.isLost(position) == true
        var place = behind
        while place > 0, stored[place - 1].reach > position.index {
            place -= 1
            let run = stored[place].run
            guard run.goesOn(from: position), best.map({ run.isBetter(than: $0.run) }) ?? true
            else {
                continue
            }
            if !isAboveLostChanges(WalkStart(group: group, position: run.end, floor: known)) {
                isForked = true
            } else if let name = missing(
                key, of: table, in: stored[place].set, behind: known, until: moment)
            {
                lost.append(name)
            } else if run.isSpan, run.mark > moment {
                span = min(span ?? run.mark, run.mark)
            } else {
                best = stored[place]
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
            // One of those of which nothing is known may be what is missing.
            guard strangers.isEmpty else { return .obstacle(.unusable(strangers), next: nil) }
            let later = stored[behind].run.before.index
            return .obstacle(.hole(group, position.index, later), next: nil)
        }
        return .obstacle(.ends(group, position.index), next: nil)
    }

    /// Leaves out the sets that an earlier walk of the trail was told of.
    func walk(
        _ key: Bytes, of table: TableID, from start: WalkStart, until moment: Sequencer,
        along trail: inout Trail
    ) -> Walk {
        var passed: [Trail.Place] = []
        var walk = walk(key, of: table, from: start, until: moment) { group, position in
            let place = Trail.Place(group: group, position: position)
            if let end = trail.ends[place] { return end }
            passed.append(place)
            return nil
        }
        let sets = walk.sets
        walk.sets = []
        for place in passed { trail.ends[place] = walk }
        walk.sets = sets
        return walk
    }

    /// `moment`: not below the floor of the start. `known`: how the way ends from an entry on, should that be known.
    func walk(
        _ key: Bytes, of table: TableID, from start: WalkStart, until moment: Sequencer,
        known: (GroupID, LogPosition) -> Walk? = { _, _ in nil }
    ) -> Walk {
        // Without the word of its creation nobody knows that a table had no record before.
        var walk = Walk(known: start.floor, owner: start.group, sets: start.set.map { [$0] } ?? [])
        var (group, position) = (start.group, start.position)
        /// To whom the keys were fenced, while nobody is known yet who goes on with them.
        var heir: GroupID?
        following: while heir != nil || walk.known < moment {
            if heir == nil, let end = known(group, position) {
                walk.known = max(walk.known, end.known)
                (walk.obstacle, walk.next) = (end.obstacle, end.next)
                return walk
            }
            let stored: Stored
            switch next(group, position, key, table, behind: walk.known, until: moment) {
            case .run(let found): stored = found
            case .obstacle(let reason, let next):
                (walk.obstacle, walk.next) = (heir.map { .handover($0) } ?? reason, next)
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
                // Nothing was written between the fence and what comes now.
                if event.sequencer > moment, heir == nil || event.takesBack {
                    walk.known = moment
                    return walk
                }
                switch event.kind {
                case .created, .placed: continue
                case .flushed: if heir == nil { walk.flush = event.sequencer }
                case .adopted:
                    walk.obstacle = .revived(group)
                    return walk
                case .dropped:
                    if heir != nil { continue }
                    walk.known = event.sequencer.previous
                    walk.obstacle = .dropped(event.sequencer)
                    return walk
                case .fenced(let target, let floor):
                    // Floors rise from group to group: what says otherwise must not lead in circles.
                    guard floor > walk.known else {
                        walk.obstacle = .hole(group, position.index, event.index)
                        return walk
                    }
                    walk.known = min(floor, moment)
                    guard floor < moment else { return walk }
                    if let next = activations[floor]?.first(where: {
                        $0.event.table == table && $0.event.range.contains(key)
                            && $0.event.kind == .activated(from: group, floor: floor)
                    }) {
                        walk.sets.append(next.set)
                        (group, position) = (next.group, next.position)
                        walk.owner = group
                        continue following
                    }
                    heir = target
                case .activated:
                    guard heir != nil, event.takesBack else {
                        // It was elsewhere meanwhile, and of that nothing is stored.
                        walk.obstacle =
                            heir.map { .handover($0) } ?? .hole(group, position.index, event.index)
                        return walk
                    }
                    heir = nil
                }
            }
            position = stored.run.end
            if heir == nil { walk.known = max(walk.known, stored.run.mark) }
        }
        walk.known = min(walk.known, moment)
        return walk
    }
}

extension GroupRun {
    /// One without a mark leads to no later moment, and perhaps beyond a fork: it serves only to reach the next one.
    fileprivate func isBetter(than other: GroupRun) -> Bool {
        if other.mark == .zero { return mark != .zero || through < other.through }
        return mark != .zero && through > other.through
    }
}

extension RangeEvent {
    fileprivate var takesBack: Bool {
        if case .activated(from: .none, _) = kind { return true }
        return false
    }
}
