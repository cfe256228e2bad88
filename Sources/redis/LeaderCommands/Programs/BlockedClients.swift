import KVBase
import SecurityCore
import ValueCore

/// Tracks the clients that are blocked at a leader, and decides which of them a write wakes.
///
/// A write wakes all readers of a key, but only the oldest of its consumers, the clients that remove what they find.
/// That consumer then has the *turn* to take an element. A woken client stays here until it is added again or removed,
/// so that its turn can pass on if it takes nothing.
///
/// Invariant: while a key may have elements for a sleeping consumer, another consumer with its role has the turn.
public struct BlockedClients {
    public struct ID: Hashable, Sendable {
        /// Identifies the connection of the client's router.
        public let router: UInt32
        public let number: UInt64

        public init(router: UInt32, number: UInt64) {
            (self.router, self.number) = (router, number)
        }
    }

    /// How long a woken consumer may take to retry its command before the next consumer is woken, since its router may
    /// have stalled.
    public static let turnMax = Nanoseconds.seconds(1)
    /// The approximate bytes of memory for a client, and also for each of its keys, not counting the key's name.
    private static let overheadBytes = 192
    private static let poppedKinds: [ValueKind] = [.list, .sortedSet]

    /// A client's place in its queues. A client that has been blocked longer has a lower ticket.
    private struct Ticket: Comparable {
        let since: UInt64
        let serial: UInt64
        let id: ID

        static func < (left: Ticket, right: Ticket) -> Bool {
            (left.since, left.serial) < (right.since, right.serial)
        }
    }

    private enum State: Equatable {
        case asleep
        case hasTurn(since: Instant)
        /// The client was woken but does not have the turn, so no other client waits for it.
        case awake
    }

    private struct Client {
        let ticket: Ticket
        let queues: [QueueID]
        let user: String
        let byteCount: Int
        var state = State.asleep
    }

    private struct QueueID: Hashable {
        let key: HashedBytes
        let role: Wait.Role
    }

    private struct Queue {
        /// The tickets of the sleeping clients, in ascending order.
        var asleep: [Ticket] = []
        var clientCount = 0
        var turnCount = 0
        /// Whether the queue's consumers have a reason to retry: the key may have elements, or their consumer group may
        /// have been deleted.
        var isReady = false
    }

    private let bytesMax: Int
    private var clients: [ID: Client] = [:]
    private var queues: [QueueID: Queue] = [:]
    /// The queues of each key's consumer groups, oldest first.
    private var groupQueues: [HashedBytes: [QueueID]] = [:]
    /// The woken consumers with the times at which their turns began, oldest first. Includes turns that have already
    /// ended.
    private var turns: ArraySlice<(id: ID, since: Instant)> = []
    private var shares = FairShares<String>()
    private var serial: UInt64 = 0

    /// Creates an empty set. `bytesMax` is the memory limit for blocked clients, which `hasRoom` shares fairly among
    /// users.
    public init(bytesMax: Int) { self.bytesMax = bytesMax }

    public var isEmpty: Bool { clients.isEmpty }

    /// The approximate memory of all blocked clients, in bytes.
    public var byteCount: Int { shares.total }

    /// When `passOverStalled` must be called next; nil if there is no need.
    public var nextTurnEnd: Instant? { turns.first.map { $0.since + Self.turnMax } }

    /// All blocked clients, the longest blocked first.
    public var all: [ID] { clients.values.map(\.ticket).sorted().map(\.id) }

    // MARK: Arriving and leaving

    public func hasRoom(for id: ID, on keys: [HashedBytes], user: String) -> Bool {
        clients[id] != nil || shares.admits(Self.byteCount(of: keys), for: user, limit: bytesMax)
    }

    /// Blocks a client that has just found nothing at `keys`. A client that was already blocked here keeps its place in
    /// the order of waking.
    public mutating func add(
        _ id: ID, on keys: [HashedBytes], role: Wait.Role, user: String, since: UInt64
    ) {
        serial += 1
        let ticket = take(id)?.ticket ?? Ticket(since: since, serial: serial, id: id)
        var seen: Set<HashedBytes> = []
        let names = keys.filter { seen.insert($0).inserted }.map {
            QueueID(key: $0, role: role)
        }
        let byteCount = Self.byteCount(of: keys)
        clients[id] = Client(ticket: ticket, queues: names, user: user, byteCount: byteCount)
        shares.add(byteCount, to: user)
        for name in names {
            var queue = queues.removeValue(forKey: name) ?? Queue()
            queue.asleep.insert(ticket, at: queue.asleep.partitioningIndex { $0 >= ticket })
            if case .groupConsumer = role, queue.clientCount == 0 {
                groupQueues[name.key, default: []].append(name)
            }
            queue.clientCount += 1
            queue.isReady = false
            queues[name] = queue
        }
    }

    /// Removes the clients `ids`, and returns the consumers that must be woken in their place.
    public mutating func remove(_ ids: [ID], now: Instant) -> [ID] {
        let left = ids.compactMap { take($0) }.flatMap(\.queues)
        return left.compactMap { passTurn(in: $0, now: now) }
    }

    private mutating func take(_ id: ID) -> Client? {
        guard clients[id] != nil else { return nil }
        enter(.awake, id)
        let client = clients.removeValue(forKey: id)!
        shares.add(-client.byteCount, to: client.user)
        for name in client.queues {
            queues[name]!.clientCount -= 1
            guard queues[name]!.clientCount == 0 else { continue }
            queues[name] = nil
            guard case .groupConsumer = name.role else { continue }
            groupQueues[name.key]!.removeAll { $0 == name }
            if groupQueues[name.key]!.isEmpty { groupQueues[name.key] = nil }
        }
        return client
    }

    public static func byteCount(of keys: [HashedBytes]) -> Int {
        keys.reduce(overheadBytes) { $0 + overheadBytes + $1.bytes.count }
    }

    // MARK: Waking

    /// Returns the clients to wake after a write to `key`. `kind` is the kind of value that the write leaves, or nil if
    /// it deletes the key. If a woken consumer leaves elements, its own write wakes the next.
    ///
    /// Unless `isFinal`, the write may yet be aborted or may not be the key's latest, so the key may still have
    /// elements.
    public mutating func didWrite(
        _ key: HashedBytes, leaving kind: ValueKind?, isFinal: Bool, now: Instant
    ) -> [ID] {
        var woken: [ID] = []
        if let readers = queues[QueueID(key: key, role: .reader)]?.asleep.map(\.id) {
            // The last is the cheapest to remove from its queues.
            for id in readers.reversed() { enter(.awake, id) }
            woken = readers
        }
        // Any write may have deleted a group. Its consumers then fail one after another, as each passes its turn on.
        for name in groupQueues[key] ?? [] {
            queues[name]!.isReady = true
            if let id = wakeOldest(in: name, now: now) { woken.append(id) }
        }
        for popped in Self.poppedKinds {
            let name = QueueID(key: key, role: .pop(popped))
            if kind == popped {
                queues[name]?.isReady = true
                if let id = wakeOldest(in: name, now: now) { woken.append(id) }
            } else if isFinal {
                queues[name]?.isReady = false
            }
        }
        return woken
    }

    /// Ends the turns of the woken consumers that have not returned within `turnMax`, and returns the clients to wake
    /// instead. These include the key's other consumers on the same router, each of which would otherwise delay the key
    /// for another turn.
    public mutating func passOverStalled(now: Instant) -> [ID] {
        var woken: [ID] = []
        while let turn = turns.first, turn.since + Self.turnMax <= now {
            turns.removeFirst()
            guard let client = clients[turn.id], client.state == .hasTurn(since: turn.since)
            else { continue }
            enter(.awake, turn.id)
            for name in client.queues where queues[name]!.isReady {
                let others = queues[name]!.asleep.map(\.id).filter { $0.router == turn.id.router }
                for id in others.reversed() { enter(.awake, id) }
                woken += others
                if let id = passTurn(in: name, now: now) { woken.append(id) }
            }
        }
        // A slice retains the elements that were removed from it.
        if turns.startIndex > turns.count { turns = Array(turns)[...] }
        return woken
    }

    private mutating func passTurn(in name: QueueID, now: Instant) -> ID? {
        guard queues[name]?.isReady == true, queues[name]?.turnCount == 0 else { return nil }
        return wakeOldest(in: name, now: now)
    }

    private mutating func wakeOldest(in name: QueueID, now: Instant) -> ID? {
        guard let id = queues[name]?.asleep.first?.id else { return nil }
        enter(.hasTurn(since: now), id)
        turns.append((id, now))
        return id
    }

    /// Sets a client's state, which must not be `asleep`, and updates its queues.
    private mutating func enter(_ state: State, _ id: ID) {
        let client = clients[id]!
        clients[id]!.state = state
        for name in client.queues {
            switch client.state {
            case .asleep:
                let index = queues[name]!.asleep.partitioningIndex { $0 >= client.ticket }
                queues[name]!.asleep.remove(at: index)
            case .hasTurn: queues[name]!.turnCount -= 1
            case .awake: break
            }
            if case .hasTurn = state { queues[name]!.turnCount += 1 }
        }
    }
}
