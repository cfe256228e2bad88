import KVBase
import MetadataCore
import MetadataStore

/// The state of the request that the store is processing.
struct EtcdWork {
    enum Request {
        case commit(MetadataTransaction, EtcdMetadataStore.Completion<Revision>)
        case read((Result<Void, MetadataError>) -> Void)
        case grant(Nanoseconds, EtcdMetadataStore.Completion<LeaseID>)
        case keepAlive(LeaseID, EtcdMetadataStore.Completion<Void>)
        /// Ends a lease. The completion is nil if the store itself ends an expired lease, rather than a caller.
        case revoke(LeaseID, EtcdMetadataStore.Completion<Void>?)

        func fail(_ error: MetadataError) {
            switch self {
            case .commit(_, let completion): completion(.failure(error))
            case .read(let completion): completion(.failure(error))
            case .grant(_, let completion): completion(.failure(error))
            case .keepAlive(_, let completion): completion(.failure(error))
            case .revoke(_, let completion): completion?(.failure(error))
            }
        }
    }

    let request: Request
    /// Whether etcd's head key has been read for this request, so that a response from the local copy is not stale.
    var isConfirmed = false
    /// For a lease grant, the ID of the etcd lease that was obtained for it, or 0 if there is none yet.
    var granted: UInt64 = 0
    var plan: EtcdPlan?
    /// The sequence number of the mutation that was sent to etcd for this request, or nil if none is outstanding. The
    /// write has succeeded if the mutation with that number turns out to be this store's.
    var sent: UInt64?

    init(_ request: Request) { self.request = request }
}

/// A mutation with its etcd transaction, which succeeds only while the head key is at the etcd revision `base`.
struct EtcdPlan {
    var mutation: MetadataMutation
    var lease: EtcdLease?
    var base: UInt64
    var head: EtcdHead
    /// The mutation's changes divided into parts, if they are too large for one etcd transaction. Otherwise empty.
    var parts: [[MetadataChange]] = []
    var staged = 0
    var transaction = EtcdTransaction()
}

extension EtcdMetadataStore {
    /// Advances the current request by one step, or completes it.
    func proceed() {
        guard let work else { return }
        if let sent = work.sent {
            if mirror.ownSequence == sent { return succeeded(work.request) }
            guard mirror.head.sequence >= sent else {
                guard let plan = work.plan else { return }
                return call(.write(plan.transaction))
            }
            // Another store's mutation came first.
            self.work?.sent = nil
            self.work?.plan = nil
        }
        switch work.request {
        case .read: confirmed { succeeded(work.request) }
        case .commit(let transaction, _):
            if let objection = mirror.state.objection(to: transaction) {
                confirmed { failed(objection) }
            } else if transaction.changes.isEmpty {
                confirmed { succeeded(work.request) }
            } else {
                mutate(.changes(transaction.changes), nil)
            }
        case .grant(let ttl, _):
            let second = Nanoseconds.seconds(1).count
            guard work.granted != 0 else {
                return call(.grant(seconds: max(1, (ttl.count + second - 1) / second)))
            }
            mutate(
                .leaseGranted(LeaseID(mirror.head.leaseHighest.rawValue + 1), ttl: ttl),
                EtcdLease(etcd: work.granted, ttl: ttl))
        case .keepAlive(let lease, _):
            guard let known = mirror.leases[lease], mirror.alive.contains(lease) else {
                return confirmed { failed(.leaseNotFound(lease)) }
            }
            call(.keepAlive(known.etcd))
        case .revoke(let lease, _):
            guard mirror.state.hasLease(lease) else {
                return confirmed { failed(.leaseNotFound(lease)) }
            }
            mutate(.leaseEnded(lease), mirror.leases[lease])
        }
    }

    /// Runs `body` if etcd has confirmed for this request that the local copy is current. Otherwise reads etcd's head
    /// key to confirm that, and does not run `body`; `proceed` tries again afterwards.
    private func confirmed(_ body: () -> Void) {
        if work?.isConfirmed == true { body() } else { call(.confirm) }
    }

    private func failed(_ error: MetadataError) {
        guard let work else { return }
        self.work = nil
        finish(work.request, error)
    }

    /// Completes the current request successfully. The local copy must already include the request's mutation, if any,
    /// and may include later ones.
    private func succeeded(_ request: EtcdWork.Request) {
        let revision = work?.plan?.head.revision ?? mirror.state.revision
        let lease = work?.plan?.head.leaseHighest ?? .none
        let etcdLease = work?.plan?.lease?.etcd
        work = nil
        switch request {
        case .commit(_, let completion): respond { completion(.success(revision)) }
        // A read completes at once, so that it sees no later change of the local copy.
        case .read(let completion): completion(.success(()))
        case .grant(_, let completion): respond { completion(.success(lease)) }
        case .keepAlive(_, let completion): respond { completion(.success(())) }
        case .revoke(let id, let completion):
            ending.remove(id)
            if let etcdLease { forget(etcdLease) }
            if let completion { respond { completion(.success(())) } }
        }
    }

    // MARK: Mutations

    private func mutate(_ mutation: MetadataMutation, _ lease: EtcdLease?) {
        if case .closed = fence {
            return failed(
                .failed(
                    DatabaseError(
                        .unavailable,
                        "this controller may not change metadata: it is not the active controller"))
            )
        }
        if mirror.head.staged != nil { return place() }
        if work?.plan?.base != mirror.headModRevision || work?.plan?.mutation != mutation {
            do throws(DatabaseError) {
                work?.plan = try plan(mutation, lease)
            } catch {
                return failed(.failed(error))
            }
        }
        guard let plan = work?.plan else { return }
        if plan.staged < plan.parts.count {
            call(.stage(stage(plan)))
        } else {
            work?.sent = plan.head.sequence
            call(.write(plan.transaction))
        }
    }

    private func plan(
        _ mutation: MetadataMutation, _ lease: EtcdLease?
    ) throws(DatabaseError) -> EtcdPlan {
        var head = mirror.head
        head.sequence += 1
        head.writer = mirror.writer
        var plan = EtcdPlan(
            mutation: mutation, lease: lease, base: mirror.headModRevision, head: head)
        var operations: [EtcdOperation] = []
        var changes: [MetadataChange] = []
        switch mutation {
        case .changes(let list): changes = list
        case .leaseGranted(let id, _):
            head.leaseHighest = id
            operations = [
                .put(key: layout.lease(id), value: lease?.encode() ?? [], lease: 0),
                .put(key: layout.alive(id), value: [], lease: lease?.etcd ?? 0),
            ]
        case .leaseEnded(let id):
            operations = [.delete(key: layout.lease(id)), .delete(key: layout.alive(id))]
            let keys = mirror.state.leases.first { $0.id == id }?.keys ?? []
            changes = keys.map { .delete(key: $0) }
        }
        if !changes.isEmpty { head.revision = head.revision.next() }
        if case .put(_, let value, _)? = changes.first(where: { $0.key == FormatVersionMarker.key })
        {
            head.mark = try FormatVersionMarker(value)
        }
        for change in changes {
            if let objection = EtcdPart.objection(to: change) { throw objection }
        }
        let parts = EtcdPart.cut(changes)
        if parts.count > 1 {
            plan.parts = parts
            head.staged = EtcdHead.Staged(count: UInt32(parts.count), next: 0)
        } else {
            operations += changes.map { operation($0, at: head.revision) }
        }
        operations.append(.put(key: layout.head, value: head.encode(), lease: 0))
        plan.head = head
        plan.transaction = guarded(operations)
        return plan
    }

    /// Builds a transaction that runs `operations` only if the head key still matches the local copy and, with the
    /// fence `held`, this controller is still elected. Otherwise it reads the head and election keys.
    private func guarded(_ operations: [EtcdOperation]) -> EtcdTransaction {
        var comparisons: [EtcdComparison] = [
            .modRevision(key: layout.head, mirror.headModRevision)
        ]
        if mirror.headModRevision != 0 {
            // In an etcd that was restored another mutation may have the same etcd revision.
            comparisons.append(.value(key: layout.head, mirror.head.encode()))
        }
        return EtcdTransaction(
            comparisons: comparisons + fenced,
            success: operations, failure: [.get(key: layout.head), .get(key: layout.election)])
    }

    private var fenced: [EtcdComparison] {
        guard case .held(let revision) = fence else { return [] }
        return [.createRevision(key: layout.election, revision)]
    }

    private func operation(_ change: MetadataChange, at revision: Revision) -> EtcdOperation {
        switch change {
        case .put(let key, let value, let lease):
            let created = mirror.state.get(key)?.createRevision ?? revision
            return .put(
                key: layout.data(key),
                value: EtcdValue.encode(
                    MetadataRecord(
                        key: key, value: value, createRevision: created, modRevision: revision,
                        lease: lease)), lease: 0)
        case .delete(let key): return .delete(key: layout.data(key))
        }
    }

    private func stage(_ plan: EtcdPlan) -> EtcdTransaction {
        let key = layout.part(
            writer: plan.head.writer, sequence: plan.head.sequence, index: plan.staged)
        return EtcdTransaction(
            comparisons: fenced,
            success: [.put(key: key, value: EtcdPart.encode(plan.parts[plan.staged]), lease: 0)],
            failure: [.get(key: layout.head), .get(key: layout.election)])
    }

    /// Starts the etcd transaction that copies the next staged part of the newest mutation to the data keys. Any
    /// controller's store may do this, with the same result.
    private func place() {
        guard let staged = mirror.head.staged else { return }
        let changes: [MetadataChange]
        do throws(DatabaseError) {
            changes = try mirror.stagedChanges(staged.next)
        } catch {
            return fail(error)
        }
        var operations = changes.map { change -> EtcdOperation in
            // The mutation is the newest, so the local copy has exactly the records that it wrote.
            guard case .put(let key, _, _) = change, let record = mirror.state.get(key) else {
                return .delete(key: layout.data(change.key))
            }
            return .put(key: layout.data(key), value: EtcdValue.encode(record), lease: 0)
        }
        operations.append(
            .delete(
                key: layout.part(
                    writer: mirror.head.writer, sequence: mirror.head.sequence,
                    index: Int(staged.next))))
        var head = mirror.head
        let next = staged.next + 1
        head.staged =
            next < staged.count ? EtcdHead.Staged(count: staged.count, next: next) : nil
        operations.append(.put(key: layout.head, value: head.encode(), lease: 0))
        call(.place(guarded(operations), head: head))
    }

    /// Starts at most one background request while the store is idle: a probe of etcd after an outage, a requested
    /// check of the head key, or applying or deleting the staged parts of large mutations.
    func cleanUp() {
        if outage != nil {
            // Whether etcd is back.
            return call(isFull ? .probe : .confirm)
        }
        if needsHeadCheck {
            needsHeadCheck = false
            return call(.confirm)
        }
        guard fence != .closed else { return }
        if mirror.head.staged != nil { return place() }
        guard case .held = fence, !mirror.parts.isEmpty else { return }
        // Delete the parts of mutations that deposed controllers never finished.
        call(.sweep(guarded([.deletePrefix(layout.part)])))
    }

    /// Queues the revocation of the store's leases whose underlying etcd lease has expired.
    func endLeases() {
        guard fence != .closed else { return }
        for lease in mirror.endedLeases where !ending.contains(lease) {
            ending.insert(lease)
            waiting.append(.revoke(lease, nil))
        }
    }

    // MARK: Answers

    func answered(_ call: EtcdCall, _ response: EtcdResponse) {
        switch (call, response) {
        case (.confirm, .transaction(let response)), (.probe, .transaction(let response)):
            see(response.records.first?.first)
            work?.isConfirmed = true
        case (.write, .transaction(let response)): written(response)
        case (.stage, .transaction(let response)):
            if response.succeeded { work?.plan?.staged += 1 } else { deposed(response) }
        case (.place(_, let head), .transaction(let response)):
            if response.succeeded {
                mirror.observe(head, modRevision: response.header.revision)
            } else {
                deposed(response)
            }
        case (.sweep, .transaction(let response)):
            mirror.dropParts()
            if !response.succeeded { deposed(response) }
        case (.grant, .lease(let lease)): work?.granted = lease
        case (.keepAlive, .lives(let lives)):
            guard let work, case .keepAlive(let lease, _) = work.request else { return }
            if lives { succeeded(work.request) } else { failed(.leaseNotFound(lease)) }
        default: break
        }
    }

    private func written(_ response: EtcdTransactionResponse) {
        guard let plan = work?.plan else { return }
        guard response.succeeded else {
            statistics.conflicts += 1
            if case .some(let record) = response.records.first?.first,
                let head = try? EtcdHead(record.value), head.sequence >= plan.head.sequence
            {
                // The local copy shows which store wrote that mutation once it has caught up.
                return see(record)
            }
            work?.sent = nil
            work?.plan = nil
            return deposed(response)
        }
        guard mirror.head.sequence < plan.head.sequence else { return }
        do throws(DatabaseError) {
            if !plan.parts.isEmpty {
                var parts: [Int: Bytes] = [:]
                for (index, changes) in plan.parts.enumerated() {
                    parts[index] = EtcdPart.encode(changes)
                }
                mirror.hold(
                    EtcdMirror.PartSet(
                        writer: plan.head.writer, sequence: plan.head.sequence, parts: parts))
            }
            let event = try mirror.apply(
                plan.mutation, lease: plan.lease, head: plan.head,
                modRevision: response.header.revision)
            if let event { publish(event) }
        } catch {
            fail(error)
        }
    }

    /// Handles a transaction whose comparisons failed. If this controller is no longer elected, closes the fence and
    /// fails the current request with `fenced`. Then checks the head key in the response, which the local copy must
    /// catch up with.
    private func deposed(_ response: EtcdTransactionResponse) {
        if case .held(let revision) = fence {
            let held = response.records.dropFirst().first?.first?.createRevision ?? 0
            if held != revision {
                fence = .closed
                if work != nil {
                    failed(
                        .failed(DatabaseError(.fenced, "another controller was elected in etcd")))
                }
            }
        }
        see(response.records.first?.first)
    }

    private func see(_ record: EtcdRecord?) {
        guard let record else {
            if sequenceAtCall != 0 { wentBack(EtcdHead(), isThere: false) }
            return
        }
        do throws(DatabaseError) {
            let head = try EtcdHead(record.value)
            // An answer shows at least what was known when it was asked for; the watch may have
            // brought more since.
            guard head.sequence >= sequenceAtCall else { return wentBack(head, isThere: true) }
            guard head.sequence >= mirror.head.sequence else { return }
            if head.sequence == mirror.head.sequence, head.writer != mirror.head.writer {
                return wentBack(head, isThere: true)
            }
            mirror.observe(head, modRevision: record.modRevision)
            awaited = max(awaited, head.sequence)
        } catch {
            fail(error)
        }
    }

    /// Fails the current request, if any, because etcd has refused it.
    func refused(_ code: UInt64, _ message: String) {
        guard work != nil else { return }
        failed(.failed(DatabaseError(.refused, "etcd refused the request: \(message)")))
    }
}
