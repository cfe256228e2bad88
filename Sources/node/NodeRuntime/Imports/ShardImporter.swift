import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import ValueCore
import WireProtocol

/// Holds a leader's requests until the former owner of an importing shard has sent the records that they depend on.
///
/// A fetched record is logged before the operations and transactions that wait for it, and merged into list pages.
/// `ShardTransfers` copies the bulk of the shard meanwhile.
final class ShardImporter {
    let progress: ImportProgress
    private let raft: RaftDriver
    private let store: ReplicaStore
    private let context: NodeContext
    private let writes: WritePipeline
    private let records: RecordReader
    private let intake: RequestIntake
    private let shardReads: ShardReadServer
    private var responder: Responder { intake.responder }
    private var sessions: RouterSessions { intake.sessions }
    @exclusivity(unchecked) private var copies = ShardCopies()

    init(
        _ raft: RaftDriver, writes: WritePipeline, records: RecordReader, intake: RequestIntake,
        shardReads: ShardReadServer
    ) {
        (self.raft, store, context, self.writes) = (raft, raft.store, raft.context, writes)
        (self.records, self.intake, self.shardReads) = (records, intake, shardReads)
        progress = ImportProgress(context)
    }

    var isIdle: Bool { copies.isIdle }
    var hasFetches: Bool { !copies.fetches.isEmpty }

    /// Repeats unanswered requests to former owners, and fails the client requests that are overdue. Only this function
    /// visits all waiting requests; doing so for each response would be slow, since thousands may arrive at once.
    func tick(_ now: Instant) {
        guard !copies.isIdle, raft.isServing else { return }
        expireFetches(now)
        expirePages(now)
        expireTransactions(now)
    }

    /// Refuses all waiting requests, none of which was logged, because the leadership has ended.
    func abandon() {
        abandonTransactions()
        let abandoned = exchange(&copies, with: ShardCopies())
        progress.reset()
        for page in abandoned.pages { raft.respondNotLeader(page.waiter) }
        for fetch in abandoned.fetches.all {
            for (_, waiter) in fetch.operations { raft.respondNotLeader(waiter) }
        }
    }

    /// Reports the progress of every copy that this replica leads.
    func reports(_ archiveReads: ArchiveReads) -> [CopyReport] {
        guard raft.isServing else { return [] }
        return store.imports.compactMap { id in
            guard let owned = store.state.shards[id],
                case .importing(let source, _, let cursor) = owned.phase
            else { return nil }
            let account = progress.account(of: owned)
            // A verification must follow the `resync` that a suspect leader is about to log.
            var report = CopyReport(
                shard: id, epoch: owned.shard.epoch, isWhole: cursor == nil && !store.isSuspect,
                bytes: account.bytes.total ?? 0, records: account.records,
                isThrottled: raft.disk.scheduler.isThrottled(.move)
            )
            if cursor != nil, case .archive = source {
                report.problem = raft.disk.lackOfSpareSpace ?? archiveReads.problem(of: id)
            }
            return report
        }
    }

    // MARK: The former owner

    /// Sends a request to a replica of the former owner, preferably the one on this node.
    func ask(_ request: ShardReadRequest) {
        let own = context.cluster.node
        let others = (context.cluster.map.groups[request.source]?.placements ?? []).filter {
            $0.node != own
        }
        let isHere =
            intake.replicas[request.source]?.isFenced(request.shard, for: request.epoch) == true
        let target = isHere || others.isEmpty ? own : others[copies.turn % others.count].node
        if target == own {
            return shardReads.receive(
                ShardRead(request: request, requester: target, receivedAt: context.now))
        }
        context.peers.send(.shardRead, to: target) { request.encode(into: &$0) }
    }

    /// Continues the client request that waited for `response`. Returns a list request if this was the last response
    /// that it needed, for the caller to answer; otherwise returns nil.
    func receive(_ response: ShardRecords) -> ShardCopies.Page? {
        if let fetch = copies.fetches[response.token] {
            resume(fetch, with: response)
        } else if let index = copies.pages.firstIndex(where: {
            $0.unanswered[response.token] != nil
        }) {
            return receivePart(response, index)
        } else {
            receiveForTransaction(response)
        }
        return nil
    }

    /// Whether a response is free of errors and matches its digest. If not, another replica is asked next.
    func isSound(_ response: ShardRecords, asked: Instant) -> Bool {
        if response.error == nil, response.digest == ShardRecords.digest(of: response.records) {
            return true
        }
        passOverSource(asked: asked, now: context.now)
        return false
    }

    /// Turns to the next replica of the former owner, because a request sent at `asked` has failed.
    func passOverSource(asked: Instant, now: Instant) {
        copies.passOverReplica(asked: asked, now: now)
    }

    private func queueIsFull(_ what: String) -> DatabaseError {
        context.metrics.copyQueueFull.increment()
        return DatabaseError(.overloaded, "too many \(what); retry later")
    }

    // MARK: Operations on one key

    /// Queues the operation, and returns true, if it needs the former owner's record of its key, which is then fetched.
    /// Any operation on a key that is being fetched waits too, to keep the order. Returns false if it can proceed now,
    /// and throws if too many wait. Precondition: `store.key` holds its key.
    func waitsForFormerOwner(
        _ operation: ClientOperation, _ owned: OwnedShard, _ waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        if case .owned = owned.phase, copies.fetches.isEmpty { return false }
        guard !operation.flags.contains(.previousImported) else { return false }
        let key = store.key
        let routedKey = Bytes(key.routedKey)
        let pending = copies.fetches.token(of: routedKey, in: operation.shard)
        var former = GroupID.none
        if pending == nil {
            guard case .importing(.group(let source), _, .some) = owned.phase else { return false }
            former = source
            guard operation.dependsOnPrevious,
                !owned.isNewest(try store.version(of: key.bytes), key.routedKey)
            else { return false }
        }
        guard copies.fetches.hasRoom(for: waiter.user) else {
            throw queueIsFull(
                "requests are waiting for shard \(operation.shard), which is being copied")
        }
        if let pending {
            copies.fetches.append(Bytes(operation.bytes), waiter, to: pending)
            return true
        }
        let now = context.now
        let fetch = PendingFetches.Fetch(
            shard: owned.shard.id, epoch: owned.shard.epoch, routedKey: routedKey,
            token: context.random.next(), asked: now, deadline: now + ShardCopies.operationWait,
            operations: [(Bytes(operation.bytes), waiter)])
        copies.fetches.insert(fetch)
        ask(fetch, of: former)
        return true
    }

    private func ask(_ fetch: PendingFetches.Fetch, of source: GroupID) {
        ask(
            ShardReadRequest(
                of: fetch.routedKey, in: fetch.shard, fetch.epoch, from: source, to: store.group,
                token: fetch.token))
    }

    /// Logs the fetched record if it is needed, then readmits the operations that waited for it.
    private func resume(_ fetch: PendingFetches.Fetch, with response: ShardRecords) {
        guard isSound(response, asked: fetch.asked) else {
            // As a rule the replica has yet to apply the fence. The next tick asks again, not the timeout.
            return copies.fetches.setAsked(fetch.token, to: .origin)
        }
        copies.fetches.remove(fetch.token)
        guard raft.core.canPropose, let owned = try? store.state.owned(fetch.shard, fetch.epoch)
        else {
            for (_, waiter) in fetch.operations { raft.respondNotLeader(waiter) }
            return
        }
        do throws(DatabaseError) {
            if let record = response.records.first {
                let key = StorageLayout.key(store.id, owned.shard.table, fetch.routedKey)
                let own = try key.withRawBytes { (key) throws(DatabaseError) in
                    try store.version(of: key)?.sequencer ?? .zero
                }
                if own <= record.sequencer, read(fetch, of: key, from: record, owned) { return }
                // Reads need the record on the leader only, and a postponed one asks again and again.
                let isNeeded =
                    fetch.hasWrite && !copies.loggedImports.contains(fetch)
                    ? owned.mustLog(fetched: record.sequencer, own: own, of: fetch.routedKey)
                    : own < record.sequencer
                if isNeeded {
                    try writes.enqueueImport(record, owned)
                    copies.loggedImports.insert(fetch)
                }
            }
        } catch {
            for (_, waiter) in fetch.operations { responder.reply(waiter, error: error) }
            return
        }
        let marked = fetch.operations.map { bytes, waiter in (Self.behindImport(bytes), waiter) }
        intake.carryOutFirst(marked) { intake.admit(marked[$0].0, marked[$0].1) }
    }

    /// Returns the operation with the flag that says that the former owner's records are logged before it.
    private static func behindImport(_ operation: Bytes) -> Bytes {
        var marked = operation
        marked[ClientOperation.flagsOffset] |= OperationFlags.previousImported.lowByte
        return marked
    }

    /// Answers the operations waiting in `fetch` from the fetched record without logging it, and returns true, if only
    /// reads wait, the leader can serve them, no write of the key is pending, and the record needs no logged expiry.
    /// Otherwise returns false and answers nothing. Precondition: this group has no newer record.
    private func read(
        _ fetch: PendingFetches.Fetch, of key: Bytes, from record: ShardRecords.Record,
        _ owned: OwnedShard
    ) -> Bool {
        // A shard whose copy is finished keeps no tombstones: only its own records count then.
        guard owned.isImporting, raft.core.canRead,
            !writes.requests.isWritten(key.withUnsafeBytes { stableHash($0) })
        else { return false }
        for (bytes, _) in fetch.operations {
            let isRead = try? bytes.withOperation { !$0.code.isWrite }
            guard isRead == true else { return false }
        }
        return record.withStored { record in
            // Its deadline counts only now: an older record must not take its place.
            let time = records.readTime
            var findings: [(StoredRecord?, HashExcerpt?)] = []
            for (bytes, _) in fetch.operations {
                let finding = try? bytes.withOperation { (operation) throws(DatabaseError) in
                    try time.expiry(of: record.value, operation.fieldNames())
                }
                // What cannot be read is dealt with once it is logged.
                guard let (standing, excerpt) = finding else { return false }
                switch standing {
                case .there: findings.append((record, excerpt))
                case .over: findings.append((nil, nil))
                case .ending: return false
                }
            }
            intake.carryOutFirst(fetch.operations) { index in
                let ((bytes, waiter), (present, excerpt)) = (
                    fetch.operations[index], findings[index]
                )
                return
                    (try? bytes.withOperation { respondUnlessBusy($0, waiter, present, excerpt) })
                    ?? true
            }
            return true
        }
    }

    /// Answers the read with the former owner's record. Returns false, without answering, if the router's connection is
    /// too busy for a response of that size.
    private func respondUnlessBusy(
        _ operation: ClientOperation, _ waiter: Waiter, _ record: StoredRecord?,
        _ excerpt: HashExcerpt?
    ) -> Bool {
        if excerpt != nil || !operation.flags.contains(.withoutValue), let record,
            sessions[waiter]?.isBusy(for: record.body.count) == true
        {
            return false
        }
        records.reply(operation, waiter, ReadResponse(record: record, excerpt: excerpt))
        return true
    }

    private func expireFetches(_ now: Instant) {
        guard !copies.fetches.isEmpty else { return }
        for fetch in copies.fetches.all(where: { $0.deadline <= now }) {
            copies.fetches.remove(fetch.token)
            for (_, waiter) in fetch.operations {
                responder.reply(
                    waiter,
                    error: DatabaseError(
                        .unavailable,
                        "the source group of moving shard \(fetch.shard) does not respond"))
            }
        }
        for fetch in copies.fetches.all(where: { now - $0.asked >= ShardCopies.responseWait }) {
            copies.fetches.setAsked(fetch.token, to: now)
            copies.passOverReplica(asked: fetch.asked, now: now)
            guard case .importing(.group(let source), _, _) = store.state.shards[fetch.shard]?.phase
            else {
                continue
            }
            ask(fetch, of: source)
        }
    }

    // MARK: Transactions

    /// Queues the transaction, and returns true, if a former owner may have a newer record of one of its keys. Returns
    /// false if it can proceed now, and throws if too many wait. To save time, local versions are no longer looked up
    /// after `end`.
    func holds(
        _ operation: ClientOperation, _ transaction: Transaction, _ waiter: Waiter,
        lookingUntil end: Instant
    ) throws(DatabaseError) -> Bool {
        guard !store.imports.isEmpty, !operation.flags.contains(.previousImported) else {
            return false
        }
        var needs: [(key: WaitingTransactions.Key, need: WaitingTransactions.Need)] = []
        func require(_ need: WaitingTransactions.Need, in owned: OwnedShard) throws(DatabaseError) {
            guard case .importing(.group(let source), _, .some) = owned.phase else { return }
            // What was written here since need not wait behind questions to a silent former owner.
            let version = context.now <= end ? try store.version(of: store.key.bytes) : nil
            guard !owned.isNewest(version, store.key.routedKey) else { return }
            let key = WaitingTransactions.Key(
                shard: owned.shard.id, epoch: owned.shard.epoch, source: source,
                routedKey: Bytes(store.key.routedKey))
            needs.append((key, need))
        }
        for one in transaction.operations {
            try require(one.dependsOnPrevious ? .value : .nothing, in: store.locate(one))
        }
        for watched in transaction.watched {
            try require(.version, in: store.locate(watched.shard, watched.epoch, watched.key))
        }
        guard !needs.isEmpty else { return false }
        guard
            copies.transactions.add(
                Bytes(operation.bytes), waiter, needs: needs,
                deadline: context.now + ShardCopies.operationWait)
        else {
            throw queueIsFull("transactions are waiting for shards that are being copied")
        }
        raft.markDirty()
        return true
    }

    /// Readmits the waiting transactions that are ready, refuses those that have failed, and requests more records, as
    /// far as the turn's time allows. Call it at the end of each turn.
    func continueTransactions() {
        guard !copies.transactions.isEmpty else { return }
        guard raft.isServing else { return abandonTransactions() }
        copies.transactions.didApply(through: store.state.applied.index)
        while context.now <= context.shares.importing.end(from: context.now) {
            switch copies.transactions.takeOutcome() {
            case .ready(let operation, let waiter, let deadline):
                guard sessions[waiter] != nil,
                    !intake.admit(Self.behindImport(operation), waiter)
                else { continue }
                // Among the postponed requests of its router it would lose the mark, and begin again.
                copies.transactions.keepReady(operation, waiter, deadline: deadline)
            case .tooLarge(let waiter): raft.refuse(waiter, ReplicaStore.transactionIsTooLarge)
            case .failed(let error, let waiter): raft.refuse(waiter, error)
            case nil:
                let token = context.random.next()
                guard let key = copies.transactions.ask(token: token, at: context.now) else {
                    return
                }
                lookUp(for: key, token)
            }
        }
        raft.postpone()
    }

    /// Asks the former owner for a transaction's key, unless this group is known to have the newest record.
    private func lookUp(for key: WaitingTransactions.Key, _ token: UInt64) {
        do throws(DatabaseError) {
            let owned = try store.state.owned(key.shard, key.epoch)
            let version = try StorageLayout.key(store.id, owned.shard.table, key.routedKey)
                .withRawBytes { (stored) throws(DatabaseError) in try store.version(of: stored) }
            let isHere = key.routedKey.withUnsafeBytes { owned.isNewest(version, $0) }
            if isHere { copies.transactions.pass(token) } else { ask(for: key, token) }
        } catch {
            copies.transactions.fail(token, error)
        }
    }

    private func ask(for key: WaitingTransactions.Key, _ token: UInt64) {
        ask(
            ShardReadRequest(
                of: key.routedKey, in: key.shard, key.epoch, from: key.source, to: store.group,
                token: token))
    }

    private func receiveForTransaction(_ response: ShardRecords) {
        raft.markDirty()
        let token = response.token
        guard let question = copies.transactions.question(token) else {
            return copies.transactions.pass(token)
        }
        guard isSound(response, asked: question.asked) else { return }
        do throws(DatabaseError) {
            let owned = try store.state.owned(question.key.shard, question.key.epoch)
            // Its copy may be finished: then the record is here.
            guard owned.isImporting, let record = response.records.first else {
                return copies.transactions.pass(token)
            }
            // Watched records have no limit of bytes, and could use up the room that deletes need.
            if question.need == .version, let lack = raft.disk.lackOfSpace { throw lack }
            guard copies.transactions.canLogMore else {
                return copies.transactions.putBack(token)
            }
            try writes.enqueueImport(record, owned)
            let entry = writes.lastQueuedEntry
            let bytes = record.withStored { $0.value.content.count }
            copies.transactions.didLog(token, bytes: bytes, in: entry)
        } catch {
            copies.transactions.fail(token, error)
        }
    }

    private func expireTransactions(_ now: Instant) {
        guard !copies.transactions.isEmpty else { return }
        for (token, question) in copies.transactions.tick(
            at: now, silence: ShardCopies.responseWait)
        {
            copies.passOverReplica(asked: question.asked, now: now)
            ask(for: question.key, token)
        }
        raft.markDirty()
    }

    /// Refuses the waiting transactions, because the fetched records that were queued may never reach the log.
    func abandonTransactions() {
        copies.loggedImports = LoggedImports()
        for waiter in copies.transactions.removeAll() { raft.respondNotLeader(waiter) }
    }

    // MARK: Lists

    /// Queues a list request, asks the former owners for their records in its range, and returns true, if any of that
    /// range is not copied yet. Returns false if it can proceed now, and throws if too many wait.
    func holds(
        _ operation: ClientOperation, _ list: ListRequest, _ parts: [OwnedShard], waiter: Waiter
    ) throws(DatabaseError) -> Bool {
        var asked: [ShardCopies.Page.Part] = []
        for owned in parts {
            guard case .importing(.group(let source), _, let cursor?) = owned.phase else {
                continue
            }
            for range in ListMerge.ranges(of: owned, list) {
                // Below the cursor everything is here.
                if let end = range.end, compareBytes(end, cursor) <= 0 { continue }
                asked.append(
                    ShardCopies.Page.Part(
                        request: ShardReadRequest(
                            source: source, target: store.group, shard: owned.shard.id,
                            epoch: owned.shard.epoch, token: context.random.next(),
                            from: range.start, to: range.end,
                            bytesMax: min(list.bytesMax, ShardCopies.pageBytesMax)),
                        asked: context.now))
            }
        }
        guard !asked.isEmpty else { return false }
        guard copies.hasRoomForPage(of: waiter.user) else {
            throw queueIsFull("list requests are waiting for shards that are being copied")
        }
        copies.pages.append(
            ShardCopies.Page(
                operation, waiter, deadline: context.now + ShardCopies.operationWait, parts: asked))
        for part in asked { ask(part.request) }
        return true
    }

    private func receivePart(_ response: ShardRecords, _ index: Int) -> ShardCopies.Page? {
        guard let part = copies.pages[index].unanswered[response.token],
            isSound(response, asked: copies.pages[index].parts[part].asked)
        else { return nil }
        copies.pages[index].receive(response)
        return copies.pages[index].unanswered.isEmpty ? copies.pages.remove(at: index) : nil
    }

    private func expirePages(_ now: Instant) {
        guard !copies.pages.isEmpty else { return }
        let expired = copies.pages.filter { $0.deadline <= now }
        copies.pages.removeAll { $0.deadline <= now }
        for page in expired {
            responder.reply(
                page.waiter,
                error: DatabaseError(
                    .unavailable, "the source group of a moving shard does not respond"))
        }
        for index in copies.pages.indices {
            for part in copies.pages[index].parts.indices
            where copies.pages[index].parts[part].response == nil
                && now - copies.pages[index].parts[part].asked >= ShardCopies.responseWait
            {
                copies.passOverReplica(asked: copies.pages[index].parts[part].asked, now: now)
                copies.pages[index].parts[part].asked = now
                ask(copies.pages[index].parts[part].request)
            }
        }
    }
}
