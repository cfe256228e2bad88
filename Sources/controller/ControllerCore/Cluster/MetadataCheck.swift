import KVBase
import ShardCore

/// Makes sure that the metadata has not gone back in time (docs/internals/metadata.md#rollback).
///
/// Nodes remember the newest version of the metadata that a controller has announced. Until half of the nodes with
/// replicas have registered without knowing a newer one, the metadata is *unconfirmed*: requests about tables wait, and
/// no version is announced.
struct MetadataCheck: Sendable {
    /// The stored mark of unconfirmed metadata. Each takeover raises the term and the revision, so a controller that
    /// restarts often could otherwise overtake the nodes.
    struct Mark: Sendable {
        /// The controller term that stored the mark. A mark of an earlier term is left from before a restore.
        let term: Term
        let base: MetadataVersion
    }

    struct Request: Sendable {
        let id: RequestID
        let body: TableRequest
        let user: String?
        let deadline: Instant
    }

    private enum State {
        case unconfirmed
        /// The deletion of the mark is being stored.
        case confirming
        case confirmed
        /// A node has seen newer metadata, and the store is being asked whether this controller still holds its term.
        case contradicted
    }

    private var state = State.confirmed
    /// The newest version that an earlier controller can have announced.
    private let base: MetadataVersion
    private var waiting: [Request] = []

    init(_ durable: DurableState, revision: Revision) {
        let mark = durable.unconfirmed.flatMap { $0.term == durable.term ? $0 : nil }
        base = mark?.base ?? MetadataVersion(term: durable.term, revision: revision)
    }

    var isUnconfirmed: Bool { state == .unconfirmed || state == .contradicted }

    /// Returns the changes that the takeover of `term` must store.
    mutating func begin(term: Term, _ cluster: ClusterRecords) -> [MetadataChange] {
        guard cluster.formatVersion >= .witnesses, !cluster.nodes.replicaHolders.isEmpty else {
            return []
        }
        state = .unconfirmed
        return [Mark(term: term, base: base).change]
    }

    /// The version to announce to the nodes.
    func announcedVersion(_ cluster: ClusterRecords, _ outbox: Outbox) -> MetadataVersion {
        guard outbox.isActive, state == .confirmed, cluster.formatVersion >= .witnesses else {
            return .unknown
        }
        return MetadataVersion(term: outbox.term, revision: outbox.revision)
    }

    /// Returns the error to pass to `contradict` if the node has seen metadata that it lacks.
    func rollback(
        revealedBy node: NodeRegistration, _ cluster: ClusterRecords, _ outbox: Outbox
    ) -> DatabaseError? {
        let seen = node.seenMetadata
        let own = seen.term == outbox.term ? max(base, announcedVersion(cluster, outbox)) : base
        guard outbox.isActive, node.cluster == cluster.clusterID, seen > own else { return nil }
        return DatabaseError(
            .fenced,
            "the metadata has gone back in time: \(node.name) has seen revision \(seen.revision.rawValue) of "
                + "controller term \(seen.term), but it is at revision \(own.revision.rawValue) of term \(own.term); "
                + "stop the controllers, and run kvctl metadata recover (Runbooks/KVMetadataWentBack.md)"
        )
    }

    /// Has the controller halt with `error`, unless it was deposed without noticing, as after a pause. The newer
    /// metadata is then its successor's, and the store refuses the mark, so that the controller only resigns.
    mutating func contradict(
        _ error: DatabaseError, _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        guard state != .contradicted else { return }
        let mark = Mark(term: outbox.term, base: max(base, announcedVersion(cluster, outbox)))
        state = .contradicted
        outbox.store(mark.change, then: .metadataOutdated(error))
    }

    /// Keeps a request until the metadata is confirmed.
    mutating func postpone(
        _ id: RequestID, _ body: TableRequest, of user: String?, _ cluster: ClusterRecords
    ) {
        let deadline = cluster.now + cluster.settings.requestDeadline
        waiting.append(Request(id: id, body: body, user: user, deadline: deadline))
    }

    /// Confirms the metadata if enough nodes have registered, and then returns the postponed requests. Otherwise
    /// refuses those that have waited too long.
    mutating func advance(_ cluster: ClusterRecords, _ outbox: inout Outbox) -> [Request] {
        guard outbox.isActive, state == .unconfirmed else { return [] }
        // A node that came back empty has nothing to say.
        let holders = cluster.nodes.replicaHolders.compactMap { cluster.nodes[$0] }.filter {
            !$0.wasWiped
        }
        let heard = holders.count { $0.formatVersions != nil }
        guard 2 * heard < holders.count else {
            state = .confirming
            outbox.store(.delete(key: StoreKey.unconfirmed), then: .metadataConfirmed)
            return exchange(&waiting, with: [])
        }
        while let first = waiting.first, first.deadline <= cluster.now {
            waiting.removeFirst()
            outbox.respond(
                first.id,
                DatabaseError(
                    .unavailable,
                    "only \(heard) of \(holders.count) nodes have confirmed that the metadata is "
                        + "current; start the others"))
        }
        return []
    }

    mutating func didStoreConfirmation() { if state == .confirming { state = .confirmed } }

    /// Returns the postponed requests, which the caller must answer.
    mutating func abandon() -> [RequestID] { exchange(&waiting, with: []).map(\.id) }
}

extension MetadataCheck.Mark {
    fileprivate var change: MetadataChange {
        var writer = ByteWriter()
        writer.write(term)
        base.encode(into: &writer)
        return .put(key: StoreKey.unconfirmed, value: writer.take(), lease: .none)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        self.init(term: try reader.read(), base: try MetadataVersion(from: &reader))
    }
}
