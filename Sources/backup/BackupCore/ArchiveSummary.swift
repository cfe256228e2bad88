// Summary figures of a data backup.

import KVBase

extension Archive {
    /// The highest sequencer that the backup's change sets and pages (full copies of key ranges) reach; zero if it is
    /// empty.
    public var newest: Sequencer {
        max(
            sets.reduce(.zero) { max($0, $1.last) },
            pages.reduce(.zero) { max($0, $1.header.floor) })
    }

    /// The earliest time to which any table could be restored. Nil if nothing is stored yet.
    public var oldest: Sequencer? {
        (pages.map(\.header.floor) + sets.flatMap(\.runs).flatMap(\.events).map(\.sequencer)).min()
    }

    /// The stored size in bytes of each object that holds records or changes, by object name.
    private var objects: [String: UInt64] {
        var objects: [String: UInt64] = [:]
        for page in pages { objects[page.name] = page.bytes }
        for part in sets.flatMap(\.parts) where part.name != ChangePart.gone {
            objects[part.name, default: 0] += part.bytes
        }
        for set in sets where objects[set.name] == nil { objects[set.name] = 0 }
        return objects
    }

    /// The number and total size of the backup's objects.
    public var size: (objects: Int, bytes: UInt64) {
        let objects = objects
        return (objects.count, objects.values.reduce(0, +))
    }

    /// Returns a group whose backed-up log ends before the index in `stored`, up to which its node claims to have
    /// uploaded. Returns nil if there is no such group, or if an unreadable object may hold the missing entries.
    public func groupBehind(_ stored: [GroupID: LogIndex]) -> GroupID? {
        guard unknownObjects.isEmpty else { return nil }
        var ends: [GroupID: LogIndex] = [:]
        for run in sets.flatMap(\.runs) {
            ends[run.group] = max(ends[run.group] ?? .none, run.through)
        }
        return stored.filter { ends[$0.key] ?? .none < $0.value }.keys.min()
    }
}

extension Coverage {
    /// A key range whose backed-up changes stop at some time.
    public struct End: Hashable, Sendable {
        public var range: KeyRange
        /// The newest restorable time, or zero if there is none.
        public var known: Sequencer
        /// Whether the changes after `known` are lost for good: the backup has a gap there, or no copy of the keys at
        /// all. If false, they may still be uploaded.
        public var isCut: Bool
    }

    /// Returns the key ranges of a table whose backed-up changes stop before `recoveryPoint`, or stop for good at any
    /// time (`End.isCut`), in key order.
    public func ends(
        of table: TableID, in range: KeyRange = .all, before recoveryPoint: Sequencer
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
            guard isCut || known < recoveryPoint else { continue }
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
