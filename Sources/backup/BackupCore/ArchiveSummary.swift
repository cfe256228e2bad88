// What a backup amounts to.

import KVBase
import ShardCore

extension Archive {
    /// The newest moment that anything in it is of.
    public var newest: Sequencer {
        max(
            sets.reduce(.zero) { max($0, $1.last) },
            pages.reduce(.zero) { max($0, $1.header.floor) })
    }

    /// No table can be had before it: each begins with pages, or with its creation. Nil: nothing is stored yet.
    public var oldest: Sequencer? {
        (pages.map(\.header.floor) + sets.flatMap(\.runs).flatMap(\.events).map(\.sequencer)).min()
    }

    /// Pages and parts of changes, each object once.
    private var objects: [String: UInt64] {
        var objects: [String: UInt64] = [:]
        for page in pages { objects[page.name] = page.bytes }
        for part in sets.flatMap(\.parts) where part.name != ChangePart.gone {
            objects[part.name, default: 0] += part.bytes
        }
        for set in sets where objects[set.name] == nil { objects[set.name] = 0 }
        return objects
    }

    /// How many objects there are, and their bytes.
    public var size: (objects: Int, bytes: UInt64) {
        let objects = objects
        return (objects.count, objects.values.reduce(0, +))
    }

    /// A group of which less is here than `stored`, its last entry by the word of those who store it. Nil where there is none,
    /// or where what is missing may be in an object that cannot be read.
    public func groupBehind(_ stored: [GroupID: LogIndex]) -> GroupID? {
        guard strangers.isEmpty else { return nil }
        var ends: [GroupID: LogIndex] = [:]
        for run in sets.flatMap(\.runs) {
            ends[run.group] = max(ends[run.group] ?? .none, run.through)
        }
        return stored.filter { ends[$0.key] ?? .none < $0.value }.keys.min()
    }
}

extension Coverage {
    /// Keys of which the way ends.
    public struct End: Hashable, Sendable {
        public var range: KeyRange
        /// The newest moment that can be had; zero for none.
        public var known: Sequencer
        /// What is missing will not come any more: later changes are stored, or nothing at all was known of the keys. Otherwise
        /// it may be on its way.
        public var isCut: Bool
    }

    /// Ranges of a table of which the way ends before `moment`, or at a hole, in order.
    public func ends(
        of table: TableID, in range: KeyRange = .all, before moment: Sequencer
    ) -> [End] {
        var ends: [End] = []
        for (interval, bases) in basesByInterval(of: table, in: range) {
            let (known, reason): (Sequencer, CoverageGap.Reason?)
            switch state(of: interval, table, bases, at: nil) {
            case .success(let found): (known, reason) = (found.walk.known, found.walk.obstacle)
            case .failure(let gap): (known, reason) = (gap.known ?? .zero, gap.reason)
            }
            let isCut: Bool
            switch reason {
            case .dropped: continue
            case .hole, .revived, .noPage: isCut = true
            default: isCut = false
            }
            guard isCut || known < moment else { continue }
            if let last = ends.last, last.range.end == interval.start, last.isCut == isCut {
                ends[ends.count - 1].range.end = interval.end
                ends[ends.count - 1].known = min(last.known, known)
            } else {
                ends.append(End(range: interval, known: known, isCut: isCut))
            }
        }
        return ends
    }
}
