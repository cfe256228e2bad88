// The router's decisions: where an operation goes, whether it may be tried again, when to give up.
//
// One operation's way: `submit` writes it into the frame that this loop turn builds for the leader
// of its group; `flush` hands the frames out at the end of the turn; `receive` takes the answer.
// Whatever cannot be sent, or was refused without effect, is held and tried again until its
// deadline.

import KVBase
import ShardCore

/// What a step of the router leaves for its shell to do. The shell empties it after each step.
struct RouterEffects: Sendable {
    /// Operations that end with an error of the router's own.
    var failures: [Failure] = []
    /// The map is too old: ask the controller for what changed.
    var wantsMapRefresh = false
    /// Nodes whose connection broke: tell the controller.
    var unreachable: [NodeID] = []
    /// Questions about writes, for the leaders of their groups.
    var inquiries: [(node: NodeID, inquiry: WriteInquiry)] = []
    /// They claim names and are not in the map: ask a controller to confirm it, then call `settle`.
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

/// What became of a response.
enum ResponseVerdict: Equatable, Sendable {
    /// It answers the operation of that destination, which was submitted then.
    case deliver(Destination, OperationCode, submitted: Instant)
    /// The operation is tried again.
    case held
    /// No client waits for it.
    case dropped
}

/// All unanswered operations of one event loop.
///
/// Invariants: a place of the slab is reused only after the node answered or its connection ended,
/// so a token names one operation at a time; the operations of one client for one key are sent such
/// that none takes effect before an earlier one that succeeds; a write is sent again only when it
/// was certainly not applied, and never will be.
public struct RequestRouter {
    public private(set) var tuning: RouterTuning
    public internal(set) var map = ClusterMap()
    public internal(set) var counters = RouterCounters()
    /// Bytes of all operations sent or held.
    public internal(set) var pendingBytes = 0
    /// Operations sent, held or abandoned.
    public internal(set) var pendingOperations = 0

    var operations: [PendingOperation] = []
    var firstFree = PendingOperation.none
    var oldest = PendingOperation.none
    var newest = PendingOperation.none
    var clients: [ClientState] = []
    var freeClients: [UInt32] = []
    /// Clients with held operations, in order of the first hold.
    var heldClients: [UInt32] = []
    /// The last held operation by its `twinHash`.
    var heldTwins: [UInt64: UInt32] = [:]
    /// What clients had sent under older routes, by `twinHash`; of each client that submitted something since the
    /// route version is `earlierTwinsVersion`.
    var earlierTwins: Set<UInt64> = []
    var earlierTwinsVersion: UInt64 = 0
    var links: [NodeLink] = []
    var zone = ""
    /// In the order of their times; those that were answered meanwhile too.
    var replicaReads: [ReplicaRead] = []
    /// Node ids in order, each with its place in `links`.
    var linkIndexes: [(node: NodeID, index: UInt32)] = []
    var batches: [RequestBatch] = []
    var freeBatches: [UInt32] = []
    /// Batches to hand out at the next flush, in order of filling.
    var readyBatches: [(link: UInt32, batch: UInt32, count: UInt32)] = []
    /// Names this router in the numbers of writes; nil while not every node knows them.
    var name: UInt64?
    /// The last write that was answered by each group, by the group's number.
    var answered: [UInt32] = []
    /// Groups with writes that their former leader has not answered.
    var doubtful: Set<GroupID> = []
    /// Tables that claim names and that a controller is asked about; and those that it did not know.
    var askedTables: Set<TableID> = []
    var goneTables: Set<TableID> = []
    /// The names of tables that have left the map. For look-up only.
    var formerNames: [TableID: String] = [:]
    /// The time of the step under way.
    var stepTime = Instant.origin
    /// The attempts of operations that were retried, by their serial. For look-up only.
    var trails: [UInt64: OperationTrail] = [:]
    var slow: [SlotKey: SlowOperation] = [:]
    /// Rises whenever an operation may be routed to another node than one before it.
    var routeVersion: UInt64 = 1

    init(tuning: RouterTuning = RouterTuning()) { self.tuning = tuning }

    /// Operations that are submitted from now on are tried for this long.
    mutating func setRequestDeadline(_ deadline: Nanoseconds) {
        tuning.requestDeadline = deadline
    }

    /// What takes longer from now on has its way told; zero: nothing has.
    mutating func setSlowBound(_ bound: Nanoseconds) { tuning.slowAfter = bound }

    /// All nodes know the numbers of writes. `name` is drawn at random.
    mutating func numberWrites(as name: UInt64) {
        if self.name == nil { self.name = name }
    }

    // MARK: Clients

    /// A new client; its number is free for reuse after `closeClient`.
    mutating func openClient() -> UInt32 {
        var state = ClientState()
        state.isOpen = true
        if let reused = freeClients.popLast() {
            // A client that is still in the list of those with held operations stays there once.
            state.isListedAsHeld = clients[Int(reused)].isListedAsHeld
            clients[Int(reused)] = state
            return reused
        }
        clients.append(state)
        return UInt32(clients.count - 1)
    }

    /// Forgets a client: what it had held is dropped, what was sent is left to its fate.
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

    /// Whether nothing of the client is sent or held.
    func isIdle(_ client: UInt32) -> Bool {
        clients[Int(client)].first == PendingOperation.none
    }

    // MARK: Submitting

    /// Takes over one operation. The bytes of `key` and `value` are copied before this returns. The
    /// error, if any, is the answer: the operation was not taken.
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
        guard pendingBytes + byteCount <= tuning.pendingBytesMax else {
            counters.failed += 1
            counters.refusedFull += 1
            return DatabaseError(
                .overloaded,
                "the router is overloaded: too many requests are in flight; retry later")
        }
        let client = Int(destination.client)
        var link = PendingOperation.none
        if isStale {
            link = replicaLink(of: route.location.group, attempt: 0, serial: counters.submitted)
        } else if clients[client].heldCount == 0 {
            link = openLink(to: leader)
        }
        if link != PendingOperation.none {
            guard links[Int(link)].pendingBytes + byteCount <= tuning.nodePendingBytesMax else {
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
        let index = take(operation)
        pendingBytes += byteCount
        linkOldest(index)
        linkClient(index)
        if link != PendingOperation.none, isStale || clients[client].routeVersion == routeVersion {
            if isStale { watch(index, now: now) }
            let batch = openBatch(of: link)
            assign(index, on: link, batch: batch)
            batches[Int(batch)].writer.write(index)
            batches[Int(batch)].writer.writeOperation(
                group: route.location.group, shard: route.location.shard,
                epoch: route.location.epoch, code: code, flags: flags, number: number,
                expected: expected, key: key, value: value)
            sealIfFull(link)
            return nil
        }
        var own = ByteWriter(reserving: byteCount)
        own.writeOperation(
            group: route.location.group, shard: route.location.shard, epoch: route.location.epoch,
            code: code, flags: flags, number: number, expected: expected, key: key, value: value)
        keep(own, for: index)
        if link != PendingOperation.none, !hasEarlierTwin(index) {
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

    /// For the operation that is being submitted.
    private func number(for code: OperationCode, _ leader: GroupLeader?) -> RequestNumber? {
        guard let name, code.isWrite else { return nil }
        return RequestNumber(
            router: name, serial: UInt32(truncatingIfNeeded: counters.submitted + 1),
            leaderTerm: UInt32(truncatingIfNeeded: leader?.term.rawValue ?? 0))
    }

    // MARK: Frames

    /// Whether `flush` has something to hand out.
    var hasUnsent: Bool {
        !readyBatches.isEmpty || links.contains { $0.current != PendingOperation.none }
    }

    /// Hands out the requests frames of this turn: the node, the frame's body, its operations.
    mutating func flush(
        _ send: (_ node: NodeID, _ body: UnsafeRawBufferPointer, _ operations: Int) -> Void
    ) {
        for ready in readyBatches { handOut(ready, send) }
        readyBatches.removeAll(keepingCapacity: true)
        for link in links.indices where links[link].current != PendingOperation.none {
            let ready = (
                link: UInt32(link), batch: links[link].current, count: links[link].currentCount
            )
            links[link].current = PendingOperation.none
            links[link].currentCount = 0
            handOut(ready, send)
        }
    }

    private mutating func handOut(
        _ ready: (link: UInt32, batch: UInt32, count: UInt32),
        _ send: (NodeID, UnsafeRawBufferPointer, Int) -> Void
    ) {
        let batch = Int(ready.batch)
        batches[batch].isOpen = false
        // Every operation may have been dropped in the meantime; then there is nothing to ask.
        guard batches[batch].users > 0 else {
            recycle(ready.batch)
            return
        }
        counters.frames += 1
        counters.operationsPerFrameMax = max(counters.operationsPerFrameMax, UInt64(ready.count))
        let node = links[Int(ready.link)].node
        batches[batch].writer.bytes.withUnsafeBytes { send(node, $0, Int(ready.count)) }
    }
}
