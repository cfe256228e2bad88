// The router's decisions: where an operation goes, whether it may be tried again, when to give up.
//
// One operation's way: `submit` writes it into the frame that this loop turn builds for the leader
// of its group; `flush` hands the frames out at the end of the turn; `receive` takes the answer.
// Whatever cannot be sent, or was refused without effect, is held and tried again until its
// deadline.

import KVBase
import SecurityCore
import ShardCore

/// The actions that a `RequestRouter` method asks its caller to carry out. The caller must perform them and remove
/// them.
struct RouterEffects: Sendable {
    /// The operations that have failed with an error of the router itself, which must be delivered to their clients.
    var failures: [Failure] = []
    /// Whether the cluster map is out of date, so that the caller must ask the controller for the changes.
    var wantsMapRefresh = false
    /// The nodes whose connection broke, which must be reported to the controller.
    var unreachable: [NodeID] = []
    /// The inquiries about in-doubt writes, to be sent to the leaders of their groups.
    var inquiries: [(node: NodeID, inquiry: WriteInquiry)] = []
    /// The tables that are not in the map, although a record reserves their name as a key. For each, the caller must
    /// have a controller confirm the map, and then call `RequestRouter.settle`.
    var unknownTables: [TableID] = []

    struct Failure: Sendable {
        var destination: Destination
        var error: DatabaseError
    }

    var isEmpty: Bool {
        failures.isEmpty && !wantsMapRefresh && unreachable.isEmpty && inquiries.isEmpty
            && unknownTables.isEmpty
    }
}

/// What the caller must do with a node's response.
enum ResponseVerdict: Equatable, Sendable {
    /// The response is for this destination, whose operation was submitted at the given time.
    case deliver(Destination, OperationCode, submitted: Instant)
    /// The operation has not ended: the router will retry it, or ask the next leader for its outcome. The caller
    /// discards the response.
    case held
    /// No client waits for the response.
    case dropped
}

/// Routes and retries all operations of one router on Raft groups.
///
/// Invariants: an index into `operations` is reused only after the node has responded or its connection has ended, so a
/// token names one operation at a time. No operation takes effect before an earlier, successful operation of the same
/// client on the same key. A write is resent only if it certainly was not applied, and never will be.
public struct RequestRouter {
    public internal(set) var tuning: RouterTuning
    public internal(set) var map = ClusterMap()
    public internal(set) var counters = RouterCounters()
    /// Bytes of all operations sent or held.
    public var pendingBytes: Int { pendingBytesByUser.total }
    var pendingBytesByUser = FairShares<UserKey>()
    /// The number of operations that are sent or held, including those that no client waits for but that a node has yet
    /// to answer.
    public internal(set) var pendingOperations = 0

    var operations: [PendingOperation] = []
    var firstFree = PendingOperation.none
    var oldest = PendingOperation.none
    var newest = PendingOperation.none
    var clients: [ClientState] = []
    var freeClients: [UInt32] = []
    /// The short tag by which requests identify each user to the nodes.
    /// The dictionary is never iterated.
    var userTags: [UserKey: UserTag] = [:]
    /// The numbers of the clients that have operations waiting for a retry, in the order in which each first had one.
    var heldClients: [UInt32] = []
    /// The index of the most recently submitted held operation for each `PendingOperation.orderKey`.
    var lastHeldByKey: [UInt64: UInt32] = [:]
    /// The `orderKey` hashes of operations that were in flight when routes last changed, at `earlierOrderKeysVersion`.
    /// A client's hashes are added when it first submits after the change. New operations with such a hash are held.
    var earlierOrderKeys: Set<UInt64> = []
    var earlierOrderKeysVersion: UInt64 = 0
    var links: [NodeLink] = []
    var zone = ""
    /// The stale reads in order of their timeouts, including those that have been answered.
    var replicaReads: [ReplicaRead] = []
    /// The nodes in order of ID, each with its index in `links`.
    var linkIndexes: [(node: NodeID, index: UInt32)] = []
    var batches: [RequestBatch] = []
    var freeBatches: [UInt32] = []
    /// The full batches, each with its node connection, that the next `flush` sends. They are in the order in which
    /// they were filled.
    var readyBatches: [(link: UInt32, batch: UInt32)] = []
    /// This router's random ID in the `RequestNumber` of each write; nil until `numberWrites` is called.
    var name: UInt64?
    /// The serial of the last write whose outcome each group has reported, indexed by group ID; 0 for none.
    var answered: [UInt32] = []
    /// Groups with writes that their former leader has not answered.
    var doubtful: Set<GroupID> = []
    /// The tables that reserve a key but are not in the map, and that a controller is being asked about. `goneTables`
    /// has those that turned out to be dropped.
    var askedTables: Set<TableID> = []
    var goneTables: Set<TableID> = []
    /// The names of tables that have left the map. The dictionary is never iterated.
    var formerNames: [TableID: String] = [:]
    /// The `now` argument of the event that is being handled.
    var stepTime = Instant.origin
    /// The attempts of retried operations, by serial. The dictionary is never iterated.
    var trails: [UInt64: OperationTrail] = [:]
    var slow: [SlotKey: SlowOperation] = [:]
    /// A counter that increases whenever routes may have changed, so that an operation could go to another node than an
    /// earlier operation on the same key.
    var routeVersion: UInt64 = 1

    init(tuning: RouterTuning = RouterTuning()) { self.tuning = tuning }

    /// Starts giving each write a `RequestNumber`; call it once all nodes support that. `name` is a random ID of this
    /// router process. Later calls do nothing.
    mutating func numberWrites(as name: UInt64) {
        if self.name == nil { self.name = name }
    }

    // MARK: Clients

    /// Registers a client and returns its number, which is reused after `closeClient`.
    mutating func openClient() -> UInt32 {
        var state = ClientState()
        state.isOpen = true
        state.userTag = userTags[.default] ?? .untagged
        if let reused = freeClients.popLast() {
            // A client that is still in the list of those with held operations stays there once.
            state.isListedAsHeld = clients[Int(reused)].isListedAsHeld
            clients[Int(reused)] = state
            return reused
        }
        clients.append(state)
        return UInt32(clients.count - 1)
    }

    /// Sets the user that pays for the client's further operations.
    mutating func setUser(_ user: UserKey, of client: UInt32) {
        clients[Int(client)].user = user
        clients[Int(client)].userTag = userTags[user] ?? .untagged
    }

    /// Assigns each user the `UserTag` by which further operations identify the user to the nodes. A tag follows from
    /// the position in `users`, so all routers must pass the users in the same order.
    mutating func tagUsers(_ users: [UserKey]) {
        let tags = ([.default] + users).enumerated().map { ($1, UserTag(position: $0)) }
        userTags = Dictionary(tags) { first, _ in first }
        for client in clients.indices { setUser(clients[client].user, of: UInt32(client)) }
    }

    /// Forgets a client. Its held operations are dropped, and the responses to its sent ones will be ignored.
    mutating func closeClient(_ client: UInt32) {
        precondition(clients[Int(client)].isOpen)
        var index = clients[Int(client)].first
        while index != PendingOperation.none {
            let next = operations[Int(index)].nextOfClient
            if operations[Int(index)].state == .sent { abandon(index) } else { release(index) }
            index = next
        }
        clients[Int(client)].isOpen = false
        freeClients.append(client)
    }

    /// Whether the client has no sent or held operation.
    func isIdle(_ client: UInt32) -> Bool {
        clients[Int(client)].first == PendingOperation.none
    }

    // MARK: Submitting

    /// Submits an operation, and copies `key` and `value`. Returns nil if it was accepted, to be sent by `flush` or
    /// held for a retry. Returns an error if the router or the node has too many pending bytes.
    mutating func submit(
        _ code: OperationCode, flags: OperationFlags = [], expected: Sequencer? = nil,
        route: ClusterMap.Route, key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer,
        for destination: Destination, now: Instant
    ) -> DatabaseError? {
        stepTime = now
        let flags = code.isWrite ? flags.union(OperationFlags(route.acks)) : flags
        let isStale = flags.contains(.stale)
        let leader = map.leader(of: route.location.group)
        let number = number(for: code, leader)
        let byteCount =
            ClientOperation.headerByteCount + (number == nil ? 0 : RequestNumber.byteCount)
            + (expected == nil ? 0 : Sequencer.byteCount) + key.count + value.count
        let client = Int(destination.client)
        let (user, tag) = (clients[client].user, clients[client].userTag)
        guard pendingBytesByUser.admits(byteCount, for: user, limit: tuning.pendingBytesMax) else {
            counters.failed += 1
            counters.refusedFull += 1
            return .routerOverloaded
        }
        var link = PendingOperation.none
        if isStale {
            link = replicaLink(of: route.location.group, attempt: 0, serial: counters.submitted)
        } else if clients[client].heldCount == 0 {
            link = openLink(to: leader)
        }
        if link != PendingOperation.none {
            guard hasRoom(for: byteCount, of: user, on: link) else {
                counters.failed += 1
                counters.refusedNodeFull += 1
                return DatabaseError(
                    .overloaded,
                    "\(nodeName(links[Int(link)].node)) is overloaded: it has too many"
                        + " unanswered requests; retry later")
            }
            // Operations sent under an older map may be with another node than this one will be.
            let first = clients[client].first
            if first == PendingOperation.none
                || operations[Int(first)].routeVersion == routeVersion
            {
                clients[client].routeVersion = routeVersion
            }
        }
        counters.submitted += 1
        var operation = PendingOperation()
        operation.code = code
        operation.destination = destination
        operation.user = user
        operation.table = route.table
        operation.group = route.location.group
        operation.count = UInt32(byteCount)
        operation.submitted = now
        operation.deadline = now + tuning.requestDeadline
        // They stay in order of their deadlines although later ones may be given less time.
        if newest != PendingOperation.none {
            operation.deadline = max(operation.deadline, operations[Int(newest)].deadline)
        }
        operation.serial = counters.submitted
        operation.routeVersion = routeVersion
        operation.isNumbered = number != nil
        operation.flags = flags
        let index = allocate(operation)
        pendingBytesByUser.add(byteCount, to: user)
        append(index)
        if link != PendingOperation.none, isStale || clients[client].routeVersion == routeVersion {
            if isStale { watch(index, now: now) }
            let batch = openBatch(of: link)
            assign(index, on: link, batch: batch)
            batches[Int(batch)].writer.write(index)
            batches[Int(batch)].writer.writeOperation(
                group: route.location.group, shard: route.location.shard,
                epoch: route.location.epoch, code: code, flags: flags, number: number,
                expected: expected, user: tag, key: key, value: value)
            sealIfFull(link)
            return nil
        }
        var own = ByteWriter(reserving: byteCount)
        own.writeOperation(
            group: route.location.group, shard: route.location.shard, epoch: route.location.epoch,
            code: code, flags: flags, number: number, expected: expected, user: tag, key: key,
            value: value)
        keep(own, for: index)
        if link != PendingOperation.none, !hasEarlierOnKey(index) {
            // The map changed since the client's earlier operations left, but none is for this key.
            send(index, on: link, location: route.location)
            return nil
        }
        let isBehind = clients[client].heldCount > 0
        let reason: RetryReason =
            isBehind || link != PendingOperation.none ? .behindHeld : .noLeader
        hold(index, reason, retryAt: reason == .behindHeld ? .origin : nil, now: now)
        return nil
    }

    /// Returns the number for the operation that is being submitted; nil unless it is a write and writes are numbered.
    private func number(for code: OperationCode, _ leader: GroupLeader?) -> RequestNumber? {
        guard let name, code.isWrite else { return nil }
        return RequestNumber(
            router: name, serial: UInt32(truncatingIfNeeded: counters.submitted + 1),
            leaderTerm: UInt32(truncatingIfNeeded: leader?.term.rawValue ?? 0))
    }

    // MARK: Frames

    /// Whether `flush` has a frame to send.
    var hasUnsent: Bool {
        !readyBatches.isEmpty || links.contains { $0.current != PendingOperation.none }
    }

    /// Passes the body of each request frame of this turn to `send`.
    mutating func flush(_ send: (NodeID, _ body: UnsafeRawBufferPointer) -> Void) {
        for (link, batch) in readyBatches { flush(batch, to: links[Int(link)].node, send) }
        readyBatches.removeAll(keepingCapacity: true)
        for link in links.indices where links[link].current != PendingOperation.none {
            let batch = exchange(&links[link].current, with: PendingOperation.none)
            flush(batch, to: links[link].node, send)
        }
    }

    private mutating func flush(
        _ batch: UInt32, to node: NodeID, _ send: (NodeID, UnsafeRawBufferPointer) -> Void
    ) {
        batches[Int(batch)].isOpen = false
        // Every operation may have been dropped in the meantime; then there is nothing to ask.
        guard batches[Int(batch)].users > 0 else { return recycle(batch) }
        counters.frames += 1
        batches[Int(batch)].writer.bytes.withUnsafeBytes { send(node, $0) }
    }
}
