// The blocked commands that wait at a leader for a write to their keys.

import KVBase
import LeaderCommands
import NodeCore
import Programs

/// Waking is only a hint: the router then sends the command again. A lost hint costs time, never an element.
struct BlockedClients {
    private struct Client {
        let waiter: Waiter
        let keys: [UnappliedEffects.Key]
        let consumes: Bool
        let since: UInt64
    }

    private var clients: [UInt64: Client] = [:]
    /// The IDs of the clients that wait for each key, the longest blocked first.
    private var queues: [UnappliedEffects.Key: [UInt64]] = [:]
    private var lastID: UInt64 = 0

    var isEmpty: Bool { clients.isEmpty }

    mutating func add(_ waiter: Waiter, _ wait: Wait, in table: TableID, since: UInt64) -> UInt64 {
        lastID += 1
        var seen: Set<UnappliedEffects.Key> = []
        let keys = wait.keys.map { UnappliedEffects.Key(table, HashedBytes($0)) }
            .filter { seen.insert($0).inserted }
        clients[lastID] = Client(waiter: waiter, keys: keys, consumes: wait.consumes, since: since)
        for key in keys {
            let place = queues[key]?.lastIndex { clients[$0]!.since <= since }.map { $0 + 1 }
            queues[key, default: []].insert(lastID, at: place ?? 0)
        }
        return lastID
    }

    /// Nil if it was woken already.
    mutating func remove(_ id: UInt64) -> Waiter? {
        guard let client = clients.removeValue(forKey: id) else { return nil }
        for key in client.keys {
            queues[key]?.removeAll { $0 == id }
            if queues[key]?.isEmpty == true { queues[key] = nil }
        }
        return client.waiter
    }

    /// Removes all readers of the key, and the first consumer. If that one leaves elements, its write wakes the next.
    mutating func wake(_ key: UnappliedEffects.Key) -> [Waiter] {
        guard let queue = queues[key] else { return [] }
        let consumer = queue.first { clients[$0]!.consumes }
        return queue.filter { $0 == consumer || !clients[$0]!.consumes }.compactMap { remove($0) }
    }

    mutating func removeAll() -> [Waiter] {
        defer { (clients, queues) = ([:], [:]) }
        return clients.sortedByKey.map(\.value.waiter)
    }
}
