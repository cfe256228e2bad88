import KVBase
import MetadataCore

/// Moves metadata into or out of etcd. Calls block. Every write is conditional on the head key, which all mutations
/// rewrite, so it cannot interleave with other writers.
public struct EtcdTransfer: Sendable {
    private let gateway: EtcdGateway
    private let layout: EtcdLayout
    private let prefix: String

    public init(_ settings: EtcdSettings) throws(DatabaseError) {
        gateway = try EtcdGateway(settings)
        layout = EtcdLayout(prefix: settings.prefix)
        prefix = settings.prefix
    }

    /// The etcdctl command that deletes the cluster's metadata. The prefix in it ends with a slash, because deleting
    /// `prod` would also delete `prod2/`.
    public var deleteCommand: String {
        "etcdctl del --prefix " + (prefix.hasPrefix("-") ? "-- " : "")
            + Shell.quote(String(decoding: layout.prefix, as: UTF8.self))
    }

    /// Aborts the running call, and fails all later ones.
    public func close() { gateway.close() }

    /// What is stored under the prefix.
    public enum Content: Hashable, Sendable {
        case nothing
        /// Metadata staged by the migration `id`, which is not valid yet.
        case incoming(id: UInt64, cluster: UInt64)
        /// The metadata was migrated out of etcd. The value is the migration's record, or nil if none was stored.
        case moved(MetadataMove?)
        case metadata(revision: Revision)
    }

    public func inspect() throws(DatabaseError) -> Content {
        let (record, _) = try head()
        guard let record else { return .nothing }
        switch try EtcdHead.Mark(record.value) {
        case .incoming(let id, let cluster, _): return .incoming(id: id, cluster: cluster)
        case .moved(let move): return .moved(move)
        case .head(let head): return .metadata(revision: head.revision)
        }
    }

    /// Passes the format version marker of the metadata in etcd to `check`, or nil if the metadata has none. Throws
    /// `.newer` if a later release wrote it. Does nothing if there is no metadata, or if etcd does not respond within 2 s.
    public static func checkFormat(
        _ settings: EtcdSettings, _ check: (FormatVersionMarker?) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        var hasty = settings
        (hasty.attemptTimeout, hasty.totalTimeout) = (.seconds(1), .seconds(2))
        let found: EtcdHead.Mark
        do throws(DatabaseError) {
            guard let record = try EtcdTransfer(hasty).headRecord() else { return }
            found = try EtcdHead.Mark(record.value)
        } catch {
            if error.fault == .newer { throw error }
            return
        }
        // The first controller of a new cluster writes the head for its lease, before any record.
        if case .head(let head) = found, head.revision != .none { try check(head.mark) }
    }

    /// The records whose keys begin with one of `prefixes`, as etcd holds them at this moment.
    public func records(under prefixes: [Bytes]) throws(DatabaseError) -> [MetadataRecord] {
        try EtcdImageReader(gateway: gateway, layout: layout, known: nil).records(under: prefixes)
    }

    // MARK: Into etcd

    /// Checks that the metadata of `cluster` may move into etcd. Throws `.refused` if the prefix holds other metadata
    /// or is in use, or etcd's error if a test key, named after this controller's `name`, cannot be written.
    public func check(cluster: UInt64, name: String) throws(DatabaseError) {
        try checkEmpty(try head(), cluster)
        let key = layout.prefix + Bytes("trial/\(name)".utf8)
        for operation in [EtcdOperation.put(key: key, value: [], lease: 0), .delete(key: key)] {
            _ = try failing { () throws(EtcdFailure) in
                try gateway.transact(EtcdTransaction(success: [operation]))
            }
        }
    }

    private func checkEmpty(
        _ found: (record: EtcdRecord?, sessions: [EtcdControllerEntry]), _ cluster: UInt64
    ) throws(DatabaseError) {
        let occupied = DatabaseError(
            .refused,
            "there is metadata below \(prefix) in etcd already: choose another etcd.prefix, or"
                + " delete the existing keys, but only if no cluster uses them and you have a"
                + " snapshot of etcd (\(deleteCommand))"
        )
        if let record = found.record {
            switch try? EtcdHead.Mark(record.value) {
            case .incoming(_, cluster, _), .moved(nil): break
            case .moved(let move?) where move.cluster == cluster: break
            default: throw occupied
            }
        }
        guard found.sessions.isEmpty else {
            throw DatabaseError(
                .refused,
                "other controllers are using the prefix \(prefix) in etcd already: "
                    + found.sessions.map(\.name).joined(separator: ", "))
        }
    }

    /// Copies `state` into etcd for the migration `id`, and verifies the copy, which becomes valid only with
    /// `complete`. Removes what an earlier attempt left, and throws `.refused` if the prefix holds other metadata or is
    /// in use. `progress` gets the number of records stored so far.
    public func stage(
        _ state: RevisionedState, id: UInt64, cluster: UInt64, progress: (Int) -> Void = { _ in }
    ) throws(DatabaseError) {
        precondition(state.leases.isEmpty && state.revision != .none)
        let found = try head()
        try checkEmpty(found, cluster)
        var new = EtcdHead()
        new.sequence = state.revision.rawValue
        new.writer = id
        new.revision = state.revision
        new.leaseHighest = state.leaseHighest
        new.mark = state.formatMarker
        // The head is written first, so that from now on no controller creates a cluster here.
        let mark = EtcdHead.Mark.incoming(id: id, cluster: cluster, new).encode()
        let mod = try step(
            [.put(key: layout.head, value: mark, lease: 0)]
                + [layout.data, layout.lease, layout.alive, layout.part].map { .deletePrefix($0) },
            head: found.record?.modRevision ?? 0)
        var batch: [EtcdOperation] = []
        var bytes = 0
        var done = 0
        var position = state.records.startPosition
        while !state.records.isEnd(position) {
            var key: Bytes = []
            state.records.withEntry(at: position) { raw, _ in key = Bytes(raw) }
            position = state.records.next(position)
            guard let record = state.get(key) else { continue }
            // The size limit is the same as for later changes of the record.
            let change = MetadataChange.put(key: key, value: record.value, lease: .none)
            if let objection = EtcdPart.objection(to: change) { throw objection }
            let byteCount = EtcdPart.byteCount(change)
            if batch.count == EtcdPart.changesMax || bytes + byteCount > EtcdPart.bytesMax {
                _ = try step(batch, head: mod)
                done += batch.count
                progress(done)
                batch.removeAll()
                bytes = 0
            }
            batch.append(.put(key: layout.data(key), value: EtcdValue.encode(record), lease: 0))
            bytes += byteCount
        }
        _ = try step(batch, head: mod)
        progress(done + batch.count)
        // Read the copy back and verify it.
        let there = try read(id: id)
        guard there.revision == state.revision, there.leaseHighest == state.leaseHighest,
            there.records.count == state.records.count,
            there.range(prefix: []) == state.range(prefix: [])
        else {
            throw DatabaseError(
                .storageFailed,
                "verification of the copy in etcd failed: \(there.records.count) records at"
                    + " revision \(there.revision), not \(state.records.count) at \(state.revision)"
            )
        }
    }

    /// Reads what the migration `id` has staged so far.
    private func read(id: UInt64) throws(DatabaseError) -> RevisionedState {
        try failing { () throws(EtcdFailure) in
            try EtcdImageReader(gateway: gateway, layout: layout, known: nil, incoming: id).read()
        }.state ?? RevisionedState()
    }

    /// Makes the metadata that the migration `id` has staged in etcd valid. Call it only after the migration is
    /// committed in the old store. Several controllers may call it: it does nothing if the metadata is valid already.
    /// Throws `.refused` if the prefix holds anything else.
    public func complete(id: UInt64) throws(DatabaseError) {
        let (record, _) = try head()
        guard let record, case .incoming(id, _, let head) = try EtcdHead.Mark(record.value) else {
            guard let record, case .head = try EtcdHead.Mark(record.value) else {
                throw DatabaseError(
                    .refused, "the metadata migrated to \(prefix) in etcd no longer exists")
            }
            return
        }
        _ = try step(
            [.put(key: layout.head, value: head.encode(), lease: 0)], head: record.modRevision)
    }

    // MARK: Out of etcd

    /// Commits the migration `move` out of etcd: writes `records`, and replaces the head key so that no mutation can
    /// follow. Throws `.refused` if the metadata has changed since it was read, or the election key's create revision
    /// is no longer `election`. After any other failure, the write may have succeeded.
    public func close(
        with records: [MetadataRecord], move: MetadataMove, election: UInt64
    ) throws(DatabaseError) {
        let (record, _) = try head()
        guard let record, case .head(let head) = try EtcdHead.Mark(record.value),
            head.revision.next() == move.revision
        else { throw Self.changed }
        guard head.staged == nil else {
            throw DatabaseError(.refused, "a large metadata change is still being applied")
        }
        var operations: [EtcdOperation] = [
            .put(key: layout.head, value: EtcdHead.Mark.moved(move).encode(), lease: 0)
        ]
        for record in records {
            operations.append(
                .put(key: layout.data(record.key), value: EtcdValue.encode(record), lease: 0))
        }
        _ = try step(
            operations, head: record.modRevision,
            and: [.createRevision(key: layout.election, election)])
    }

    // MARK: Helpers

    private static let changed = DatabaseError(
        .refused, "another writer changed the metadata in etcd concurrently")

    private func headRecord() throws(DatabaseError) -> EtcdRecord? {
        let response = try failing { () throws(EtcdFailure) in
            try gateway.transact(EtcdTransaction(success: [.get(key: layout.head)]))
        }
        return response.records.first?.first
    }

    private func head() throws(DatabaseError) -> (
        record: EtcdRecord?, sessions: [EtcdControllerEntry]
    ) {
        let record = try headRecord()
        let page = try failing { () throws(EtcdFailure) -> EtcdRangeResponse in
            try gateway.call(
                EtcdPath.range,
                EtcdRequest.range(
                    from: layout.controller, end: EtcdRequest.end(of: layout.controller),
                    limit: 100, revision: 0))
        }
        let places = page.records.compactMap {
            try? EtcdControllerEntry($0.value)
        }
        return (record, places)
    }

    /// Runs `operations` in one transaction, provided that the head key was last written at the etcd revision `head`
    /// and the comparisons `others` hold. Returns etcd's new revision, or throws `.refused`. It is safe to resend:
    /// finding the head key as the transaction itself writes it counts as success.
    private func step(
        _ operations: [EtcdOperation], head: UInt64, and others: [EtcdComparison] = []
    ) throws(DatabaseError) -> UInt64 {
        guard !operations.isEmpty else { return head }
        let response = try failing { () throws(EtcdFailure) in
            try gateway.transact(
                EtcdTransaction(
                    comparisons: [.modRevision(key: layout.head, head)] + others,
                    success: operations, failure: [.get(key: layout.head)]))
        }
        if response.succeeded { return response.header.revision }
        if case .put(layout.head, let value, _) = operations[0],
            let there = response.records.first?.first, there.value == value
        {
            return there.modRevision
        }
        throw Self.changed
    }

    private func failing<Value>(
        _ body: () throws(EtcdFailure) -> Value
    ) throws(DatabaseError) -> Value {
        do throws(EtcdFailure) {
            return try body()
        } catch {
            if case .refused(_, let message) = error {
                throw DatabaseError(.storageFailed, "etcd refused the request: \(message)")
            }
            throw DatabaseError(.unavailable, "etcd does not answer: \(error.message)")
        }
    }
}
