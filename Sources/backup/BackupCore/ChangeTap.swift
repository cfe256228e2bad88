// What a node keeps of the changes that its replicas applied, until they are in the backup: by this node for the groups whose
// duty it has, by another one for the rest.

import KVBase
import ReplicationCore
import ShardCore

/// Takes changes in, says which are to be stored or put on disk now, and lets go of what is stored. Calls nobody.
///
/// A group whose changes cannot be held any longer starts over: what is held behind a hole leads to
/// no moment before there are new pages.
public struct ChangeTap: Sendable {
    public struct Bounds: Sendable {
        /// In memory, of one group and of all together. What is more goes to disk.
        public var groupBytes = 64 << 20
        public var nodeBytes: Int
        /// On disk, waiting to be stored; 0: none do.
        public var spoolBytes: UInt64
        /// Of one object, before it is compressed, but for a single larger piece.
        public var objectBytes = 16 << 20
        /// With so much no object waits for its time.
        public var eagerBytes = 4 << 20
        /// Between the beginnings of two objects, unless the controller sets a longer interval.
        public var interval = Nanoseconds.seconds(1)
        /// What is older goes to disk: as long as it is in memory alone the log is kept.
        public var memoryTime = Nanoseconds.seconds(60)

        private static let nodeBytesMax: UInt64 = 1 << 30

        /// `memoryBytes`: that the process may have; an eighth of them at most is for changes.
        public init(spoolBytes: UInt64, memoryBytes: UInt64) {
            self.spoolBytes = spoolBytes
            nodeBytes = Int(min(Self.nodeBytesMax, memoryBytes / 8))
        }
    }

    /// What becomes one object.
    public struct Shipment: Sendable {
        public struct Part: Sendable {
            public var run: GroupRun
            public var changes: ChangeList
        }

        public var parts: [Part] = []
        /// The object on disk that it is already; then there are no changes in `parts`.
        public var spooled: UInt64?

        public var byteCount: Int { parts.reduce(0) { $0 + $1.changes.byteCount } }
    }

    /// An object on disk that waits until it is stored.
    public struct SpooledObject: Sendable {
        /// Rises from object to object.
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
    /// For so long a node that lacks changes sends nothing: by then the duty has gone to another one that has them.
    private static let lackPatience = Nanoseconds.seconds(5)

    public let bounds: Bounds
    private var groups = SortedRecords<GroupID, HeldChanges>()
    /// All of this node, those too whose group has applied nothing here yet.
    private var duties: [GroupID: BackupDuty] = [:]
    /// By number.
    private var spool: [UInt64: SpooledObject] = [:]
    private var longerInterval: Nanoseconds?
    private var isSending = false
    /// The last shipment came from memory: what waits on disk is next, or under load it would wait for ever.
    private var isSpoolsTurn = false
    private var lastSent = Instant.origin
    private var sendNotBefore = Instant.origin
    private var failures: UInt64 = 0
    private var spoolNotBefore = Instant.origin

    public init(bounds: Bounds) { self.bounds = bounds }

    // MARK: Groups

    /// What is held of a group of which nothing came yet.
    private func beginning(of group: GroupID, from position: LogPosition) -> HeldChanges {
        var held = HeldChanges(group, from: position)
        held.follow(duties[group])
        return held
    }

    /// A replica is here that has applied everything up to `position`.
    public mutating func begin(_ group: GroupID, at position: LogPosition) {
        var held = groups[group] ?? beginning(of: group, from: position)
        // What the last process left on disk may lead further than its engine.
        if position.isBehind(held.end) { held.begin(at: position) }
        groups.set(held, for: group)
    }

    /// As `begin`, for a running replica whose cluster has just reached the format version of backups.
    public mutating func beginFirstCapture(_ group: GroupID, at position: LogPosition) {
        begin(group, at: position)
        groups.update(group) { $0.isFirstCapture = true }
    }

    /// The last entry of the group whose changes are held or known to be stored; nil when nothing is known of it.
    public func end(of group: GroupID) -> LogPosition? { groups[group]?.end }

    /// The replica is here no more. With the last one of a group goes its log: what this node has to store of it is stored
    /// nevertheless.
    public mutating func forget(_ group: GroupID) {
        guard let held = groups[group] else { return }
        if held.duty != nil, held.isJoined, !held.pieces.isEmpty {
            groups.update(group) { $0.isGone = true }
        } else {
            groups.remove(group)
        }
    }

    /// No replica is here but those of these groups.
    public mutating func forget(allBut known: Set<GroupID>) {
        for group in groups.elements.map(\.group) where !known.contains(group) { forget(group) }
    }

    /// `all` duties of the node, and the time between uploads if it is not `Bounds.interval`.
    public mutating func follow(_ all: [BackupDuty], interval: Nanoseconds? = nil) {
        longerInterval = interval
        duties = [:]
        for duty in all { duties[duty.group] = duty }
        for group in groups.elements.map(\.group) {
            let duty = duties[group]
            groups.update(group) { held in if !held.isGone { held.follow(duty) } }
        }
    }

    // MARK: Coming

    /// Takes in what a replica applied. `write` adds the changes, unless they are known.
    public mutating func hold(
        _ run: GroupRun, at now: Instant, _ write: (inout ChangeList) -> Void
    ) {
        // One that is gone has come back as another replica.
        if groups[run.group].map(\.isGone) ?? true {
            groups.set(beginning(of: run.group, from: run.before), for: run.group)
        }
        groups.update(run.group) { held in
            guard held.take(run, at: now, pieceBytes: Self.pieceBytes) == .taken else { return }
            held.add(write)
        }
    }

    /// Takes in what an earlier process left on disk. What of it is stored goes with `takeNeedless`.
    public mutating func recover(_ objects: [SpooledObject], at now: Instant) {
        for object in objects { spool[object.number] = object }
        let runs = objects.flatMap { object in object.runs.map { (run: $0, object: object.number) }
        }
        // Numbers go by names, and these by a clock.
        for (run, object) in runs.sorted(by: { $1.run.before.isBehind($0.run.before) }) {
            if groups[run.group] == nil {
                groups.set(beginning(of: run.group, from: run.before), for: run.group)
            }
            groups.update(run.group) { _ = $0.take(run, spooled: object, at: now) }
        }
    }

    /// Changes of the group are stored, as another node tells, or a record of this one.
    public mutating func didStore(_ group: GroupID, through position: LogPosition) {
        groups.update(group) { $0.didStore(position) }
    }

    // MARK: Storing

    /// What is to be stored now. Its end is told by `didSend` before the next one comes.
    public mutating func nextToSend(at now: Instant) -> Shipment? {
        guard !isSending, now >= sendNotBefore else { return nil }
        for held in groups.elements where held.lacks || held.lacksSince != nil {
            groups.update(held.group) { $0.noteLack(at: now) }
        }
        let due = groups.elements.filter { !$0.pieces.isEmpty && Self.mayStore($0, at: now) }
        let waiting = isSpoolsTurn ? oldestSpooled(of: due) : nil
        guard let shipment = waiting ?? newest(of: due, at: now) ?? oldestSpooled(of: due) else {
            return nil
        }
        isSpoolsTurn = shipment.spooled == nil
        isSending = true
        return shipment
    }

    private static func mayStore(_ held: HeldChanges, at now: Instant) -> Bool {
        guard held.duty != nil else { return false }
        return !held.lacks || held.lacksSince.map { now - $0 >= lackPatience } == true
    }

    /// From memory, of the groups that have nothing older on disk.
    private mutating func newest(of due: [HeldChanges], at now: Instant) -> Shipment? {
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

    private func oldestSpooled(of due: [HeldChanges]) -> Shipment? {
        due.compactMap { $0.pieces[0].spooled }.min().flatMap { number in
            spool[number].map { object in
                Shipment(
                    parts: object.runs.map { Shipment.Part(run: $0, changes: ChangeList()) },
                    spooled: number)
            }
        }
    }

    /// The pieces that lie in memory in front of those on disk, as many as an object takes.
    private mutating func load(_ chosen: [GroupID]) -> Shipment {
        var shipment = Shipment()
        var bytes = 0
        for group in chosen where bytes < bounds.objectBytes {
            groups.update(group) { held in
                let start = held.pieces.firstIndex { $0.spooled == nil } ?? held.pieces.count
                var end = start
                while end < held.pieces.count, held.pieces[end].spooled == nil {
                    let piece = held.pieces[end]
                    let size = piece.changes.byteCount
                    guard bytes == 0 || bytes + size <= bounds.objectBytes else { break }
                    shipment.parts.append(Shipment.Part(run: piece.run, changes: piece.changes))
                    bytes += size
                    end += 1
                }
                held.close(start..<end)
            }
        }
        return shipment
    }

    /// The shipment is stored, or could not be. After a failure it takes longer each time until there is another one.
    public mutating func didSend(_ shipment: Shipment, isStored: Bool, at now: Instant) {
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
                guard Self.mayStore(held, at: now) || part.run.goesOn(from: held.stored) else {
                    return
                }
                held.didStore(part.run.end, by: part.run)
            }
        }
    }

    // MARK: Disk

    /// What is to be put on disk now, so that memory and log stay within their bounds; call until there is nothing. `stored` is
    /// to be durable before it is on disk: it goes on from there.
    /// `isEnding`: the process ends, and with it what is in memory. `urgent`: the changes of these groups up to these
    /// entries are due regardless of their age.
    public mutating func nextToSpool(
        at now: Instant, isEnding: Bool = false, urgent: [GroupID: LogIndex] = [:]
    ) -> Shipment? {
        let age = min(now.nanoseconds, bounds.memoryTime.count)
        let old = isEnding ? .distantFuture : Instant(nanoseconds: now.nanoseconds - age)
        for held in groups.elements {
            if held.isGone, held.pieces.isEmpty {
                groups.remove(held.group)
            } else if !held.isJoined {
                // No moment is lost with these: they are held only for as long as it takes to begin.
                groups.update(held.group) { $0.letGo(before: old) }
            }
        }
        let room =
            now >= spoolNotBefore ? bounds.spoolBytes - min(bounds.spoolBytes, spooledBytes) : 0
        var chosen: [HeldChanges] = []
        var total = heldBytes
        let largest = groups.elements.map { (held: $0, bytes: $0.byteCount) }
            .sorted { ($1.bytes, $0.held.group) < ($0.bytes, $1.held.group) }
        for (held, bytes) in largest {
            // An object has more than its bound when a single piece has.
            let next = held.pieces.first { $0.spooled == nil }?.changes.byteCount ?? 0
            let hasRoom = room >= UInt64(max(next, bounds.objectBytes))
            if bytes > bounds.groupBytes || total > bounds.nodeBytes && bytes > 0 {
                total -= bytes
                guard hasRoom, held.isJoined else {
                    groups.update(held.group) { $0.begin(at: held.end) }
                    continue
                }
            } else {
                let end = urgent[held.group] ?? .none
                let isDue = held.pieces.contains {
                    $0.spooled == nil && ($0.since < old || $0.run.before.index < end)
                }
                guard hasRoom, isDue else { continue }
            }
            chosen.append(held)
        }
        guard let first = chosen.first else { return nil }
        // What others store as a rule is not in one object with what this node has to.
        return load(chosen.filter { ($0.duty == nil) == (first.duty == nil) }.map(\.group))
    }

    /// The shipment is on disk, as the object `number`, which is higher than all before.
    public mutating func didSpool(_ shipment: Shipment, as number: UInt64, bytes: UInt64) {
        spool[number] = SpooledObject(
            number: number, bytes: bytes, runs: shipment.parts.map(\.run))
        for part in shipment.parts {
            groups.update(part.run.group) { $0.didSpool(part.run, in: number) }
        }
    }

    /// The object on disk cannot be read: what follows on it is of no use.
    public mutating func didLose(_ object: UInt64) {
        guard spool.removeValue(forKey: object) != nil else { return }
        for group in groups.elements.map(\.group) { groups.update(group) { $0.lose(object) } }
    }

    /// The disk does not take it: for a while nothing goes there.
    public mutating func couldNotSpool(at now: Instant) { spoolNotBefore = now + Self.spoolRetry }

    /// Objects on disk that nobody needs any more, to be deleted once `stored` is durable: a start would otherwise find a
    /// hole.
    public mutating func takeNeedless() -> [UInt64] {
        guard !spool.isEmpty else { return [] }
        let needed = Set(groups.elements.flatMap { $0.pieces.compactMap(\.spooled) })
        let needless = spool.keys.filter { !needed.contains($0) }.sorted()
        for number in needless { spool[number] = nil }
        return needless
    }

    /// Whether `stored` must be made durable now, because it has closed a gap in front of some group's changes. If all
    /// nodes forgot that in a crash, the controller could not tell which of them has the missing changes.
    public mutating func takeHasJoined() -> Bool {
        let joined = groups.elements.filter(\.hasJoinedLately).map(\.group)
        for group in joined { groups.update(group) { $0.hasJoinedLately = false } }
        return !joined.isEmpty
    }

    // MARK: Telling

    public var spooledBytes: UInt64 { spool.values.reduce(0) { $0 + $1.bytes } }
    public var heldBytes: Int { groups.elements.reduce(0) { $0 + $1.byteCount } }

    /// How far the groups are stored of which that is known.
    public var stored: [(group: GroupID, position: LogPosition)] {
        groups.elements.filter { $0.stored != LogPosition() }.map { ($0.group, $0.stored) }
    }

    /// The same of those whose duty this node has.
    public var progress: [(group: GroupID, position: LogPosition)] {
        groups.elements.filter { $0.duty != nil && $0.stored != LogPosition() }
            .map { ($0.group, $0.stored) }
    }

    /// Entries behind these positions are the only trace of changes, should the process end now. What lies before them may go
    /// once `stored` is durable.
    public func neededLog(at now: Instant) -> [GroupID: LogPosition] {
        var needed: [GroupID: LogPosition] = [:]
        for held in groups.elements {
            // What the disk has not taken by then is given up, not the log's bound. Changes count even if they are not
            // known to join the stored ones, because a crash can lose that knowledge on all nodes.
            let first = held.pieces.first {
                $0.spooled == nil && now - $0.since < bounds.memoryTime * 2
            }
            needed[held.group] = first?.run.before ?? held.end
        }
        return needed
    }

    /// `problem`: why the last attempt to store failed. Without a duty none follows that would show it to be over.
    public func report(_ problem: String, at now: Instant) -> BackupReport {
        BackupReport(
            duties: groups.elements.compactMap { held in
                held.duty.map { number in
                    DutyReport(
                        group: held.group, number: number, stored: held.stored.index,
                        storedTerm: held.stored.term, mark: held.mark,
                        lag: held.pieces.first.map { now - $0.since } ?? .zero, gap: held.gap)
                }
            },
            lacking: groups.elements.filter { !$0.isJoined }.map(\.group),
            problem: groups.elements.contains { $0.duty != nil } ? problem : "",
            heldBytes: UInt64(heldBytes), spooledBytes: spooledBytes)
    }
}
