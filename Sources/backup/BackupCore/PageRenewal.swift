import KVBase

/// Finds key ranges to copy again although they changed little, so that old versions of records leave the backup.
///
/// Retention keeps two full copies (pages) per range, so an old version stays until two later pages are older than the
/// retention period. A range is therefore copied once per period, until its two newest pages both hold current records
/// only. Ranges that never change are never copied.
public struct PageRenewal {
    private let coverage: Coverage
    private let horizon: Sequencer
    /// The descriptions of each table's backed-up changes, newest first. They include changes that retention has
    /// deleted, since the page that those changes outdated may have been kept for other keys.
    private let parts: [TableID: [ChangePart]]

    public init(_ coverage: Coverage, horizon: Sequencer) {
        self.coverage = coverage
        self.horizon = horizon
        parts = Dictionary(grouping: coverage.archive.sets.flatMap(\.parts), by: \.table)
            .mapValues { $0.sorted { $0.last > $1.last } }
    }

    /// Returns the key ranges that need a new page (full copy) so that old record versions can expire, in key order.
    /// `copied` is the time of a range's newest page, or of its creation.
    public func due(of table: TableID, in range: KeyRange = .all) -> [(
        range: KeyRange, copied: Sequencer
    )] {
        var due: [(range: KeyRange, copied: Sequencer)] = []
        for (interval, bases) in coverage.basesByInterval(of: table, in: range) {
            let retained = bases.filter(\.isUsable).prefix(Coverage.chainsMin)
            guard let copied = retained.first?.start.floor, copied <= horizon,
                retained.contains(where: {
                    isOutdated($0, of: table, at: interval.start, by: copied)
                })
            else { continue }
            if let last = due.last, last.range.end == interval.start {
                due[due.count - 1].range.end = interval.end
                due[due.count - 1].copied = min(last.copied, copied)
            } else {
                due.append((interval, copied))
            }
        }
        return due
    }

    private func isOutdated(
        _ base: Coverage.Base, of table: TableID, at key: Bytes, by recoveryPoint: Sequencer
    ) -> Bool {
        let later = (parts[table] ?? []).prefix { $0.last > base.start.floor }
        // Anything may have been deleted during a gap.
        return later.contains { $0.range.overlaps(base.range) }
            || coverage.lastFlush(of: table, base.range, after: base.start.floor) != nil
            || coverage.logs.walk(key, of: table, from: base.start, until: recoveryPoint).obstacle
                != nil
    }
}

extension ChangeSet {
    /// The age beyond which changes are not merged with new ones: a day, in nanoseconds.
    private static let foldAgeMax: UInt64 = 86_400_000_000_000

    /// Whether the set must be left out of compactions because it is at level 2 or above and has changes over a day
    /// older than `now`. Retention deletes an object only when its newest change has expired, so merging old changes
    /// with much newer ones would keep them longer. Compactions of lower levels span less than a day anyway.
    func isTooOldToFold(at now: Sequencer) -> Bool {
        let limit = now.time - min(now.time, Self.foldAgeMax)
        return level >= 2 && parts.contains { $0.name != ChangePart.gone && $0.first.time < limit }
    }
}
