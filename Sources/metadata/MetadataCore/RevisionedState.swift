import KVBase

/// The metadata in memory: the records by key, the events of the latest revisions for watches, and the leases.
///
/// Invariants: `history` holds every event with a revision in `historyStart...revision`, in ascending order; every
/// record with a lease is listed by that lease.
public struct RevisionedState: Sendable {
    public struct Lease: Sendable {
        public var id: LeaseID
        public var ttl: Nanoseconds
        public var deadline: Instant
        /// The keys attached to the lease, sorted.
        public var keys: [Bytes]
    }

    /// The length of the header stored before each value in `records`: create revision, mod revision and lease ID.
    private static let headerByteCount = 24
    /// Once the history has this many changes, the older half of its events is dropped.
    public static let historyChangesMax = 50_000

    public private(set) var revision: Revision = .none
    public private(set) var records = SortedMap()
    /// The leases, sorted by ID.
    public private(set) var leases: [Lease] = []
    public private(set) var leaseHighest: LeaseID = .none
    private(set) var history: [MetadataEvent] = []
    /// The number of changes in all events of `history`.
    private var historyChanges = 0
    /// The first revision a watch may start from.
    public private(set) var historyStart = Revision(1)

    public init() {}

    /// Creates the state of a snapshot, without history and with leases restarted at `now`. If the last revision
    /// recorded a migration, its event is kept in the history, so that watchers of the old store can continue.
    public init(
        revision: Revision, records: [MetadataRecord], leases: [(LeaseID, Nanoseconds)],
        leaseHighest: LeaseID, now: Instant
    ) {
        self.revision = revision
        self.leaseHighest = leaseHighest
        historyStart = revision.next()
        for (id, ttl) in leases {
            self.leases.append(Lease(id: id, ttl: ttl, deadline: now + ttl, keys: []))
        }
        for record in records {
            store(record)
            if record.lease != .none { attach(record.key, to: record.lease) }
        }
        // Recording a migration deletes nothing, so the records of that revision are its whole event.
        if let move = try? move(), move.revision == revision {
            history = [
                MetadataEvent(
                    revision: revision,
                    changes: records.filter { $0.modRevision == revision }.map {
                        .put(key: $0.key, value: $0.value, lease: $0.lease)
                    })
            ]
            historyChanges = history[0].changes.count
            historyStart = revision
        }
    }

    // MARK: Reading

    public func get(_ key: Bytes) -> MetadataRecord? {
        key.withUnsafeBytes { raw in
            records.get(raw) { stored in stored.map { Self.record(key: key, stored: $0) } }
        }
    }

    public func range(prefix: Bytes) -> [MetadataRecord] {
        var found: [MetadataRecord] = []
        scan(prefix: prefix) { record in
            found.append(record)
            return true
        }
        return found
    }

    /// Calls `body` with each record whose key starts with `prefix`, in key order, until `body` returns false.
    public func scan(prefix: Bytes, _ body: (MetadataRecord) -> Bool) {
        prefix.withUnsafeBytes { from in
            records.scan(from: from, to: nil) { key, stored in
                guard key.starts(with: from) else { return false }
                return body(Self.record(key: Bytes(key), stored: stored))
            }
        }
    }

    /// Returns the records whose keys do not start with `prefix`, in key order. Precondition: `prefix` ends with a byte
    /// below 255.
    public func range(without prefix: Bytes) -> [MetadataRecord] {
        var behind = prefix
        behind[behind.count - 1] += 1
        var found: [MetadataRecord] = []
        func collect(_ key: UnsafeRawBufferPointer, _ stored: UnsafeRawBufferPointer) -> Bool {
            found.append(Self.record(key: Bytes(key), stored: stored))
            return true
        }
        let first = UnsafeRawBufferPointer(start: nil, count: 0)
        prefix.withUnsafeBytes { records.scan(from: first, to: $0, collect) }
        behind.withUnsafeBytes { records.scan(from: $0, to: nil, collect) }
        return found
    }

    public func holds(_ comparison: MetadataTransaction.Comparison) -> Bool {
        (get(comparison.key)?.modRevision ?? .none) == comparison.modRevision
    }

    /// Returns why the transaction cannot be applied, because a comparison fails or it names an unknown lease, or nil
    /// if it can.
    public func objection(to transaction: MetadataTransaction) -> MetadataError? {
        for comparison in transaction.comparisons where !holds(comparison) {
            return .conditionFailed(at: revision)
        }
        for change in transaction.changes {
            if case .put(_, _, let lease) = change, lease != .none, leaseIndex(lease) == nil {
                return .leaseNotFound(lease)
            }
        }
        return nil
    }

    /// Returns the events from revision `from` on, reduced to their changes of keys that start with `prefix`. Events
    /// without such changes are left out. Throws `compacted` if `from` is older than the history.
    public func events(prefix: Bytes, from: Revision) throws(MetadataError) -> [MetadataEvent] {
        guard from >= historyStart else { throw .compacted(oldest: historyStart) }
        var low = 0
        var high = history.count
        while low < high {
            let middle = (low + high) / 2
            if history[middle].revision < from { low = middle + 1 } else { high = middle }
        }
        return history[low...].compactMap { $0.cut(to: prefix) }
    }

    /// Returns the leases that have expired at `now`.
    public func expiredLeases(now: Instant) -> [LeaseID] {
        leases.filter { $0.deadline <= now }.map(\.id)
    }

    // MARK: Changing

    /// Applies one mutation. Returns the event for watchers, or nil if the mutation created no revision.
    @discardableResult
    public mutating func apply(_ mutation: MetadataMutation, now: Instant) -> MetadataEvent? {
        switch mutation {
        case .changes(let changes): return apply(changes)
        case .leaseGranted(let id, let ttl):
            leaseHighest = max(leaseHighest, id)
            leases.append(Lease(id: id, ttl: ttl, deadline: now + ttl, keys: []))
            return nil
        case .leaseEnded(let id):
            guard let index = leaseIndex(id) else { return nil }
            let keys = leases.remove(at: index).keys
            return keys.isEmpty ? nil : apply(keys.map { .delete(key: $0) })
        }
    }

    public mutating func keepAlive(_ lease: LeaseID, now: Instant) -> Bool {
        guard let index = leaseIndex(lease) else { return false }
        leases[index].deadline = now + leases[index].ttl
        return true
    }

    /// Restarts the full lifetime of every lease at `now`.
    public mutating func restartLeases(now: Instant) {
        for index in leases.indices { leases[index].deadline = now + leases[index].ttl }
    }

    public func hasLease(_ lease: LeaseID) -> Bool { leaseIndex(lease) != nil }

    public mutating func compact(below: Revision) {
        guard below > historyStart else { return }
        historyStart = min(below, revision.next())
        let start = historyStart
        history.removeAll { $0.revision < start }
        historyChanges = history.reduce(0) { $0 + $1.changes.count }
    }

    // MARK: Helpers

    private mutating func apply(_ changes: [MetadataChange]) -> MetadataEvent {
        revision = revision.next()
        for change in changes {
            let old = get(change.key)
            if let lease = old?.lease, lease != .none { detach(change.key, from: lease) }
            switch change {
            case .put(let key, let value, let lease):
                store(
                    MetadataRecord(
                        key: key, value: value, createRevision: old?.createRevision ?? revision,
                        modRevision: revision, lease: lease))
                if lease != .none { attach(key, to: lease) }
            case .delete(let key):
                key.withUnsafeBytes { _ = records.remove($0) }
            }
        }
        let event = MetadataEvent(revision: revision, changes: changes)
        history.append(event)
        historyChanges += changes.count
        if historyChanges > Self.historyChangesMax {
            compact(below: history[history.count / 2].revision)
        }
        return event
    }

    private mutating func store(_ record: MetadataRecord) {
        var header = ByteWriter(reserving: Self.headerByteCount)
        header.write(record.createRevision)
        header.write(record.modRevision)
        header.write(record.lease)
        record.key.withUnsafeBytes { key in
            header.bytes.withUnsafeBytes { header in
                record.value.withUnsafeBytes { records.put(key, header: header, $0) }
            }
        }
    }

    private static func record(key: Bytes, stored: UnsafeRawBufferPointer) -> MetadataRecord {
        func load(_ offset: Int) -> UInt64 {
            UInt64(littleEndian: stored.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
        }
        return MetadataRecord(
            key: key, value: Bytes(stored[headerByteCount...]), createRevision: Revision(load(0)),
            modRevision: Revision(load(8)), lease: LeaseID(load(16)))
    }

    private func leaseIndex(_ id: LeaseID) -> Int? { leases.firstIndex { $0.id == id } }

    private mutating func attach(_ key: Bytes, to lease: LeaseID) {
        guard let index = leaseIndex(lease) else { return }
        leases[index].keys.append(key)
        leases[index].keys.sort { compareBytes($0, $1) < 0 }
    }

    private mutating func detach(_ key: Bytes, from lease: LeaseID) {
        guard let index = leaseIndex(lease) else { return }
        leases[index].keys.removeAll { $0 == key }
    }
}
