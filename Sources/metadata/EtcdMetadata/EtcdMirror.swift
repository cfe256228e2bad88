import KVBase
import MetadataCore

/// A local copy of the metadata in etcd, without I/O or clocks. Invariant: `state` is the result of
/// the mutations 1...`head.sequence`.
struct EtcdMirror {
    private(set) var state = RevisionedState()
    private(set) var head = EtcdHead()
    /// The etcd revision at which the head key was last written, or 0 if it does not exist yet.
    private(set) var headModRevision: UInt64 = 0
    /// The etcd lease behind each lease of the store. Its iteration order must not affect results.
    private(set) var leases: [LeaseID: EtcdLease] = [:]
    /// The leases whose etcd lease has not expired. Its iteration order must not affect results.
    private(set) var alive: Set<LeaseID> = []
    /// The parts of mutations that are too large for one etcd transaction. It has the parts of the newest mutation
    /// until all are applied, and the parts of mutations still being staged.
    private(set) var parts: [PartSet] = []
    /// Controllers with a session, sorted by name.
    private(set) var controllers: [EtcdControllerEntry] = []
    private(set) var election: EtcdElectionRecord?
    /// The sequence number of the newest mutation that this store wrote.
    private(set) var ownSequence: UInt64 = 0
    /// Set to the reason once the metadata in etcd was deleted or rolled back. The copy is invalid from then on.
    private(set) var loss: String?
    let layout: EtcdLayout
    let writer: UInt64

    struct PartSet {
        var writer: UInt64
        var sequence: UInt64
        /// The encoded parts, by their index in the mutation.
        var parts: [Int: Bytes]
    }

    /// The most large mutations whose staged parts are kept in `parts`. Only a few are ever in progress.
    private static let partSetsMax = 16

    init(layout: EtcdLayout, writer: UInt64) {
        self.layout = layout
        self.writer = writer
    }

    /// The leases whose etcd lease has expired.
    var endedLeases: [LeaseID] { state.leases.map(\.id).filter { !alive.contains($0) } }

    // MARK: Whole images

    /// Adopts a full read of etcd. Returns true if that replaced the records, so watchers have missed events.
    mutating func take(_ image: EtcdImage) -> Bool {
        let isReplaced = image.state != nil
        if let state = image.state { self.state = state }
        head = image.head
        headModRevision = image.headModRevision
        leases = image.leases
        alive = image.alive
        parts = image.parts
        controllers = image.controllers
        election = image.election
        if head.writer == writer { ownSequence = max(ownSequence, head.sequence) }
        return isReplaced
    }

    // MARK: Mutations

    /// Applies the next mutation, which wrote the head `new` at the etcd revision `modRevision`. `lease` is the etcd
    /// lease of a grant. Returns the event for watchers, or nil if no record changed.
    mutating func apply(
        _ mutation: MetadataMutation, lease: EtcdLease?, head new: EtcdHead,
        modRevision: UInt64
    ) throws(DatabaseError) -> MetadataEvent? {
        precondition(new.sequence == head.sequence + 1)
        let event = state.apply(mutation, now: .origin)
        guard state.revision == new.revision else {
            throw DatabaseError(
                .storageFailed,
                "inconsistent metadata in etcd: mutation \(new.sequence) should produce"
                    + " revision \(new.revision), but produces \(state.revision)")
        }
        switch mutation {
        case .leaseGranted(let id, _):
            leases[id] = lease
            alive.insert(id)
        case .leaseEnded(let id):
            leases[id] = nil
            alive.remove(id)
        case .changes: break
        }
        head = new
        headModRevision = modRevision
        if new.writer == writer { ownSequence = new.sequence }
        return event
    }

    /// Adds the staged parts of a large mutation to `parts`, replacing an earlier set for the same mutation. Drops the
    /// oldest set beyond `partSetsMax`.
    mutating func hold(_ set: PartSet) {
        parts.removeAll { $0.writer == set.writer && $0.sequence == set.sequence }
        parts.append(set)
        if parts.count > Self.partSetsMax { parts.removeFirst() }
    }

    /// Forgets the staged parts of all large mutations.
    mutating func dropParts() { parts.removeAll() }

    mutating func compact(below revision: Revision) { state.compact(below: revision) }

    /// Updates `head` from a later write of the head key for the same mutation, which records that more of its staged
    /// parts are applied. Ignores other mutations' heads and earlier writes.
    mutating func observe(_ new: EtcdHead, modRevision: UInt64) {
        guard new.sequence == head.sequence, modRevision > headModRevision else { return }
        head = new
        headModRevision = modRevision
        if new.staged == nil {
            parts.removeAll { $0.writer == new.writer && $0.sequence == new.sequence }
        }
    }

    /// Returns the changes in part `index` of the newest mutation, which was too large for one etcd transaction.
    func stagedChanges(_ index: UInt32) throws(DatabaseError) -> [MetadataChange] {
        guard
            let set = parts.first(where: {
                $0.writer == head.writer && $0.sequence == head.sequence
            }), let bytes = set.parts[Int(index)]
        else {
            throw DatabaseError(
                .storageFailed,
                "incomplete metadata in etcd: part \(index) of mutation \(head.sequence) is missing"
            )
        }
        return try EtcdPart.decode(bytes)
    }

    // MARK: Another history

    /// The error message to report if etcd's head key has been deleted.
    var deleted: String {
        "the metadata in etcd under prefix \(String(decoding: layout.prefix, as: UTF8.self))"
            + " was deleted; it was last seen at mutation \(head.sequence), revision"
            + " \(state.revision.rawValue)"
    }

    /// Returns the error message for finding the head `other` in etcd, which is older than the local copy's head or
    /// diverges from it.
    func wentBack(to other: EtcdHead) -> String {
        let known = "mutation \(head.sequence), revision \(state.revision.rawValue)"
        let found = "mutation \(other.sequence), revision \(other.revision.rawValue)"
        return other.sequence < head.sequence
            ? "the metadata in etcd went back from \(known), to \(found): was an older backup of etcd restored?"
            : "the metadata in etcd has diverged: after \(known) came \(found), which does not"
                + " follow from it: was an older backup of etcd restored?"
    }

    // MARK: The watch

    /// Applies watch events, which must cover whole etcd revisions in order, and returns the resulting metadata events.
    /// Ignores mutations that are already known. Throws `unavailable` if events were missed and the copy must be
    /// reloaded, and other errors for invalid data.
    mutating func take(_ events: [EtcdEvent]) throws(DatabaseError) -> [MetadataEvent] {
        var made: [MetadataEvent] = []
        var index = 0
        while index < events.count {
            let revision = events[index].record.modRevision
            var group: [(EtcdLayout.Place, EtcdEvent)] = []
            while index < events.count, events[index].record.modRevision == revision {
                group.append((layout.place(of: events[index].record.key), events[index]))
                index += 1
            }
            for (place, event) in group { applyControlEvent(place, event) }
            if let event = try applyMutationEvents(group, revision) { made.append(event) }
        }
        return made
    }

    /// Applies a watch event for a non-metadata key: lease liveness, a staged part, a controller or the election.
    private mutating func applyControlEvent(_ place: EtcdLayout.Place, _ event: EtcdEvent) {
        switch place {
        case .alive(let id):
            if event.isDeletion { alive.remove(id) } else { alive.insert(id) }
        case .part(let writer, let sequence, let index):
            applyPartEvent(writer, sequence, index, event)
        case .controller(let name):
            controllers.removeAll { $0.name == name }
            if !event.isDeletion, let entry = try? EtcdControllerEntry(event.record.value) {
                controllers.append(entry)
                controllers.sort { $0.name < $1.name }
            }
        case .election:
            election = event.isDeletion ? nil : EtcdElectionRecord(event.record)
        case .head, .data, .lease, .foreign: break
        }
    }

    private mutating func applyPartEvent(
        _ writer: UInt64, _ sequence: UInt64, _ index: Int, _ event: EtcdEvent
    ) {
        // Ignore the parts of mutations that have been applied already.
        guard !event.isDeletion, sequence >= head.sequence else { return }
        if let at = parts.firstIndex(where: { $0.writer == writer && $0.sequence == sequence }) {
            parts[at].parts[index] = event.record.value
        } else {
            hold(
                PartSet(
                    writer: writer, sequence: sequence, parts: [index: event.record.value]))
        }
    }

    private mutating func applyMutationEvents(
        _ group: [(EtcdLayout.Place, EtcdEvent)], _ revision: UInt64
    ) throws(DatabaseError) -> MetadataEvent? {
        guard let written = group.last(where: { $0.0 == .head })?.1 else { return nil }
        guard !written.isDeletion else {
            // A deletion from before the copy began is not part of its history.
            if revision > headModRevision, headModRevision != 0 { loss = deleted }
            return nil
        }
        let new = try EtcdHead(written.record.value)
        guard new.sequence > head.sequence else {
            if revision > headModRevision,
                new.sequence < head.sequence || new.writer != head.writer
            {
                loss = wentBack(to: new)
            }
            observe(new, modRevision: revision)
            return nil
        }
        guard new.sequence == head.sequence + 1 else {
            throw DatabaseError(.unavailable, "the etcd watch missed some metadata updates")
        }
        var changes: [MetadataChange] = []
        var granted: (LeaseID, EtcdLease)?
        var ended: LeaseID?
        for (place, event) in group {
            switch place {
            case .data(let key):
                if event.isDeletion {
                    changes.append(.delete(key: key))
                } else {
                    let record = try EtcdValue.decode(event.record.value, key: key)
                    changes.append(.put(key: key, value: record.value, lease: record.lease))
                }
            case .lease(let id):
                if event.isDeletion {
                    ended = id
                } else {
                    granted = (id, try EtcdLease(event.record.value))
                }
            default: break
            }
        }
        if let granted {
            return try apply(
                .leaseGranted(granted.0, ttl: granted.1.ttl), lease: granted.1, head: new,
                modRevision: revision)
        }
        if let ended {
            return try apply(.leaseEnded(ended), lease: nil, head: new, modRevision: revision)
        }
        if let staged = new.staged {
            guard
                let set = parts.first(where: {
                    $0.writer == new.writer && $0.sequence == new.sequence
                })
            else {
                throw DatabaseError(
                    .unavailable, "the etcd watch missed parts of a large metadata update")
            }
            for index in 0..<Int(staged.count) {
                guard let bytes = set.parts[index] else {
                    throw DatabaseError(
                        .unavailable, "the etcd watch missed parts of a large metadata update")
                }
                changes += try EtcdPart.decode(bytes)
            }
        }
        return try apply(.changes(changes), lease: nil, head: new, modRevision: revision)
    }
}

/// The content of etcd's election key, which names the elected controller.
struct EtcdElectionRecord: Hashable, Sendable {
    var entry: EtcdControllerEntry
    /// The etcd revision that created the election key. Writes compare it, so that a deposed controller's writes fail.
    var createRevision: UInt64
    var lease: UInt64

    init(entry: EtcdControllerEntry, createRevision: UInt64, lease: UInt64) {
        self.entry = entry
        self.createRevision = createRevision
        self.lease = lease
    }

    init?(_ record: EtcdRecord) {
        guard let entry = try? EtcdControllerEntry(record.value) else { return nil }
        self.entry = entry
        createRevision = record.createRevision
        lease = record.lease
    }
}
