// Runs a router's operations on quorum tables: which replicas it asks, when it asks others, and in which order.
//
// `QuorumOperation` has the logic for one key. This file tracks all running operations and the nodes that they need.

import KVBase
import QuorumCore
import SecurityCore
import ShardCore

/// The actions that a `QuorumRouter` method asks its caller to carry out. The caller must perform them and remove them.
struct QuorumEffects: Sendable {
    /// The requests to send, in order.
    var requests: [(node: NodeID, request: QuorumRequest)] = []
    var endings: [Ending] = []
    /// Whether the cluster map is out of date, so that the caller must ask the controller for the changes.
    var wantsMapRefresh = false
    /// Whether the caller must ask a controller for the unique ID that this router puts into the sequencers of its
    /// writes, and then call `setNumber`.
    var wantsNumber = false

    /// The result of an operation, for its client.
    struct Ending: Sendable {
        var destination: Destination
        var result: Result
        var submitted: Instant
        var table: TableID
        /// The routed key of the operation; empty for a page of a scan.
        var key: Bytes
    }

    enum Result: Sendable {
        /// The record that a read found; nil if the key has no value.
        case found(QuorumRecord?)
        /// `hadValue` is whether the key had a value before the write.
        case written(Sequencer, hadValue: Bool)
        /// One page of a scan: the records up to the routed key `end`, after which there may be more. A nil `end` means
        /// that the page reaches the end of the range.
        case listed([RecordPage.Entry], end: Bytes?)
        case failed(DatabaseError)
    }

    /// Whether the caller has nothing left to do, apart from sending `requests`.
    var isSettled: Bool { endings.isEmpty && !wantsMapRefresh && !wantsNumber }
}

/// Counts of a router's operations on quorum tables since it started.
public struct QuorumCounters: Sendable {
    public internal(set) var reads: UInt64 = 0
    public internal(set) var writes: UInt64 = 0
    /// The pages that were requested for scans.
    public internal(set) var pages: UInt64 = 0
    /// Operations that ended with an error.
    public internal(set) var failed: UInt64 = 0
    public internal(set) var requests: UInt64 = 0
    /// The requests that were not sent, because their node was unreachable or overloaded.
    public internal(set) var unsent: UInt64 = 0
    /// The number of acknowledged writes that the router stopped sending before all owners, or a replica that holds a
    /// hint, had them. Anti-entropy repairs those writes.
    public internal(set) var unfinished: UInt64 = 0

    public init() {}
}

/// Runs all operations of one router on quorum tables.
///
/// Invariants: the operations of one client on one key run one at a time, or are coalesced in order. A replica gets
/// each request of an operation only once, since an open connection loses nothing.
public struct QuorumRouter {
    /// Identifies the operations of one client on one key, which must run in order.
    struct QueueKey: Hashable {
        var client: UInt32
        var shard: ShardID
        var key: Bytes
    }

    struct Running {
        var work: QuorumWork
        let table: TableID
        /// The name by which the client addressed the table.
        let tableName: String
        let policy: QuorumPolicy
        let group: GroupID
        let shard: ShardID
        /// The client and key whose queue the operation belongs to; nil for a page of a scan.
        let queueKey: QueueKey?
        /// Where the operation's result goes; nil once the client has its response or has disconnected.
        var destination: Destination?
        let submitted: Instant
        let deadline: Instant
        let byteCount: Int
        let user: UserKey
        /// The numbers of the operation's outstanding requests.
        var asked: [UInt64] = []
        /// The operations that are coalesced with this one, starting with itself; empty if it runs alone.
        var joined: [JoinedOperation] = []
        /// Whether the operation is coalesced into an earlier operation on its key, which delivers the results of both.
        var isJoined = false
        /// Whether the operation has timed out once after its client was answered. It is abandoned at the next timeout.
        var isLate = false

        var key: Bytes { queueKey?.key ?? [] }
    }

    /// An outstanding request to a replica.
    struct Message {
        var serial: UInt64
        var node: NodeID
        var replica: ReplicaID
        var epoch: Epoch
        var kind: Kind
        var byteCount: Int
        var user: UserKey
        var sentAt: Instant

        enum Kind {
            case ask, askWithValues, store, put, page

            init(_ content: QuorumRequest.Content) {
                self =
                    switch content {
                    case .key(_, .ask(let withValues)): withValues ? .askWithValues : .ask
                    case .key(_, .put): .put
                    case .page: .page
                    default: .store
                    }
            }

            /// Whether the request changes nothing on the node.
            var isQuestion: Bool { self != .store && self != .put }
        }
    }

    struct Link {
        var isOpen = false
        /// Whether the node is in the router's zone.
        var isNear = false
        /// Whether a request to the node has timed out, and the node has not responded since.
        var isSilent = false
        /// The size in bytes of the requests to the node that have no response yet, by user.
        var pendingBytes = FairShares<UserKey>()
    }

    public internal(set) var tuning: RouterTuning
    public private(set) var counters = QuorumCounters()
    /// The total bytes of all running operations. `pendingOperations` counts those that a client still waits for.
    public var pendingBytes: Int { pendingBytesByUser.total }
    public private(set) var pendingOperations = 0
    private(set) var pendingBytesByUser = FairShares<UserKey>()

    private var clock = QuorumOperation.Clock(number: .none)
    private var hasNumber = false
    /// The running operations by serial. They are always visited in ascending order, so that runs are repeatable.
    private var running: [UInt64: Running] = [:]
    private var lastSerial: UInt64 = 0
    /// For each client and key with a running operation, the serials of the operations that wait behind it, in order.
    private var queues: [QueueKey: [UInt64]] = [:]
    /// The serials of the operations that have reached the front of their key's queue, and are about to be started.
    private var ready: [UInt64] = []
    /// The times at which each operation is checked for a timeout, in ascending order.
    private var wakeUps: [(at: Instant, serial: UInt64)] = []
    /// The outstanding requests to replicas, by request number. They are always visited in ascending order.
    private var messages: [UInt64: Message] = [:]
    private var lastNumber: UInt64 = 0
    /// A lower bound on the numbers of the outstanding requests, at which the search for expired requests starts.
    private var firstNumber: UInt64 = 1
    /// The replicas that rejected the last request that they answered; reads prefer other replicas. The set is never
    /// iterated.
    private var refusing: Set<ReplicaID> = []
    /// The number of operations that each client waits for. The dictionary is never iterated.
    private var waiting: [UInt32: Int] = [:]
    private var links: [NodeID: Link] = [:]
    private var zone = ""

    init(tuning: RouterTuning = RouterTuning()) { self.tuning = tuning }

    /// Sets the zone whose replicas are preferred for reads. An empty string means no preference.
    mutating func setZone(_ zone: String) { self.zone = zone }

    /// Sets the unique ID that this router puts into the sequencers of its writes, and starts the writes that have
    /// waited for it. Does nothing if the ID is already set.
    mutating func setNumber(
        _ number: NodeID, now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects
    ) {
        guard !hasNumber else { return }
        clock = QuorumOperation.Clock(number: number)
        hasNumber = true
        // Only the first operation of each queue starts.
        var seen: Set<QueueKey> = []
        for serial in running.keys.sorted() {
            guard let one = running[serial], one.destination != nil, let queueKey = one.queueKey,
                seen.insert(queueKey).inserted, one.work.isWaiting
            else { continue }
            ready.append(serial)
        }
        beginReady(now: now, map, into: &effects)
    }

    // MARK: Submitting

    /// Submits a read or write of one key, and copies the key. Returns nil if the operation was accepted, in which case
    /// its result arrives in `QuorumEffects.endings`, and otherwise the error.
    mutating func submit(
        _ goal: QuorumOperation.Goal, key: UnsafeRawBufferPointer, route: ClusterMap.Route,
        for destination: Destination, of user: UserKey, now: Instant, _ map: ClusterMap,
        into effects: inout QuorumEffects
    ) -> DatabaseError? {
        guard let table = map.tables[route.table], let policy = table.quorum else {
            return Self.tableIsGone
        }
        let queueKey = QueueKey(
            client: destination.client, shard: route.location.shard,
            key: table.partitioning.routedKey(key))
        let one = Running(
            work: .waiting(goal), table: table.id, tableName: table.name, policy: policy,
            group: route.location.group,
            shard: queueKey.shard, queueKey: queueKey, destination: destination, submitted: now,
            deadline: now + tuning.requestDeadline,
            byteCount: Self.operationBytes + queueKey.key.count + goal.byteCount, user: user)
        if let error = admit(one, now: now) { return error }
        if case .read = goal { counters.reads += 1 } else { counters.writes += 1 }
        if queues[queueKey] != nil {
            queues[queueKey]!.append(lastSerial)
        } else {
            queues[queueKey] = []
            ready.append(lastSerial)
            beginReady(now: now, map, into: &effects)
        }
        return nil
    }

    /// Submits the request for one page of a scan of a shard. Returns nil if the request was accepted, in which case
    /// its result arrives in `QuorumEffects.endings`, and otherwise the error.
    mutating func submit(
        _ page: PageRequest, route: ClusterMap.Route, for destination: Destination,
        of user: UserKey = .default, now: Instant, _ map: ClusterMap,
        into effects: inout QuorumEffects
    ) -> DatabaseError? {
        guard let table = map.tables[route.table], let policy = table.quorum,
            let placement = map.owners[route.location.shard]
        else { return Self.lackOfOwners(of: route.table, map) }
        let deadline = now + tuning.requestDeadline
        let group = route.location.group
        let listing = QuorumListing(
            page, policy: policy, placement: arrange(placement, of: group, lastSerial + 1, map),
            patience: tuning.replicaTimeout, deadline: deadline, now: now)
        let one = Running(
            work: .page(listing), table: table.id, tableName: table.name, policy: policy,
            group: group,
            shard: route.location.shard, queueKey: nil, destination: destination, submitted: now,
            deadline: deadline, byteCount: Self.operationBytes, user: user)
        if let error = admit(one, now: now) { return error }
        counters.pages += 1
        step(lastSerial, now: now, map, into: &effects) { work, _, _, steps in
            work.tick([], now: now, into: &steps)
        }
        return nil
    }

    /// The approximate memory of an operation and its requests, without its key and value.
    private static let operationBytes = 256

    private mutating func admit(_ one: Running, now: Instant) -> DatabaseError? {
        guard pendingBytesByUser.admits(one.byteCount, for: one.user, limit: tuning.pendingBytesMax)
        else {
            counters.failed += 1
            return .routerOverloaded
        }
        lastSerial += 1
        pendingBytesByUser.add(one.byteCount, to: one.user)
        pendingOperations += 1
        if let destination = one.destination { waiting[destination.client, default: 0] += 1 }
        running[lastSerial] = one
        scheduleWakeUp(at: lastSerial, now + tuning.replicaTimeout)
        return nil
    }

    /// Forgets a client that has left. Writes that have already begun continue.
    mutating func closeClient(_ client: UInt32) {
        guard waiting.removeValue(forKey: client) != nil else { return }
        for serial in running.keys.sorted() where running[serial]!.destination?.client == client {
            running[serial]!.destination = nil
            pendingOperations -= 1
            if let queueKey = running[serial]!.queueKey { queues[queueKey] = nil }
            if running[serial]!.work.isWaiting { remove(serial) }
        }
    }

    // MARK: Events

    /// Handles a replica's response. `wallClock` is in nanoseconds since 1970.
    mutating func receive(
        _ response: QuorumReply, from node: NodeID, wallClock: UInt64, now: Instant,
        _ map: ClusterMap, into effects: inout QuorumEffects
    ) {
        links[node]?.isSilent = false
        guard let message = messages[response.number], message.node == node else { return }
        forget(response.number)
        clock.wallClock = wallClock
        if response.epoch > message.epoch { effects.wantsMapRefresh = true }
        if case .key(.notTaken) = response.content {
            refusing.insert(message.replica)
        } else {
            refusing.remove(message.replica)
        }
        // A replica that cannot serve at all reports no epoch.
        let hasOtherEpoch = response.epoch != .none && response.epoch != message.epoch
        receive(
            response.content, to: message, hasOtherEpoch: hasOtherEpoch, now: now, map,
            into: &effects
        )
        beginReady(now: now, map, into: &effects)
    }

    private mutating func receive(
        _ content: QuorumReply.Content, to message: Message, hasOtherEpoch: Bool = false,
        now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects
    ) {
        step(message.serial, now: now, map, into: &effects) { work, key, clock, steps in
            work.receive(
                content, from: message.replica, epoch: message.epoch, hasOtherEpoch: hasOtherEpoch,
                key,
                clock: &clock, now: now, into: &steps)
        }
    }

    mutating func nodeDidOpen(_ node: NodeID) {
        links[node, default: Link()].isOpen = true
        links[node]!.isSilent = false
    }

    /// Handles the loss of a node's connection. Outstanding reads count as refused, so other replicas are asked at
    /// once. The outcome of outstanding writes stays unknown.
    mutating func nodeDidClose(
        _ node: NodeID, now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects
    ) {
        links[node]?.isOpen = false
        for number in messages.keys.sorted() {
            guard let message = messages[number], message.node == node else { continue }
            forget(number)
            guard message.kind.isQuestion else { continue }
            receive(.key(.notTaken), to: message, now: now, map, into: &effects)
        }
        beginReady(now: now, map, into: &effects)
    }

    /// Adapts the running operations to a new cluster map.
    mutating func follow(
        _ map: ClusterMap, now: Instant, into effects: inout QuorumEffects
    ) {
        // Not only at the first write: there may be no controller then.
        if !hasNumber, !map.owners.isEmpty { effects.wantsNumber = true }
        for node in links.keys {
            links[node]!.isNear = !zone.isEmpty && map.nodes[node]?.zone == zone
        }
        followNames(map, now: now, into: &effects)
        for serial in running.keys.sorted() {
            guard let one = running[serial], let epoch = one.work.epoch else { continue }
            guard let placement = map.owners[one.shard] else {
                finish(serial, .failed(Self.lackOfOwners(of: one.table, map)), into: &effects)
                remove(serial)
                continue
            }
            guard placement.epoch > epoch else { continue }
            let arranged = arrange(placement, of: one.group, serial, map)
            step(serial, now: now, map, into: &effects) { work, key, _, steps in
                work.place(arranged, key, now: now, into: &steps)
            }
        }
        beginReady(now: now, map, into: &effects)
    }

    /// Resubmits unanswered operations whose table was renamed, as when two tables swap names. They go, in order, to
    /// the table that now has the name that the client used. An operation that cannot be resubmitted fails.
    private mutating func followNames(
        _ map: ClusterMap, now: Instant, into effects: inout QuorumEffects
    ) {
        let renamed = running.filter { _, one in
            one.destination != nil && map.tables[one.table]?.name ?? one.tableName != one.tableName
        }.sorted { $0.key < $1.key }
        // Remove all queues first, since a resubmitted operation may need the queue that the other table used.
        for case let queueKey? in renamed.map(\.value.queueKey) { queues[queueKey] = nil }
        for (serial, one) in renamed {
            if let error = resubmit(one, now: now, map, into: &effects) {
                end(serial, .failed(error), into: &effects)
            } else {
                detachClient(of: serial)
            }
            remove(serial)
        }
    }

    private mutating func resubmit(
        _ one: Running, now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects
    ) -> DatabaseError? {
        guard let goal = one.joined.first?.goal ?? one.work.goal else {
            // The session plans its list again.
            return DatabaseError(.staleEpoch, "the table was swapped during the request; try again")
        }
        if case .put(_, let context) = goal, !context.isEmpty {
            return DatabaseError(
                .invalidRequest, "invalid context: the table was swapped; read the key again")
        }
        var former = map.tables[one.table]
        former?.name = one.tableName
        guard let named = former.flatMap(map.successor), let destination = one.destination else {
            return Self.tableIsGone
        }
        // A routed key begins with two bytes for its virtual range.
        return one.key.dropFirst(2).withUnsafeBytes { key in
            let route = ClusterMap.Route(table: named.table.id, location: named.locate(key: key))
            return submit(
                goal, key: key, route: route, for: destination, of: one.user, now: now, map,
                into: &effects)
        }
    }

    /// When `advance` must be called next.
    var nextWake: Instant? { wakeUps.first?.at }

    mutating func advance(
        now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects
    ) {
        forgetOldMessages(now: now)
        let due = Array(wakeUps.prefix { $0.at <= now })
        wakeUps.removeFirst(due.count)
        for (_, serial) in due {
            guard let one = running[serial] else { continue }
            if let wakeAt = one.work.wakeAt, wakeAt <= now {
                if one.destination == nil, one.isLate {
                    counters.unfinished += 1
                    remove(serial)
                    continue
                }
                running[serial]!.isLate = one.destination == nil
                for number in one.asked { links[messages[number]!.node]?.isSilent = true }
                step(serial, now: now, map, into: &effects) { work, key, _, steps in
                    work.tick(key, now: now, into: &steps)
                }
            } else if let queueKey = one.queueKey, one.work.isWaiting, !one.isJoined,
                one.deadline <= now,
                queues[queueKey]?.contains(serial) == false
            {
                // It is first in its queue, so it waits for the sequencer ID.
                finish(serial, .failed(Self.hasNoNumber), into: &effects)
                remove(serial)
            }
            if let left = running[serial] {
                scheduleWakeUp(at: serial, left.work.wakeAt ?? now + tuning.replicaTimeout)
            }
        }
        beginReady(now: now, map, into: &effects)
    }

    // MARK: Steps

    private mutating func beginReady(
        now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects
    ) {
        // One that ends at once makes the next one ready.
        var next = 0
        while next < ready.count {
            begin(ready[next], now: now, map, into: &effects)
            next += 1
        }
        ready.removeAll(keepingCapacity: true)
    }

    /// Starts a waiting operation, unless it is a write and the router has no sequencer ID yet.
    private mutating func begin(
        _ serial: UInt64, now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects
    ) {
        guard let one = running[serial], case .waiting(let goal) = one.work else { return }
        if !hasNumber, goal != .read {
            effects.wantsNumber = true
            return
        }
        guard let placement = map.owners[one.shard] else {
            finish(serial, .failed(Self.lackOfOwners(of: one.table, map)), into: &effects)
            return remove(serial)
        }
        let joined = join(goal, of: serial)
        running[serial]!.work = .key(
            QuorumOperation(
                joined.goal, count: joined.count, policy: one.policy,
                placement: arrange(placement, of: one.group, serial, map),
                patience: tuning.replicaTimeout, deadline: one.deadline, now: now))
        step(serial, now: now, map, into: &effects) { work, key, _, steps in
            work.tick(key, now: now, into: &steps)
        }
    }

    /// Coalesces the client's next operations on the key into this one, as far as `JoinedOperation` allows.
    private mutating func join(
        _ goal: QuorumOperation.Goal, of serial: UInt64
    ) -> (goal: QuorumOperation.Goal, count: UInt32) {
        guard let queueKey = running[serial]?.queueKey, let others = queues[queueKey],
            !others.isEmpty
        else {
            return (goal, 1)
        }
        var joined = [JoinedOperation(serial: serial, goal: goal)]
        for other in others {
            guard case .waiting(let next)? = running[other]?.work, goal.joins(next) else { break }
            running[other]!.isJoined = true
            joined.append(JoinedOperation(serial: other, goal: next))
        }
        guard joined.count > 1 else { return (goal, 1) }
        queues[queueKey]!.removeFirst(joined.count - 1)
        running[serial]!.joined = joined
        return JoinedOperation.whole(of: joined)
    }

    private mutating func step(
        _ serial: UInt64, now: Instant, _ map: ClusterMap, into effects: inout QuorumEffects,
        _ body: (
            inout QuorumWork, _ key: Bytes, inout QuorumOperation.Clock, inout [QuorumWork.Step]
        ) -> Void
    ) {
        guard let key = running[serial]?.key else { return }
        var steps: [QuorumWork.Step] = []
        body(&running[serial]!.work, key, &clock, &steps)
        var next = 0
        while next < steps.count {
            switch steps[next] {
            case .send(let content, let replica):
                guard !send(content, to: replica, of: serial, now: now, map, into: &effects)
                else { break }
                // Treat it as the replica's refusal, so that others are asked at once.
                counters.unsent += 1
                let epoch = running[serial]!.work.epoch!
                running[serial]!.work.receive(
                    .key(.notTaken), from: replica, epoch: epoch, key, clock: &clock, now: now,
                    into: &steps)
            case .finished(let result): finish(serial, result, into: &effects)
            }
            next += 1
        }
        if running[serial]!.work.isOver { remove(serial) }
    }

    /// Sends a request to a replica. Returns false if its node is unreachable or overloaded.
    private mutating func send(
        _ content: QuorumRequest.Content, to replica: ReplicaID, of serial: UInt64, now: Instant,
        _ map: ClusterMap, into effects: inout QuorumEffects
    ) -> Bool {
        let one = running[serial]!
        guard let node = map.node(of: replica, in: one.group), links[node]?.isOpen == true,
            links[node]!.pendingBytes.admits(
                one.byteCount, for: one.user, limit: tuning.nodePendingBytesMax)
        else { return false }
        let epoch = one.work.epoch!
        let kind = Message.Kind(content)
        let isAsked = one.asked.contains { number in
            let message = messages[number]!
            return message.replica == replica && message.epoch == epoch && message.kind == kind
        }
        guard !isAsked else { return true }
        lastNumber += 1
        messages[lastNumber] = Message(
            serial: serial, node: node, replica: replica, epoch: epoch, kind: kind,
            byteCount: one.byteCount, user: one.user, sentAt: now)
        links[node]!.pendingBytes.add(one.byteCount, to: one.user)
        running[serial]!.asked.append(lastNumber)
        counters.requests += 1
        effects.requests.append(
            (
                node,
                QuorumRequest(
                    number: lastNumber, replica: replica, shard: one.shard, epoch: epoch,
                    content: content)
            ))
        return true
    }

    /// Delivers the result to the client, also for any coalesced operations, and marks the client's next operation on
    /// the same key as ready to start. Does nothing if the client was already answered or has left.
    private mutating func finish(
        _ serial: UInt64, _ result: QuorumEffects.Result, into effects: inout QuorumEffects
    ) {
        guard let one = running[serial], one.destination != nil else { return }
        if one.joined.isEmpty {
            end(serial, result, into: &effects)
        } else {
            running[serial]!.joined = []
            for (other, result) in JoinedOperation.results(of: one.joined, from: result) {
                end(other, result, into: &effects)
                if other != serial { remove(other) }
            }
        }
        guard let queueKey = one.queueKey, var others = queues[queueKey] else { return }
        guard !others.isEmpty else {
            queues[queueKey] = nil
            return
        }
        ready.append(others.removeFirst())
        queues[queueKey] = others
    }

    private mutating func end(
        _ serial: UInt64, _ result: QuorumEffects.Result, into effects: inout QuorumEffects
    ) {
        guard let one = running[serial], let destination = one.destination else { return }
        if case .failed = result { counters.failed += 1 }
        detachClient(of: serial)
        effects.endings.append(
            QuorumEffects.Ending(
                destination: destination, result: result, submitted: one.submitted,
                table: one.table, key: one.key))
    }

    private mutating func detachClient(of serial: UInt64) {
        guard let destination = running[serial]?.destination.take() else { return }
        pendingOperations -= 1
        waiting[destination.client]! -= 1
        if waiting[destination.client] == 0 { waiting[destination.client] = nil }
    }

    private mutating func remove(_ serial: UInt64) {
        // Its outstanding requests stay in `messages` until they are answered or expire.
        if let one = running.removeValue(forKey: serial) {
            pendingBytesByUser.add(-one.byteCount, to: one.user)
        }
    }

    private mutating func forget(_ number: UInt64) {
        guard let message = messages.removeValue(forKey: number) else { return }
        links[message.node]?.pendingBytes.add(-message.byteCount, to: message.user)
        running[message.serial]?.asked.removeAll { $0 == number }
    }

    /// Forgets requests that have had no response for twice the request deadline. This is needed because a node that
    /// may have logged a request, but cannot confirm that, never responds to it.
    private mutating func forgetOldMessages(now: Instant) {
        while firstNumber <= lastNumber {
            if let message = messages[firstNumber] {
                guard now - message.sentAt > tuning.requestDeadline * 2 else { return }
                forget(firstNumber)
            }
            firstNumber += 1
        }
    }

    private mutating func scheduleWakeUp(at serial: UInt64, _ time: Instant) {
        // The queue stays sorted, because an entry that is due before the last one is delayed until then.
        wakeUps.append((max(time, wakeUps.last?.at ?? .origin), serial))
    }

    /// Orders the replicas to read from: connected and responsive ones first, then those in the router's zone. Ties
    /// rotate with the operation's `serial`, which spreads the load.
    private func arrange(
        _ placement: QuorumPlacement, of group: GroupID, _ serial: UInt64, _ map: ClusterMap
    ) -> QuorumPlacement {
        var placement = placement
        let count = placement.readers.count
        let ranked = placement.readers.enumerated().map { index, replica in
            let link = map.node(of: replica, in: group).flatMap { links[$0] } ?? Link()
            let isLate = link.isSilent || refusing.contains(replica)
            let rank = (link.isOpen ? 0 : 4) + (isLate ? 2 : 0) + (link.isNear ? 0 : 1)
            return (rank, (index + Int(serial % UInt64(count))) % count, replica)
        }
        placement.readers = ranked.sorted { ($0.0, $0.1) < ($1.0, $1.1) }.map(\.2)
        return placement
    }

    private static let tableIsGone = DatabaseError(.tableNotFound, "no such table")

    private static func lackOfOwners(of table: TableID, _ map: ClusterMap) -> DatabaseError {
        map.tables[table]?.state == .active
            ? DatabaseError(.unavailable, "the cluster map has no replicas for the key")
            : tableIsGone
    }

    private static let hasNoNumber = DatabaseError(
        .unavailable,
        "this router cannot write to quorum tables until a controller assigns it a writer id;"
            + " nothing was written")
}

extension QuorumOperation.Goal {
    /// The size of the data that the operation writes.
    var byteCount: Int {
        switch self {
        case .read, .repair: 0
        case .write(let value): value?.count ?? 0
        case .put(let value, let context):
            (value?.count ?? 0) + Sequencer.byteCount * context.count
        }
    }
}

extension ClusterMap {
    fileprivate func node(of replica: ReplicaID, in group: GroupID) -> NodeID? {
        groups[group]?.placements.first { $0.replica == replica }?.node
    }
}
