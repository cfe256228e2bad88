// Holding, retrying and giving up.

import KVBase
import ShardCore

extension RequestRouter {
    // MARK: Time

    /// When `advance` must be called next; nil if nothing is scheduled.
    var nextWake: Instant? {
        var wake: Instant? =
            oldest == PendingOperation.none ? nil : operations[Int(oldest)].deadline
        if let read = replicaReads.first { wake = min(wake ?? read.until, read.until) }
        for client in heldClients {
            // An operation that waits for one on the same key is woken by that one's response or deadline.
            guard let index = firstHeld(of: client), !operations[Int(index)].waitsForSameKey
            else { continue }
            let retryAt = operations[Int(index)].retryAt
            if wake.map({ retryAt < $0 }) ?? true { wake = retryAt }
        }
        return wake
    }

    /// Fails the operations that are past their deadline, and retries those that are due.
    mutating func advance(now: Instant, into effects: inout RouterEffects) {
        stepTime = now
        while oldest != PendingOperation.none, operations[Int(oldest)].deadline <= now {
            expire(oldest, into: &effects)
        }
        resendStaleReads(now: now)
        retryHeld(now: now, routesChanged: false, into: &effects)
    }

    private mutating func expire(_ index: UInt32, into effects: inout RouterEffects) {
        let operation = operations[Int(index)]
        let waited = "after \((operation.deadline - operation.submitted).count / 1_000_000) ms"
        let error: DatabaseError
        if operation.state == .held {
            error = DatabaseError(
                .deadlineExceeded,
                "group \(operation.group) could not be reached \(waited); nothing was applied")
        } else if operation.isWrite {
            error = DatabaseError(
                .unknownOutcome,
                "request timed out: no answer \(waited); the write may have been applied")
        } else {
            error = DatabaseError(.deadlineExceeded, "request timed out: no answer \(waited)")
        }
        fail(index, error, into: &effects)
    }

    // MARK: Holding

    /// Holds an operation for a retry at `retryAt`, or after a backoff if that is nil. If the operation was sent, its
    /// bytes are copied out of its frame.
    mutating func hold(
        _ index: UInt32, _ reason: RetryReason, retryAt: Instant? = nil, now: Instant
    ) {
        counters[reason] += 1
        if operations[Int(index)].state == .sent {
            leave(index, reason, isSent: true)
            leaveLink(index)
            let copy = bytes(of: index)
            leaveBatch(operations[Int(index)].batch)
            keep(ByteWriter(continuing: copy), for: index)
        }
        operations[Int(index)].state = .held
        operations[Int(index)].orderKey = orderKey(index)
        operations[Int(index)].waitsForSameKey = false
        operations[Int(index)].retryAt = retryAt ?? now + backoff(index)
        linkHeld(index)
    }

    /// Counts an attempt, and returns the wait before the next, which doubles each time up to a limit. The limit is up
    /// to eight times higher for large operations, since each attempt resends the value.
    private mutating func backoff(_ index: UInt32) -> Nanoseconds {
        let attempts = operations[Int(index)].attempts
        operations[Int(index)].attempts = min(attempts + 1, 16)
        let weight = min(1 + operations[Int(index)].count / (64 << 10), 8)
        return min(tuning.backoffMin * (1 << UInt64(attempts)), tuning.backoffMax * UInt64(weight))
    }

    /// Retries the held operations that are due, or all of them if routes have changed.
    mutating func retryHeld(
        now: Instant, routesChanged: Bool, into effects: inout RouterEffects
    ) {
        var kept = 0
        for position in heldClients.indices {
            let client = heldClients[position]
            if clients[Int(client)].heldCount > 0 {
                retryClient(client, now: now, routesChanged: routesChanged, into: &effects)
            }
            if clients[Int(client)].heldCount > 0 {
                heldClients[kept] = client
                kept += 1
            } else {
                clients[Int(client)].isListedAsHeld = false
            }
        }
        heldClients.removeSubrange(kept...)
    }

    /// Sends the held operations of one client in order, up to the first that must stay held.
    mutating func retryClient(
        _ client: UInt32, now: Instant, routesChanged: Bool, into effects: inout RouterEffects
    ) {
        var index = clients[Int(client)].firstHeld
        /// The order keys of the operations that were in flight before this call, which may be with another leader.
        var sent: Set<UInt64>?
        while index != PendingOperation.none {
            let next = operations[Int(index)].nextOfClient
            if operations[Int(index)].state == .held {
                if !routesChanged, operations[Int(index)].retryAt > now { return }
                if sent == nil { sent = orderKeysInFlight(of: client) }
                if operations[Int(index)].isForbidden {
                    fail(index, .permissionWithdrawn, into: &effects)
                } else if operations[Int(index)].wantsNewPlan || isOvertakenLookMany(index) {
                    fail(
                        index,
                        DatabaseError(
                            .staleEpoch, "the table's shards changed during the request; try again"),
                        into: &effects)
                } else if !operations[Int(index)].isUnordered,
                    sent!.contains(operations[Int(index)].orderKey)
                {
                    operations[Int(index)].waitsForSameKey = true
                    operations[Int(index)].retryAt = .origin
                    return
                } else if !redirect(index, into: &effects),
                    operations[Int(index)].state == .held
                {
                    operations[Int(index)].waitsForSameKey = false
                    operations[Int(index)].retryAt = now + backoff(index)
                    return
                }
            }
            index = next
        }
    }

    /// Returns whether the operation at `index` is a multi-key read (`readRecords`) and a later multi-key read of the
    /// same client has already ended. Resending it could then return newer data than the later read did, so its
    /// submitter must repeat both.
    private func isOvertakenLookMany(_ index: UInt32) -> Bool {
        let operation = operations[Int(index)]
        return operation.code == .readRecords
            && operation.serial < clients[Int(operation.destination.client)].lastLookMany
    }

    private func orderKeysInFlight(of client: UInt32) -> Set<UInt64> {
        var sameKey: Set<UInt64> = []
        var index = clients[Int(client)].first
        while index != PendingOperation.none {
            if operations[Int(index)].isInFlight, !operations[Int(index)].isUnordered {
                sameKey.insert(orderKey(index))
            }
            index = operations[Int(index)].nextOfClient
        }
        return sameKey
    }

    /// Routes a held operation by the current map, sends it, and returns true. Returns false if it stays held because
    /// no node can take it, or if it has failed because its table was dropped.
    private mutating func redirect(_ index: UInt32, into effects: inout RouterEffects) -> Bool {
        let operation = operations[Int(index)]
        var location = ShardLocation(shard: .none, epoch: .none, group: operation.group)
        if !operation.code.isPlanned {
            guard let table = map.tables[operation.table],
                let named = Bytes(table.name.utf8).withUnsafeBytes({ map.table(named: $0) }),
                named.table.id == operation.table
            else {
                fail(
                    index, DatabaseError(.tableNotFound, "the table was dropped; nothing applied"),
                    into: &effects)
                return false
            }
            location = withKey(of: index) { named.locate(key: $0) }
            operations[Int(index)].group = location.group
        }
        let link =
            operation.isStale
            ? replicaLink(
                of: location.group, attempt: operation.attempts, serial: operation.serial,
                after: operation.link) : openLink(to: location.group)
        guard link != PendingOperation.none,
            hasRoom(for: Int(operation.count), of: operation.user, on: link)
        else { return false }
        if operation.isStale { watch(index, now: stepTime) }
        send(index, on: link, location: operation.code.isPlanned ? nil : location)
        return true
    }

    /// Adds the operation at `index`, whose bytes `keep` has stored, to this turn's frame for the node connection
    /// `link`. If `location` is set, it replaces the operation's group, shard and epoch.
    mutating func send(_ index: UInt32, on link: UInt32, location: ShardLocation?) {
        let own = bytes(of: index)
        if operations[Int(index)].state == .held {
            leave(index, isSent: false)
            unlinkHeld(index)
        }
        leaveBatch(operations[Int(index)].batch)
        let batch = openBatch(of: link)
        assign(index, on: link, batch: batch)
        batches[Int(batch)].writer.write(index)
        own.withUnsafeBytes { bytes in
            if let location {
                batches[Int(batch)].writer.write(location.group)
                batches[Int(batch)].writer.write(location.shard)
                batches[Int(batch)].writer.write(location.epoch)
                batches[Int(batch)].writer.writeRaw(UnsafeRawBufferPointer(rebasing: bytes[12...]))
            } else {
                batches[Int(batch)].writer.writeRaw(bytes)
            }
            guard operations[Int(index)].isNumbered else { return }
            batches[Int(batch)].writer.patch(
                UInt32(truncatingIfNeeded: operations[Int(index)].leaderTerm.rawValue),
                at: Int(operations[Int(index)].offset) + RequestNumber.leaderTermOffset)
        }
        sealIfFull(link)
    }

    // MARK: Ending

    /// Fails an operation with an error of the router. `isAnswered` means that the node will send no further response.
    mutating func fail(
        _ index: UInt32, _ error: DatabaseError, isAnswered: Bool = false,
        into effects: inout RouterEffects
    ) {
        if error.code == .unknownOutcome { failOvertaken(by: index, into: &effects) }
        counters.failed += 1
        recordEnd(of: index)
        effects.failures.append(
            RouterEffects.Failure(destination: operations[Int(index)].destination, error: error))
        if operations[Int(index)].state == .sent, !isAnswered {
            abandon(index)
        } else {
            release(index)
        }
    }

    // MARK: Order

    /// Returns whether the client may have a pending single-key operation on a key whose `stableHash` is in `keys`. To
    /// bound the search, it returns true for a client with more than 256 pending operations.
    func mayHavePending(_ keys: Set<UInt64>, of client: UInt32) -> Bool {
        var index = clients[Int(client)].last
        for _ in 0...256 {
            guard index != PendingOperation.none else { return false }
            if !operations[Int(index)].code.isPlanned,
                keys.contains(withKey(of: index) { stableHash($0) })
            {
                return true
            }
            index = operations[Int(index)].previousOfClient
        }
        return true
    }

    func firstHeld(of client: UInt32) -> UInt32? {
        let first = clients[Int(client)].firstHeld
        return first == PendingOperation.none ? nil : first
    }

    /// Returns whether the client of the new operation at `index` had an operation on the same key in flight when
    /// routes last changed. The new operation must then be held, since the two could reach different leaders. If the
    /// earlier operation has just ended, the next `advance` sends the new operation.
    mutating func hasEarlierOnKey(_ index: UInt32) -> Bool {
        guard !operations[Int(index)].isUnordered else { return false }
        if earlierOrderKeysVersion != routeVersion {
            earlierOrderKeysVersion = routeVersion
            earlierOrderKeys = []
        }
        let client = operations[Int(index)].destination.client
        if clients[Int(client)].earlierOrderKeysVersion != routeVersion {
            clients[Int(client)].earlierOrderKeysVersion = routeVersion
            earlierOrderKeys.formUnion(orderKeysInFlight(of: client))
        }
        return earlierOrderKeys.contains(orderKey(index))
    }

    /// Whether `index` is a read that was answered before an earlier held operation on its key, and so is out of order.
    func hasOvertaken(_ index: UInt32) -> Bool {
        guard operations[Int(index)].code.isRead, !operations[Int(index)].isStale else {
            return false
        }
        var other = lastHeldOnKey(before: index)
        while other != PendingOperation.none {
            if operations[Int(other)].isWrite || !operations[Int(other)].isUnordered { return true }
            other = operations[Int(other)].previousOfKey
        }
        return false
    }

    /// Returns whether an earlier write by the same client, to the same key as the operation at `index`, is in flight.
    func followsWrite(_ index: UInt32) -> Bool {
        let hash = orderKey(index)
        var other = operations[Int(index)].previousOfClient
        while other != PendingOperation.none {
            let operation = operations[Int(other)]
            if operation.isWrite, operation.isInFlight, !operation.code.isPlanned,
                orderKey(other) == hash
            {
                return true
            }
            other = operation.previousOfClient
        }
        return false
    }

    static let wasOvertaken = DatabaseError(
        .unavailable,
        "command not applied, to preserve ordering: a later command for the same key on this"
            + " connection may already have taken effect")

    /// Fails the client's held operations that were submitted before the write at `index` and have the same key. The
    /// write may have succeeded, so retrying them would reorder them. Does nothing if `index` is not a write.
    mutating func failOvertaken(by index: UInt32, into effects: inout RouterEffects) {
        guard operations[Int(index)].isWrite else { return }
        var other = lastHeldOnKey(before: index)
        while other != PendingOperation.none {
            let previous = operations[Int(other)].previousOfKey
            if haveSameKey(index, other) { fail(other, Self.wasOvertaken, into: &effects) }
            other = previous
        }
    }

    /// Returns the index of the client's last held operation that has the same key as the operation at `index` and was
    /// submitted before it, or `PendingOperation.none`. Precondition: the operation at `index` is not held.
    private func lastHeldOnKey(before index: UInt32) -> UInt32 {
        var other = lastHeldByKey[orderKey(index)] ?? PendingOperation.none
        while other != PendingOperation.none,
            operations[Int(other)].serial > operations[Int(index)].serial
        {
            other = operations[Int(other)].previousOfKey
        }
        return other
    }

    func orderKey(_ index: UInt32) -> UInt64 {
        let operation = operations[Int(index)]
        let owner = UInt64(operation.destination.client) << 32 | UInt64(operation.table.rawValue)
        // Planned operations have an empty key, but need no order with operations on the empty key.
        if operation.code.isPlanned {
            return SeededRandom.mix(SeededRandom.mix(owner) ^ UInt64(operation.code.rawValue))
        }
        return SeededRandom.mix(owner ^ withKey(of: index) { stableHash($0) })
    }

    private func haveSameKey(_ left: UInt32, _ right: UInt32) -> Bool {
        guard operations[Int(left)].table == operations[Int(right)].table,
            !operations[Int(right)].isUnordered
        else { return false }
        return withKey(of: left) { a in withKey(of: right) { b in compareBytes(a, b) == 0 } }
    }
}
