// What reaches the router from outside: answers, connections, map updates.

import KVBase
import SecurityCore
import ShardCore

extension RequestRouter {
    // MARK: Answers

    /// Handles one response of `node`, and returns what the caller must do with it. `hint` is the leader that a
    /// `.notLeader` error names. `claimant` is the table whose name is the key, according to an `.isTable` error or the
    /// record that a `.readRecord` has read. `holders` are the replicas that have a successful write.
    ///
    /// After `.deliver` the operation has ended, and the caller must pass the response, even an error, to the client.
    mutating func receive(
        from node: NodeID, token: UInt32, error: ErrorCode?, holders: WriteAcks = .majority,
        hint: (term: Term, node: NodeID)? = nil, claimant: @autoclosure () -> TableID? = nil,
        now: Instant,
        into effects: inout RouterEffects
    ) -> ResponseVerdict {
        stepTime = now
        guard token < operations.count, let link = linkIndex(of: node) else { return .dropped }
        let operation = operations[Int(token)]
        guard operation.state == .sent || operation.isDetached, operation.link == link else {
            return .dropped
        }
        if operation.isDetached {
            receiveLate(token, error, holders)
            return .dropped
        }
        let destination = operation.destination
        if operation.isNumbered, error == .unknownOutcome {
            // The next leader may know.
            lose(token)
            return .held
        }
        let hasHeld = clients[Int(destination.client)].heldCount > 0
        if let error, let reason = retryReason(error, of: token) {
            refuse(token, reason, hint: hint, now: now, into: &effects)
            wakeSameKey(of: destination.client, now: now)
            return .held
        }
        if error == .isTable || (error == nil && operation.code == .readRecord),
            let claimant = claimant(),
            holdIfClaimed(claimant, token, now: now, into: &effects)
        {
            wakeSameKey(of: destination.client, now: now)
            return .held
        }
        if operation.flags.contains(.acksAll), error == nil, holders != .all {
            failForAll(token, isAnswered: true, into: &effects)
            if hasHeld {
                retryClient(destination.client, now: now, routesChanged: false, into: &effects)
            }
            return .dropped
        }
        if operation.isNumbered, error.settlesWrite, holders != .leader {
            recordResponse(to: token)
        }
        if hasHeld, error.map(Self.orderedErrors.contains) ?? true {
            if hasOvertaken(token) {
                // A leader that hands over refuses writes and still serves reads.
                hold(token, .behindHeld, retryAt: .origin, now: now)
                wakeSameKey(of: destination.client, now: now)
                return .held
            }
            failOvertaken(by: token, into: &effects)
        }
        recordEnd(of: token)
        if error == nil { count(operation, holders) }
        if error == nil, holders == .leader { awaitConfirmation(token) } else { release(token) }
        if hasHeld {
            retryClient(
                destination.client, now: now, routesChanged: false, into: &effects)
        }
        return .deliver(destination, operation.code, submitted: operation.submitted)
    }

    /// Returns the destination of the operation with this token; nil unless it was sent to `node` and a client still
    /// waits for the response. It changes nothing, but is `mutating` because the compiler would otherwise copy the
    /// whole router for each call.
    mutating func destination(of token: UInt32, sentTo node: NodeID) -> Destination? {
        guard token < operations.count, let link = linkIndex(of: node) else { return nil }
        let operation = operations[Int(token)]
        return operation.state == .sent && operation.link == link ? operation.destination : nil
    }

    /// Returns the user of the operation with this token, whether or not a client still waits for it; nil unless it was
    /// sent to `node`, which has yet to answer it.
    func user(of token: UInt32, sentTo node: NodeID) -> UserKey? {
        guard token < operations.count, let link = linkIndex(of: node) else { return nil }
        let operation = operations[Int(token)]
        let isUnanswered = operation.state == .sent || operation.isDetached
        return isUnanswered && operation.link == link ? operation.user : nil
    }

    /// The errors that may depend on a record's content, or may have changed the record. A response with such an error
    /// must keep a client's order of operations on the key, as a success must.
    private static let orderedErrors: [ErrorCode] = [
        .conditionFailed, .wrongKind, .invalidRequest, .tooLarge, .unknownOutcome,
    ]

    /// Handles a response that no client waits for any more.
    private mutating func receiveLate(_ token: UInt32, _ error: ErrorCode?, _ holders: WriteAcks) {
        // A leader-only acknowledgement is followed by another response, so the index stays reserved.
        guard error != nil || holders != .leader else { return }
        if operations[Int(token)].state == .unconfirmed {
            if error == nil { recordResponse(to: token) } else { counters.writesUnconfirmed += 1 }
        } else {
            counters.lateResponses += 1
            links[Int(operations[Int(token)].link)].isSilent = false
        }
        release(token)
    }

    private mutating func count(_ operation: PendingOperation, _ holders: WriteAcks) {
        if operation.isStale { counters.staleReads += 1 }
        switch holders {
        case .majority: break
        case .leader: counters.writesByLeader += 1
        case .all: counters.writesByAll += 1
        }
    }

    /// Fails with `unknownOutcome` an `ACKS ALL` write that took effect, but is not known to have reached every
    /// replica. `isAnswered` means that the node will send no further response.
    mutating func failForAll(
        _ index: UInt32, isAnswered: Bool, into effects: inout RouterEffects
    ) {
        if operations[Int(index)].isNumbered { recordResponse(to: index) }
        fail(
            index,
            DatabaseError(
                .unknownOutcome,
                "the write took effect, but it is not known whether every replica has it"),
            isAnswered: isAnswered, into: &effects)
    }

    /// Makes the client's first held operation due for a retry, if it was waiting for an earlier operation on the same
    /// key. It is retried only in the next `advance`, since the rest of the response frame is usually refused as well.
    private mutating func wakeSameKey(of client: UInt32, now: Instant) {
        guard let index = firstHeld(of: client), operations[Int(index)].waitsForSameKey else {
            return
        }
        operations[Int(index)].waitsForSameKey = false
        operations[Int(index)].retryAt = now
    }

    /// Why an operation may be tried again after `error`; nil when the client gets the error.
    private func retryReason(_ error: ErrorCode, of index: UInt32) -> RetryReason? {
        switch error {
        case .notLeader: .notLeader
        case .unavailable: .unavailable
        case .staleEpoch, .tableNotFound: .staleEpoch
        case .unknownOutcome: operations[Int(index)].isWrite ? nil : .unavailable
        default: nil
        }
    }

    private mutating func refuse(
        _ index: UInt32, _ reason: RetryReason, hint: (term: Term, node: NodeID)?, now: Instant,
        into effects: inout RouterEffects
    ) {
        let group = operations[Int(index)].group
        if reason == .staleEpoch {
            effects.wantsMapRefresh = true
            if operations[Int(index)].code.isPlanned { operations[Int(index)].wantsNewPlan = true }
        }
        var retryAt: Instant?
        if operations[Int(index)].isStale {
            // Another replica may know more; each is asked once before anybody waits.
            operations[Int(index)].attempts = min(operations[Int(index)].attempts + 1, 16)
            if operations[Int(index)].attempts < 3 { retryAt = now }
        } else if operations[Int(index)].wantsNewPlan {
            retryAt = now + tuning.backoffMax
        } else if reason == .notLeader {
            // The map may already name another leader.
            let link = openLink(to: group)
            if link != PendingOperation.none, link != operations[Int(index)].link { retryAt = now }
        }
        hold(index, reason, retryAt: retryAt, now: now)
        // A hint without a leader says less than the map, so wait for the controller.
        if reason == .notLeader, let hint, hint.node != .none {
            observe(
                GroupLeader(group: group, term: hint.term, node: hint.node), now: now,
                into: &effects)
        }
    }

    // MARK: Map

    /// Applies a map update, and retries the operations that it affects. Returns false if the update does not fit the
    /// current map, or leaves a gap between shards; a full map is needed then.
    mutating func apply(
        _ update: MapUpdate, now: Instant, into effects: inout RouterEffects
    ) -> Bool {
        stepTime = now
        var before = update.changes.compactMap { change -> Table? in
            switch change {
            case .tableRemoved(let table): map.tables[table]
            case .table(let table): map.tables[table.id]
            default: nil
            }
        }
        // A whole map, and the last of several pieces, remove tables that they do not name.
        if update.isLast, update.isFull || update.piece > 0 { before = Array(map.tables.elements) }
        let isTaken = map.apply(update)
        rememberFormerNames(before.filter { map.tables[$0.id] == nil })
        followNames(of: before.filter { map.tables[$0.id]?.name ?? $0.name != $0.name })
        routeVersion += 1
        for node in map.nodes.elements { addLink(node.id) }
        findNearNodes()
        findWritesInDoubt()
        resendReads(now: now)
        retryHeld(now: now, routesChanged: true, into: &effects)
        return isTaken
    }

    /// Redirects the pending operations of renamed tables, as after a swap, so that a retry goes to the table that now
    /// has the name that the client used. `renamed` has the tables as they were before the rename.
    private mutating func followNames(of renamed: [Table]) {
        guard !renamed.isEmpty else { return }
        var successors: [TableID: TableID] = [:]
        for table in renamed {
            successors[table.id] = map.successor(of: table)?.table.id ?? TableID.none
        }
        // Order keys depend on the table. The walk is in order of submission, so the last operation on a key wins.
        lastHeldByKey = [:]
        var index = oldest
        while index != PendingOperation.none {
            let operation = operations[Int(index)]
            if let table = successors[operation.table] { operations[Int(index)].table = table }
            if operation.state == .held {
                let hash = orderKey(index)
                operations[Int(index)].orderKey = hash
                lastHeldByKey[hash] = index
            }
            index = operation.newer
        }
    }

    /// Records a group's new leader in the map, and retries the operations that wait for it. Does nothing if the map
    /// already has this leader or a newer leader.
    mutating func observe(
        _ leader: GroupLeader, now: Instant, into effects: inout RouterEffects
    ) {
        stepTime = now
        guard map.observeLeader(leader) else { return }
        routeVersion += 1
        findWritesInDoubt()
        resendReads(now: now)
        retryHeld(now: now, routesChanged: true, into: &effects)
    }

    /// Resends the reads that are in flight to a former leader, which may have stopped without closing its connection.
    /// A read is not resent if its client has a write of the same key in flight, since the write may still take effect
    /// and the two must stay in order.
    mutating func resendReads(now: Instant) {
        var written: Set<UInt64> = []
        forEachInFlight { index, operation in
            if operation.isWrite { written.insert(orderKey(index)) }
        }
        var moved: [UInt32] = []
        forEachInFlight { index, operation in
            guard !operation.isWrite, !operation.isStale else { return }
            let link = openLink(to: operation.group)
            guard link != PendingOperation.none, link != operation.link else { return }
            if operation.code == .list || !written.contains(orderKey(index)) { moved.append(index) }
        }
        for index in moved { sendAgain(index, now: now) }
    }

    func forEachInFlight(_ body: (_ index: UInt32, _ operation: PendingOperation) -> Void) {
        var index = oldest
        while index != PendingOperation.none {
            let operation = operations[Int(index)]
            if operation.isInFlight { body(index, operation) }
            index = operation.newer
        }
    }

    /// Holds an operation for an immediate retry. If it is still in flight it gets a new token, and the old response is
    /// ignored.
    mutating func sendAgain(
        _ index: UInt32, because reason: RetryReason = .leaderChanged, now: Instant
    ) {
        guard operations[Int(index)].state == .sent else {
            return hold(index, reason, retryAt: now, now: now)
        }
        counters[reason] += 1
        leave(index, reason, isSent: true)
        let copy = bytes(of: index)
        let old = operations[Int(index)]
        let fresh = allocate(old)
        pendingBytesByUser.add(Int(old.count), to: old.user)
        keep(ByteWriter(continuing: copy), for: fresh)
        replace(index, by: fresh)
        operations[Int(index)].state = .abandoned
        operations[Int(fresh)].state = .held
        operations[Int(fresh)].orderKey = orderKey(fresh)
        operations[Int(fresh)].retryAt = now
        linkHeld(fresh)
    }

    // MARK: Connections

    /// Handles an opened connection to a node, and retries the held operations.
    mutating func nodeDidOpen(
        _ node: NodeID, now: Instant, into effects: inout RouterEffects
    ) {
        stepTime = now
        addLink(node)
        links[Int(linkIndex(of: node)!)].isOpen = true
        links[Int(linkIndex(of: node)!)].isSilent = false
        retryHeld(now: now, routesChanged: true, into: &effects)
    }

    /// Handles the end of the connection to a node. Reads, and writes that were not sent yet, are retried. A write that
    /// was sent waits for the group's next leader to report its outcome, or fails with `unknownOutcome` if it has no
    /// `RequestNumber`. If the node has announced that it executes nothing more (`hasFinished`), sent writes are
    /// retried too.
    mutating func nodeDidClose(
        _ node: NodeID, hasFinished: Bool = false, now: Instant, into effects: inout RouterEffects
    ) {
        stepTime = now
        guard let link = linkIndex(of: node), links[Int(link)].isOpen else { return }
        links[Int(link)].isOpen = false
        routeVersion += 1
        effects.unreachable.append(node)
        let name = nodeName(node)
        // Client by client in order of deadline, so that held operations keep their order.
        var index = oldest
        while index != PendingOperation.none {
            let next = operations[Int(index)].newer
            let operation = operations[Int(index)]
            if operation.state == .sent, operation.link == link {
                if hasFinished || !operation.isWrite || batches[Int(operation.batch)].isOpen {
                    hold(index, .connectionLost, retryAt: now, now: now)
                } else if operation.isNumbered {
                    lose(index)
                } else {
                    fail(
                        index,
                        DatabaseError(
                            .unknownOutcome,
                            "the connection to \(name) broke; "
                                + "the write may have been applied"), into: &effects)
                }
            }
            index = next
        }
        for index in operations.indices
        where operations[index].isDetached && operations[index].link == link {
            if operations[index].state == .unconfirmed { counters.writesUnconfirmed += 1 }
            release(UInt32(index))
        }
        dropUnsent(of: link)
        retryHeld(now: now, routesChanged: true, into: &effects)
    }

    public func isOpen(_ node: NodeID) -> Bool {
        linkIndex(of: node).map { links[Int($0)].isOpen } ?? false
    }

    private mutating func dropUnsent(of link: UInt32) {
        var dropped: [UInt32] = []
        if links[Int(link)].current != PendingOperation.none {
            dropped.append(links[Int(link)].current)
            links[Int(link)].current = PendingOperation.none
        }
        readyBatches.removeAll { ready in
            guard ready.link == link else { return false }
            dropped.append(ready.batch)
            return true
        }
        for batch in dropped {
            precondition(batches[Int(batch)].users == 0)
            recycle(batch)
        }
    }
}
