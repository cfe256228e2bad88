// What a backup's listing shows: which revisions can be restored from which objects, and which
// objects are obsolete. It does no I/O.

import KVBase

public struct BackupCatalog: Hashable, Sendable {
    /// The backup objects, sorted by revision.
    public let objects: [BackupName]
    /// The names in the store's listing that do not parse as names of backup objects.
    public let strangers: [String]

    public init(listing: [String]) {
        var objects: [BackupName] = []
        var strangers: [String] = []
        for text in listing {
            if let name = BackupName(text) { objects.append(name) } else { strangers.append(text) }
        }
        self.init(objects: objects.sorted(), strangers: strangers)
    }

    private init(objects: [BackupName], strangers: [String]) {
        self.objects = objects
        self.strangers = strangers
    }

    /// Returns the catalog without these objects.
    func without(_ names: Set<BackupName>) -> BackupCatalog {
        guard !names.isEmpty else { return self }
        return BackupCatalog(
            objects: objects.filter { !names.contains($0) }, strangers: strangers)
    }

    public var snapshots: [BackupName] { objects.filter { $0.kind == .snapshot } }
    public var logs: [BackupName] { objects.filter { $0.kind == .log } }

    /// The newest revision that can be restored.
    public var newest: Revision? { spans.last?.upperBound }

    /// The ranges of revisions that can be restored, in order. Each begins at a snapshot and ends at the first gap in
    /// the logs after it.
    public var spans: [ClosedRange<Revision>] {
        // The revisions that logs cover without a gap.
        var covered: [ClosedRange<Revision>] = []
        for log in logsByStart {
            if let last = covered.last, log.from <= last.upperBound.next() {
                covered[covered.count - 1] = last.lowerBound...max(last.upperBound, log.to)
            } else {
                covered.append(log.from...log.to)
            }
        }
        var spans: [ClosedRange<Revision>] = []
        var index = 0
        for snapshot in snapshots {
            while index < covered.count, covered[index].upperBound <= snapshot.to { index += 1 }
            var end = snapshot.to
            if index < covered.count, covered[index].lowerBound <= snapshot.to.next() {
                end = covered[index].upperBound
            }
            if let last = spans.last, last.upperBound >= snapshot.to {
                spans[spans.count - 1] = last.lowerBound...max(end, last.upperBound)
            } else {
                spans.append(snapshot.to...end)
            }
        }
        return spans
    }

    /// Returns the ranges of revisions that cannot be restored: before, between and after the restorable `spans`.
    func holes(between spans: [ClosedRange<Revision>]) -> [ClosedRange<Revision>] {
        var holes: [ClosedRange<Revision>] = []
        guard let last = objects.last else { return holes }
        // A log that spans the first snapshot does not make the revisions before it a hole.
        let start = spans.first?.lowerBound ?? last.to.next()
        if let from = objects.filter({ $0.to < start }).map(\.from).min() {
            holes.append(from...Revision(start.rawValue - 1))
        }
        for (span, next) in zip(spans, spans.dropFirst()) {
            holes.append(span.upperBound.next()...Revision(next.lowerBound.rawValue - 1))
        }
        if let end = spans.last?.upperBound, end < last.to { holes.append(end.next()...last.to) }
        return holes
    }

    /// Returns the objects to read in order to restore `revision`: the nearest snapshot at or below it, then
    /// consecutive logs. Returns nil if the revision cannot be restored.
    public func path(to revision: Revision) -> [BackupName]? {
        // If the nearest snapshot does not lead there, no older one does.
        guard let snapshot = snapshots.last(where: { $0.to <= revision }) else { return nil }
        var path = [snapshot]
        if snapshot.to == revision { return path }
        for log in chain(after: snapshot.to) {
            path.append(log)
            if log.to >= revision { return path }
        }
        return nil
    }

    /// Uses the object names alone to find the newest revision known to have existed at `time`, in milliseconds since
    /// 1970. `then` lists the following logs, which may hold further revisions from before `time`. Returns nil if no
    /// object is that old.
    ///
    /// An object that is dated after a later object was written while a clock was ahead, so its time is ignored.
    func reached(at time: UInt64) -> (revision: Revision, then: [BackupName])? {
        guard let last = objects.last(where: { $0.at <= time }) else { return nil }
        var logs: [BackupName] = []
        for log in chain(after: last.to) {
            logs.append(log)
            guard let older = objects.last(where: { $0.at < log.at }), older.to > log.to else {
                break
            }
        }
        return (last.to, logs)
    }

    /// Returns the objects that can be deleted while every state of the last `span` milliseconds stays restorable. The
    /// newest snapshot of at least that age is kept, with all later objects.
    ///
    /// An object's age is `idle`, the age of the newest object in milliseconds, plus the intervals between the objects
    /// in between, so the current clock does not matter. Each interval counts for at most `stepMax` milliseconds, in
    /// case a clock jumped.
    public func surplus(
        keeping span: UInt64, idle: UInt64 = 0, stepMax: UInt64 = .max
    ) -> [BackupName] {
        var age = idle
        var next = objects.last?.at ?? 0
        for object in objects.reversed() {
            age += min(next - min(next, object.at), stepMax)
            next = object.at
            guard object.kind == .snapshot, age >= span else { continue }
            return objects.filter { $0.to <= object.to && $0 != object }
        }
        return []
    }

    /// Returns the fewest log objects that cover the revisions after `revision`, up to the first gap. Logs can overlap:
    /// if a controller died just after storing one, and while they are being merged.
    private func chain(after revision: Revision) -> [BackupName] {
        var chain: [BackupName] = []
        var reached = revision
        var furthest: BackupName?
        for log in logsByStart where log.to > revision {
            if log.from > reached.next() {
                guard let next = furthest, log.from <= next.to.next() else { break }
                chain.append(next)
                reached = next.to
            }
            if log.to > max(reached, furthest?.to ?? reached) { furthest = log }
        }
        if let furthest, furthest.to > reached { chain.append(furthest) }
        return chain
    }

    private var logsByStart: [BackupName] { logs.sorted { $0.from < $1.from } }
}
