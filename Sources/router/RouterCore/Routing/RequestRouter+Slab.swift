// Storage for pending operations: the slab, the linked lists that each operation is in, and the batches of their bytes.

import KVBase
import SecurityCore
import ShardCore

extension RequestRouter {
    // MARK: Places

    mutating func allocate(_ operation: PendingOperation) -> UInt32 {
        pendingOperations += 1
        if firstFree != PendingOperation.none {
            let index = firstFree
            firstFree = operations[Int(index)].newer
            operations[Int(index)] = operation
            return index
        }
        operations.append(operation)
        return UInt32(operations.count - 1)
    }

    /// Ends an operation: frees its bytes, unlinks it, and makes its index reusable.
    mutating func release(_ index: UInt32) {
        let isDetached = operations[Int(index)].isDetached
        if isDetached || operations[Int(index)].state == .sent { leaveLink(index) }
        if !isDetached { unlink(index) }
        dropBytes(index)
        operations[Int(index)].state = .free
        operations[Int(index)].newer = firstFree
        firstFree = index
        pendingOperations -= 1
    }

    /// Detaches a sent operation from its client. Its index stays reserved for the late response.
    mutating func abandon(_ index: UInt32) {
        unlink(index)
        operations[Int(index)].state = .abandoned
    }

    /// Detaches from its client a write that was acknowledged with only the leader's copy. Its index stays reserved
    /// until the node reports that a majority has the write.
    mutating func awaitConfirmation(_ index: UInt32) {
        unlink(index)
        operations[Int(index)].state = .unconfirmed
    }

    mutating func leaveLink(_ index: UInt32) {
        let link = Int(operations[Int(index)].link)
        links[link].pendingBytes.add(
            -Int(operations[Int(index)].count), to: operations[Int(index)].user)
    }

    private mutating func unlink(_ index: UInt32) {
        if !trails.isEmpty { trails[operations[Int(index)].serial] = nil }
        if operations[Int(index)].state == .held { unlinkHeld(index) }
        let client = Int(operations[Int(index)].destination.client)
        if operations[Int(index)].code == .readRecords {
            clients[client].lastLookMany = max(
                clients[client].lastLookMany, operations[Int(index)].serial)
        }
        join(operations[Int(index)].older, operations[Int(index)].newer)
        join(
            operations[Int(index)].previousOfClient, operations[Int(index)].nextOfClient,
            ofClient: client)
    }

    // MARK: Lists

    /// Appends a new operation to the list of all operations and to its client's list.
    mutating func append(_ index: UInt32) {
        let client = Int(operations[Int(index)].destination.client)
        join(newest, index)
        newest = index
        join(clients[client].last, index, ofClient: client)
        clients[client].last = index
    }

    /// Restarts the deadlines of all of a client's operations, and moves them to the end of the list of all operations,
    /// so that the list stays in order of deadline.
    mutating func extendDeadlines(of client: UInt32, now: Instant) {
        guard exchange(&clients[Int(client)].extendedAt, with: now) != now else { return }
        var index = clients[Int(client)].first
        while index != PendingOperation.none {
            operations[Int(index)].deadline = max(
                now + tuning.requestDeadline, operations[Int(newest)].deadline)
            join(operations[Int(index)].older, operations[Int(index)].newer)
            join(newest, index)
            join(index, PendingOperation.none)
            index = operations[Int(index)].nextOfClient
        }
    }

    /// Replaces the operation at `index` with its copy at `fresh`, in the list of all operations and in the client's
    /// list.
    mutating func replace(_ index: UInt32, by fresh: UInt32) {
        let old = operations[Int(index)]
        let client = Int(old.destination.client)
        join(old.older, fresh)
        join(fresh, old.newer)
        join(old.previousOfClient, fresh, ofClient: client)
        join(fresh, old.nextOfClient, ofClient: client)
    }

    /// Makes two operations neighbors in the list of all operations. `PendingOperation.none` is an end of the list.
    @inline(__always)
    private mutating func join(_ older: UInt32, _ newer: UInt32) {
        if older == PendingOperation.none {
            oldest = newer
        } else {
            operations[Int(older)].newer = newer
        }
        if newer == PendingOperation.none {
            newest = older
        } else {
            operations[Int(newer)].older = older
        }
    }

    /// Makes two operations neighbors in the list of their client.
    @inline(__always)
    private mutating func join(_ previous: UInt32, _ next: UInt32, ofClient client: Int) {
        if previous == PendingOperation.none {
            clients[client].first = next
        } else {
            operations[Int(previous)].nextOfClient = next
        }
        if next == PendingOperation.none {
            clients[client].last = previous
        } else {
            operations[Int(next)].previousOfClient = previous
        }
    }

    /// Adds an operation that has just been held to the lists of held operations.
    mutating func linkHeld(_ index: UInt32) {
        let operation = operations[Int(index)]
        let client = Int(operation.destination.client)
        clients[client].heldCount += 1
        let first = clients[client].firstHeld
        if first == PendingOperation.none || operation.serial < operations[Int(first)].serial {
            clients[client].firstHeld = index
        }
        if !clients[client].isListedAsHeld {
            clients[client].isListedAsHeld = true
            heldClients.append(operation.destination.client)
        }
        var previous = lastHeldByKey[operation.orderKey] ?? PendingOperation.none
        var next = PendingOperation.none
        while previous != PendingOperation.none,
            operations[Int(previous)].serial > operation.serial
        {
            next = previous
            previous = operations[Int(previous)].previousOfKey
        }
        operations[Int(index)].previousOfKey = previous
        operations[Int(index)].nextOfKey = next
        if previous != PendingOperation.none { operations[Int(previous)].nextOfKey = index }
        if next != PendingOperation.none {
            operations[Int(next)].previousOfKey = index
        } else {
            lastHeldByKey[operation.orderKey] = index
        }
    }

    /// Removes an operation from the lists of held operations, undoing `linkHeld`. It must still be in its client's
    /// list of operations.
    mutating func unlinkHeld(_ index: UInt32) {
        let operation = operations[Int(index)]
        let (previous, next) = (operation.previousOfKey, operation.nextOfKey)
        if previous != PendingOperation.none { operations[Int(previous)].nextOfKey = next }
        if next != PendingOperation.none {
            operations[Int(next)].previousOfKey = previous
        } else {
            lastHeldByKey[operation.orderKey] = previous == PendingOperation.none ? nil : previous
        }
        let client = Int(operation.destination.client)
        clients[client].heldCount -= 1
        guard clients[client].firstHeld == index else { return }
        var first = PendingOperation.none
        if clients[client].heldCount > 0 {
            first = operation.nextOfClient
            while operations[Int(first)].state != .held {
                first = operations[Int(first)].nextOfClient
            }
        }
        clients[client].firstHeld = first
    }

    // MARK: Batches

    /// Returns the index of the batch that collects this turn's operations for the node connection `link`, starting a
    /// batch if there is none.
    mutating func openBatch(of link: UInt32) -> UInt32 {
        if links[Int(link)].current == PendingOperation.none {
            links[Int(link)].current = newBatch()
        }
        return links[Int(link)].current
    }

    /// Marks an operation as sent on `link`. Its token and then its bytes must be appended to `batch` next.
    mutating func assign(_ index: UInt32, on link: UInt32, batch: UInt32) {
        operations[Int(index)].state = .sent
        operations[Int(index)].link = link
        operations[Int(index)].batch = batch
        operations[Int(index)].offset = UInt32(batches[Int(batch)].writer.count + 4)
        if operations[Int(index)].isNumbered {
            let group = operations[Int(index)].group
            operations[Int(index)].leaderTerm = map.leader(of: group)?.term ?? .none
            operations[Int(index)].after = lastAnswered(of: group)
        }
        batches[Int(batch)].users += 1
        links[Int(link)].pendingBytes.add(
            Int(operations[Int(index)].count), to: operations[Int(index)].user)
        counters.sent += 1
    }

    mutating func sealIfFull(_ link: UInt32) {
        let batch = links[Int(link)].current
        guard batches[Int(batch)].writer.count >= tuning.frameBytesTarget else { return }
        readyBatches.append((link, batch))
        links[Int(link)].current = PendingOperation.none
    }

    /// Stores `bytes`, the encoded operation at `index`, in a batch of its own, from which it can be sent later.
    mutating func keep(_ bytes: consuming ByteWriter, for index: UInt32) {
        let batch = newBatch()
        batches[Int(batch)].writer = bytes
        batches[Int(batch)].users = 1
        batches[Int(batch)].isOpen = false
        operations[Int(index)].batch = batch
        operations[Int(index)].offset = 0
    }

    private mutating func newBatch() -> UInt32 {
        if let free = freeBatches.popLast() {
            batches[Int(free)].isOpen = true
            return free
        }
        batches.append(RequestBatch())
        return UInt32(batches.count - 1)
    }

    private mutating func dropBytes(_ index: UInt32) {
        pendingBytesByUser.add(-Int(operations[Int(index)].count), to: operations[Int(index)].user)
        leaveBatch(operations[Int(index)].batch)
    }

    mutating func leaveBatch(_ batch: UInt32) {
        batches[Int(batch)].users -= 1
        if batches[Int(batch)].users == 0, !batches[Int(batch)].isOpen { recycle(batch) }
    }

    mutating func recycle(_ batch: UInt32) {
        // Free large buffers and surplus ones, so that a burst does not keep its memory.
        if batches[Int(batch)].writer.count > 64 << 10 || freeBatches.count > 1_024 {
            batches[Int(batch)].writer = ByteWriter()
        } else {
            batches[Int(batch)].writer.removeAll()
        }
        freeBatches.append(batch)
    }

    func bytes(of index: UInt32) -> Bytes {
        withBytes(of: index) { Bytes($0) }
    }

    func withBytes<R>(of index: UInt32, _ body: (UnsafeRawBufferPointer) -> R) -> R {
        let operation = operations[Int(index)]
        let start = Int(operation.offset)
        return batches[Int(operation.batch)].writer.bytes.withUnsafeBytes {
            body(UnsafeRawBufferPointer(rebasing: $0[start..<start + Int(operation.count)]))
        }
    }

    func withKey<R>(of index: UInt32, _ body: (UnsafeRawBufferPointer) -> R) -> R {
        withBytes(of: index) { bytes in
            let keyCount = Int(
                UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: 16, as: UInt32.self)))
            let flags = OperationFlags(rawValue: UInt16(bytes[ClientOperation.flagsOffset]))
            let start = ClientOperation.keyOffset(flags)
            return body(UnsafeRawBufferPointer(rebasing: bytes[start..<start + keyCount]))
        }
    }

    // MARK: Links

    /// Returns the name of a node, for error messages.
    func nodeName(_ node: NodeID) -> String { map.nodes[node]?.name ?? "node \(node)" }

    func linkIndex(of node: NodeID) -> UInt32? {
        let position = linkIndexes.partitioningIndex { $0.node >= node }
        guard position < linkIndexes.count, linkIndexes[position].node == node else { return nil }
        return linkIndexes[position].index
    }

    /// Returns whether `user` may send `byteCount` more bytes on the node connection `link`, within the limit on the
    /// bytes of unanswered requests to one node.
    func hasRoom(for byteCount: Int, of user: UserKey, on link: UInt32) -> Bool {
        links[Int(link)].pendingBytes.admits(
            byteCount, for: user, limit: tuning.nodePendingBytesMax)
    }

    mutating func addLink(_ node: NodeID) {
        let position = linkIndexes.partitioningIndex { $0.node >= node }
        guard position == linkIndexes.count || linkIndexes[position].node != node else { return }
        linkIndexes.insert((node, UInt32(links.count)), at: position)
        links.append(NodeLink(node: node))
    }

    /// Returns the index in `links` of the open connection to the leader of `group`, or `PendingOperation.none` if
    /// there is none.
    func openLink(to group: GroupID) -> UInt32 { openLink(to: map.leader(of: group)) }

    func openLink(to leader: GroupLeader?) -> UInt32 {
        guard let leader, let link = linkIndex(of: leader.node),
            links[Int(link)].isOpen
        else { return PendingOperation.none }
        return link
    }
}
