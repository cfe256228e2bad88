import KVBase
import ValueCore

/// The clients whose blocking commands wait at a leader for a write to their keys. Waking is only a hint for the router
/// to resend the command, so a lost wake-up costs time, never an element.
public struct BlockedClients<Waiter> {
    /// Identifies a blocked client. A client that has been blocked longer has a lower ticket.
    public struct Ticket: Hashable, Comparable {
        fileprivate let since: UInt64
        fileprivate let serial: UInt64

        public static func < (left: Ticket, right: Ticket) -> Bool {
            (left.since, left.serial) < (right.since, right.serial)
        }
    }

    private struct QueueID: Hashable {
        let key: UnappliedEffects.Key
        let consumes: Bool
    }

    private var clients: [Ticket: (waiter: Waiter, queues: Set<QueueID>)] = [:]
    /// The tickets of each queue, which are sorted and never empty.
    private var queues: [QueueID: [Ticket]] = [:]
    private var serial: UInt64 = 0

    public init() {}

    public var isEmpty: Bool { clients.isEmpty }

    public mutating func add(_ waiter: Waiter, _ wait: Wait, in table: TableID, since: UInt64)
        -> Ticket
    {
        serial += 1
        let ticket = Ticket(since: since, serial: serial)
        let ids = Set(
            wait.keys.map { QueueID(key: .init(table, HashedBytes($0)), consumes: wait.consumes) })
        clients[ticket] = (waiter, ids)
        for id in ids {
            let index = queues[id]?.partitioningIndex(where: { $0 >= ticket }) ?? 0
            queues[id, default: []].insert(ticket, at: index)
        }
        return ticket
    }

    /// Removes a waiter and returns it; nil if it was woken already.
    public mutating func remove(_ ticket: Ticket) -> Waiter? {
        guard let client = clients.removeValue(forKey: ticket) else { return nil }
        for id in client.queues {
            guard let index = queues[id]?.partitioningIndex(where: { $0 >= ticket }) else {
                continue
            }
            queues[id]!.remove(at: index)
            if queues[id]!.isEmpty { queues[id] = nil }
        }
        return client.waiter
    }

    /// Removes and returns the clients to wake after a write to `key`: all readers of a stream, or the oldest client
    /// that pops from a list or sorted set. If that one leaves elements, its own write wakes the next.
    public mutating func wake(_ key: UnappliedEffects.Key, holding kind: ValueKind) -> [Waiter] {
        let woken: [Ticket]? =
            switch kind {
            case .stream: queues.removeValue(forKey: QueueID(key: key, consumes: false))
            case .list, .sortedSet: queues[QueueID(key: key, consumes: true)].map { [$0[0]] }
            default: nil
            }
        return woken?.compactMap { remove($0) } ?? []
    }

    public mutating func removeAll() -> [Waiter] {
        defer { (clients, queues) = ([:], [:]) }
        return clients.sorted { $0.key < $1.key }.map(\.value.waiter)
    }
}
