// Holds the changes that a node's replicas applied until they are in the backup, whether this node
// or another one uploads them.

import KVBase
import ReplicationCore
import ShardCore

/// Buffers a node's applied changes for the data backup. It decides what to upload or spool to disk, and releases what
/// is uploaded. It performs no I/O.
///
/// If a group's changes fit neither in memory nor on disk, they are dropped, which may leave a gap in the backup.
/// Changes after a gap restore nothing until new pages (full copies of key ranges) have been uploaded.
public struct ChangeTap: Sendable {
    public struct Bounds: Sendable {
        /// The most bytes of changes that one group keeps in memory; `nodeBytes` is the limit for all groups together.
        /// The excess is spooled to disk.
        public var groupBytes = 64 << 20
        public var nodeBytes: Int
        /// The limit on spooled bytes that wait for upload. 0 turns spooling off.
        public var spoolBytes: UInt64
        /// The limit on the uncompressed bytes of changes in one backup object. A single `HeldChanges.Piece` that is
        /// larger is not divided, and gets an object of its own.
        public var objectBytes = 16 << 20
        /// With this many bytes pending, an upload starts without waiting for the interval.
        public var eagerBytes = 4 << 20
        /// The time between the starts of two uploads, unless the controller sets a longer one.
        public var interval = Nanoseconds.seconds(1)
        /// Changes older than this are spooled to disk, because the Raft log cannot be truncated
        /// while they are only in memory.
        public var memoryTime = Nanoseconds.seconds(60)

        private static let nodeBytesMax: UInt64 = 1 << 30

        /// `memoryBytes` is the process's memory limit, of which changes use at most an eighth.
        public init(spoolBytes: UInt64, memoryBytes: UInt64) {
            self.spoolBytes = spoolBytes
            nodeBytes = Int(min(Self.nodeBytesMax, memoryBytes / 8))
        }
    }

    /// The changes that become one backup object.
    public struct Upload: Sendable {
        public struct Part: Sendable {
            public var run: GroupRun
            public var changes: ChangeList
        }

        public var parts: [Part] = []
        /// The number of the spooled object, if it is already on disk. `parts` then has no changes.
        public var spooled: UInt64?

        public var byteCount: Int { parts.reduce(0) { $0 + $1.changes.byteCount } }
    }

    /// A backup object that is spooled on the local disk until it is uploaded.
    public struct SpooledObject: Sendable {
        /// The object's sequence number in the spool.
        public var number: UInt64
        public var bytes: UInt64
        public var runs: [GroupRun]

        public init(number: UInt64, bytes: UInt64, runs: [GroupRun]) {
            self.number = number
            self.bytes = bytes
            self.runs = runs
        }
    }

    private static let pieceBytes = 1 << 20
    private static let retryMax = Nanoseconds.seconds(30)
    private static let spoolRetry = Nanoseconds.seconds(10)
    /// How long a group's uploader waits before uploading if it lacks some of the group's earlier changes, so that a
    /// node that has those changes can take over.
    private static let takeoverDelay = Nanoseconds.seconds(5)

    public let bounds: Bounds
    private var groups = SortedRecords<GroupID, HeldChanges>()
    /// The groups that the controller told this node to upload, including those that have applied nothing here yet.
    private var assignments: [GroupID: UploadAssignment] = [:]
    private var spool: [UInt64: SpooledObject] = [:]
    private var longerInterval: Nanoseconds?
    private var isSending = false
    /// Whether the next upload comes from the spool. Uploads alternate between memory and spool, so
    /// that spooled objects do not starve under load.
    private var prefersSpool = false
    private var lastSent = Instant.origin
    private var sendNotBefore = Instant.origin
    private var failures: UInt64 = 0
    private var spoolNotBefore = Instant.origin

    public init(bounds: Bounds) { self.bounds = bounds }

    // MARK: Groups

    /// Returns the initial state for a group that has delivered no changes yet.
    private func beginning(of group: GroupID, from position: LogPosition) -> HeldChanges {
        var held = HeldChanges(group, from: position)
        held.follow(assignments[group])
        return held
    }

    /// Starts buffering the changes of the local replica of `group`, which has applied its log up to `position`.
    /// Changes that are already buffered are dropped if they end before `position`.
    public mutating func begin(_ group: GroupID, at position: LogPosition) {
        // If the group's replica was removed, this is a new replica of it.
        var held =
            groups[group].flatMap { $0.isGone ? nil : $0 } ?? beginning(of: group, from: position)
        // The changes that the last process spooled may reach further than its engine.
        if position.isAfter(held.end) { held.begin(at: position) }
        groups.set(held, for: group)
    }

    /// Starts buffering a running replica's changes after `position`, when its cluster has just reached the first
    /// format version with backups. No other node can then have earlier changes.
    public mutating func beginFirstCapture(_ group: GroupID, at position: LogPosition) {
        begin(group, at: position)
        groups.update(group) { $0.isFirstCapture = true }
    }

    /// The group's last log entry whose changes are buffered or known to be uploaded; nil for an
    /// unknown group.
    public func end(of group: GroupID) -> LogPosition? { groups[group]?.end }

    /// Drops the buffer of a group whose local replica was removed. If this node is the group's uploader and the
    /// buffered changes follow the uploaded ones without a gap, the buffer is kept until it has been uploaded.
    public mutating func forget(_ group: GroupID) {
        guard let held = groups[group] else { return }
        if held.assignment != nil, held.isContiguous, !held.pieces.isEmpty {
            groups.update(group) { $0.isGone = true }
        } else {
            groups.remove(group)
        }
    }

    /// Calls `forget` for every group that is not in `known`.
    public mutating func forget(allBut known: Set<GroupID>) {
        for group in groups.elements.map(\.group) where !known.contains(group) { forget(group) }
    }

    /// Replaces the list of groups that this node must upload. A non-nil `interval` overrides `Bounds.interval`.
    public mutating func follow(_ all: [UploadAssignment], interval: Nanoseconds? = nil) {
        longerInterval = interval
        assignments = [:]
        for assignment in all { assignments[assignment.group] = assignment }
        for group in groups.elements.map(\.group) {
            let assignment = assignments[group]
            groups.update(group) { held in if !held.isGone { held.follow(assignment) } }
        }
    }

    // MARK: Coming

    /// Buffers the changes of `run`, a range of log entries that a replica applied. `write` appends them to the buffer,
    /// and is not called if they are already buffered or uploaded.
    public mutating func hold(
        _ run: GroupRun, at now: Instant, _ write: (inout ChangeList) -> Void
    ) {
        // If the group's replica was removed, this is a new replica of it.
        if groups[run.group].map(\.isGone) ?? true {
            groups.set(beginning(of: run.group, from: run.before), for: run.group)
        }
        groups.update(run.group) { held in
            guard held.append(run, at: now, pieceBytes: Self.pieceBytes) == .appended else {
                return
            }
            held.add(write)
        }
    }

    /// Adopts the objects that an earlier process spooled. `removeObsoleteObjects` returns those
    /// that are already uploaded.
    public mutating func recover(_ objects: [SpooledObject], at now: Instant) {
        for object in objects { spool[object.number] = object }
        let runs = objects.flatMap { object in object.runs.map { (run: $0, object: object.number) }
        }
        // Sort by log position, since object numbers follow a clock.
        for (run, object) in runs.sorted(by: { $1.run.before.isAfter($0.run.before) }) {
            if groups[run.group] == nil {
                groups.set(beginning(of: run.group, from: run.before), for: run.group)
            }
            groups.update(run.group) { _ = $0.append(run, spooled: object, at: now) }
        }
    }

    /// Records that the group's changes up to `position` are in the backup, as reported by another node or a local
    /// record, and drops them from the buffer.
    public mutating func didStore(_ group: GroupID, through position: LogPosition) {
        groups.update(group) { $0.didStore(position) }
    }

    // MARK: Storing

    /// Returns the next changes to upload, or nil if none are due or an upload is in progress. The caller must report
    /// the result with `didSend`.
    public mutating func nextToSend(at now: Instant) -> Upload? {
        guard !isSending, now >= sendNotBefore else { return nil }
        for held in groups.elements where held.lacksChanges || held.missingChangesSince != nil {
            groups.update(held.group) { $0.recordMissingChanges(at: now) }
        }
        let due = groups.elements.filter { !$0.pieces.isEmpty && Self.mayStore($0, at: now) }
        let waiting = prefersSpool ? oldestSpooled(of: due) : nil
        guard let shipment = waiting ?? newest(of: due, at: now) ?? oldestSpooled(of: due) else {
            return nil
        }
        prefersSpool = shipment.spooled == nil
        isSending = true
        return shipment
    }

    private static func mayStore(_ held: HeldChanges, at now: Instant) -> Bool {
        guard held.assignment != nil else { return false }
        return !held.lacksChanges
            || held.missingChangesSince.map { now - $0 >= takeoverDelay } == true
    }

    /// Builds an upload from the in-memory changes of the `due` groups whose oldest changes are not spooled to disk.
    /// Returns nil if there are none, or if it is too early for another upload.
    private mutating func newest(of due: [HeldChanges], at now: Instant) -> Upload? {
        let ready = due.filter { $0.pieces[0].spooled == nil }
        let bytes = ready.reduce(0) { $0 + $1.byteCount }
        // A restore needs the range events of both sides of a move, so these are never held back.
        let hasEvents = ready.contains { $0.pieces.contains { !$0.run.events.isEmpty } }
        let interval = hasEvents ? bounds.interval : longerInterval ?? bounds.interval
        guard !ready.isEmpty, now - lastSent >= interval || bytes >= bounds.eagerBytes else {
            return nil
        }
        lastSent = now
        return load(ready.sorted { $0.pieces[0].since < $1.pieces[0].since }.map(\.group))
    }

    private func oldestSpooled(of due: [HeldChanges]) -> Upload? {
        due.compactMap { $0.pieces[0].spooled }.min().flatMap { number in
            spool[number].map { object in
                Upload(
                    parts: object.runs.map { Upload.Part(run: $0, changes: ChangeList()) },
                    spooled: number)
            }
        }
    }

    /// Builds an upload from the oldest in-memory changes of the `chosen` groups, up to `Bounds.objectBytes`. The
    /// changes stay buffered, but each `HeldChanges.Piece` that is included is closed to further changes.
    private mutating func load(_ chosen: [GroupID]) -> Upload {
        var shipment = Upload()
        var bytes = 0
        for group in chosen where bytes < bounds.objectBytes {
            groups.update(group) { held in
                let start = held.pieces.firstIndex { $0.spooled == nil } ?? held.pieces.count
                var end = start
                while end < held.pieces.count, held.pieces[end].spooled == nil {
                    let piece = held.pieces[end]
                    let size = piece.changes.byteCount
                    guard bytes == 0 || bytes + size <= bounds.objectBytes else { break }
                    shipment.parts.append(Upload.Part(run: piece.run, changes: piece.changes))
                    bytes += size
                    end += 1
                }
                held.close(start..<end)
            }
        }
        return shipment
    }

    /// Records the result of an upload. After each failure, the next attempt waits longer.
    public mutating func didSend(_ shipment: Upload, isStored: Bool, at now: Instant) {
        isSending = false
        guard isStored else {
            failures += 1
            let wait = Nanoseconds.milliseconds(500) * (1 << min(failures, 10))
            sendNotBefore = now + min(wait, Self.retryMax)
            return
        }
        failures = 0
        for part in shipment.parts {
            groups.update(part.run.group) { held in
                // An object on disk also carries runs of groups that are not due. If one that lies behind a hole counted
                // as stored, the nodes that have the missing changes would drop them.
                guard Self.mayStore(held, at: now) || part.run.continues(from: held.stored) else {
                    return
                }
                held.didStore(part.run.end, by: part.run)
            }
        }
    }

    // MARK: Disk

    /// Returns the next changes to write to local disk, which bounds memory and lets the Raft log be truncated. Call it
    /// until it returns nil. Drops changes that exceed a memory limit and cannot be spooled.
    ///
    /// The uploaded positions (`stored`) must be durable first, since the spool continues from them. With `isEnding`
    /// (the process is exiting) all changes are due. `urgent` gives, by group, a log index up to which they are due.
    public mutating func nextToSpool(
        at now: Instant, isEnding: Bool = false, urgent: [GroupID: LogIndex] = [:]
    ) -> Upload? {
        let age = min(now.nanoseconds, bounds.memoryTime.count)
        let old = isEnding ? .distantFuture : Instant(nanoseconds: now.nanoseconds - age)
        for held in groups.elements {
            if held.isGone, held.pieces.isEmpty {
                groups.remove(held.group)
            } else if !held.isContiguous {
                // No recovery point is lost: these are held only until the backup can begin.
                groups.update(held.group) { $0.drop(before: old) }
            }
        }
        let freeBytes =
            now >= spoolNotBefore ? bounds.spoolBytes - min(bounds.spoolBytes, spooledBytes) : 0
        var chosen: [HeldChanges] = []
        var total = heldBytes
        let largest = groups.elements.map { (held: $0, bytes: $0.byteCount) }
            .sorted { ($1.bytes, $0.held.group) < ($0.bytes, $1.held.group) }
        for (held, bytes) in largest {
            // An object exceeds its size limit if a single piece does.
            let next = held.pieces.first { $0.spooled == nil }?.changes.byteCount ?? 0
            let hasSpace = freeBytes >= UInt64(max(next, bounds.objectBytes))
            if bytes > bounds.groupBytes || total > bounds.nodeBytes && bytes > 0 {
                total -= bytes
                guard hasSpace, held.isContiguous else {
                    groups.update(held.group) { $0.begin(at: held.end) }
                    continue
                }
            } else {
                let end = urgent[held.group] ?? .none
                let isDue = held.pieces.contains {
                    $0.spooled == nil && ($0.since < old || $0.run.before.index < end)
                }
                guard hasSpace, isDue else { continue }
            }
            chosen.append(held)
        }
        guard let first = chosen.first else { return nil }
        // Changes that other nodes normally upload do not share an object with this node's own.
        return load(
            chosen.filter { ($0.assignment == nil) == (first.assignment == nil) }.map(\.group))
    }

    /// Records that `shipment` was spooled to disk as object `number`, which must exceed all earlier numbers.
    public mutating func didSpool(_ shipment: Upload, as number: UInt64, bytes: UInt64) {
        spool[number] = SpooledObject(
            number: number, bytes: bytes, runs: shipment.parts.map(\.run))
        for part in shipment.parts {
            groups.update(part.run.group) { $0.didSpool(part.run, in: number) }
        }
    }

    /// Forgets the spooled object with the number `object`, which is unreadable, and drops each group's buffered
    /// changes up to the last ones in it. This leaves a gap before the group's later changes.
    public mutating func didLose(_ object: UInt64) {
        guard spool.removeValue(forKey: object) != nil else { return }
        for group in groups.elements.map(\.group) { groups.update(group) { $0.lose(object) } }
    }

    /// Pauses spooling for a while after the disk refused a write.
    public mutating func couldNotSpool(at now: Instant) { spoolNotBefore = now + Self.spoolRetry }

    /// Forgets the spooled objects that are no longer needed, and returns their numbers. Delete their files only once
    /// the uploaded positions (`stored`) are durable, or a restart would find a gap.
    public mutating func removeObsoleteObjects() -> [UInt64] {
        guard !spool.isEmpty else { return [] }
        let needed = Set(groups.elements.flatMap { $0.pieces.compactMap(\.spooled) })
        let obsolete = spool.keys.filter { !needed.contains($0) }.sorted()
        for number in obsolete { spool[number] = nil }
        return obsolete
    }

    /// Returns true once after an upload has closed the gap before a group's buffered changes. `stored` must then be
    /// made durable: if all nodes lost it in a crash, the controller could not tell which has the missing changes.
    public mutating func consumeClosedGap() -> Bool {
        let joined = groups.elements.filter(\.becameContiguous).map(\.group)
        for group in joined { groups.update(group) { $0.becameContiguous = false } }
        return !joined.isEmpty
    }

    // MARK: Telling

    public var spooledBytes: UInt64 { spool.values.reduce(0) { $0 + $1.bytes } }
    public var heldBytes: Int { groups.elements.reduce(0) { $0 + $1.byteCount } }

    /// For each group, the log position up to which its changes are in the backup. Groups with no known position are
    /// omitted.
    public var stored: [(group: GroupID, position: LogPosition)] {
        groups.elements.filter { $0.stored != LogPosition() }.map { ($0.group, $0.stored) }
    }

    /// For each group that this node must upload, the log position up to which its changes are in the backup, if known.
    public var progress: [(group: GroupID, position: LogPosition)] {
        groups.elements.filter { $0.assignment != nil && $0.stored != LogPosition() }
            .map { ($0.group, $0.stored) }
    }

    /// Returns, for each group, the position after which the Raft log must be kept, because it is the only durable copy
    /// of the changes. Earlier entries may be truncated once the uploaded positions (`stored`) are durable.
    public func neededLog(at now: Instant) -> [GroupID: LogPosition] {
        var needed: [GroupID: LogPosition] = [:]
        for held in groups.elements {
            // Changes that are still not spooled after twice `memoryTime` are given up, so that the log stays bounded.
            // Changes count even if they are not known to follow the uploaded ones, because a crash can lose that
            // knowledge on all nodes.
            let first = held.pieces.first {
                $0.spooled == nil && now - $0.since < bounds.memoryTime * 2
            }
            needed[held.group] = first?.run.before ?? held.end
        }
        return needed
    }

    /// Returns the backup status for a heartbeat. `problem` is why the last upload failed. It is omitted if this node
    /// is the uploader of no group, since no later upload would clear it.
    public func report(_ problem: String, at now: Instant) -> BackupReport {
        BackupReport(
            assignments: groups.elements.compactMap { held in
                held.assignment.map { number in
                    UploadReport(
                        group: held.group, number: number, stored: held.stored.index,
                        storedTerm: held.stored.term, mark: held.mark,
                        lag: held.pieces.first.map { now - $0.since } ?? .zero, gap: held.gap)
                }
            },
            lacking: groups.elements.filter { !$0.isContiguous }.map(\.group),
            problem: groups.elements.contains { $0.assignment != nil } ? problem : "",
            heldBytes: UInt64(heldBytes), spooledBytes: spooledBytes)
    }
}
