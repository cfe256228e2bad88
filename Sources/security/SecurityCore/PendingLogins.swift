import KVBase

/// The connections of one listener that have yet to authenticate. It chooses which to close when the listener is full.
public struct PendingLogins<Connection: AnyObject> {
    /// How many of the oldest connections are considered for an eviction.
    private static var candidatesMax: Int { 64 }

    private struct Entry {
        let connection: Connection
        var network: String
        let protectedUntil: Instant
    }

    /// The connections, in the order of arrival.
    private var ids: [ObjectIdentifier] = []
    /// The state of each connection. Iterate over `ids` instead, whose order is deterministic.
    private var entries: [ObjectIdentifier: Entry] = [:]
    private var countByNetwork: [String: Int] = [:]

    public init() {}

    public var count: Int { ids.count }

    public mutating func insert(
        _ connection: Connection, host: String, protectedUntil: Instant = .origin
    ) {
        let id = ObjectIdentifier(connection)
        guard entries[id] == nil else { return }
        let network = LoginThrottle.network(of: host)
        ids.append(id)
        entries[id] = Entry(
            connection: connection, network: network, protectedUntil: protectedUntil)
        countByNetwork[network, default: 0] += 1
    }

    /// Counts the connection under the address that a proxy reported. It keeps its age.
    public mutating func move(_ connection: Connection, to host: String) {
        let id = ObjectIdentifier(connection)
        guard let entry = entries[id] else { return }
        let network = LoginThrottle.network(of: host)
        decrement(entry.network)
        entries[id]!.network = network
        countByNetwork[network, default: 0] += 1
    }

    public mutating func remove(_ connection: Connection) {
        _ = remove(id: ObjectIdentifier(connection))
    }

    private mutating func remove(id: ObjectIdentifier) -> Connection? {
        guard let entry = entries.removeValue(forKey: id) else { return nil }
        ids.remove(at: ids.firstIndex(of: id)!)
        decrement(entry.network)
        return entry.connection
    }

    private mutating func decrement(_ network: String) {
        countByNetwork[network] = countByNetwork[network].flatMap { $0 > 1 ? $0 - 1 : nil }
    }

    /// Removes and returns the oldest connection of the address that has the most connections, so that a flood
    /// displaces its own. Only the oldest `candidatesMax` connections are considered. Returns nil if there are none.
    public mutating func evict() -> Connection? {
        evict(among: Array(ids.prefix(Self.candidatesMax)))
    }

    /// Removes and returns a connection to make room for a new one from `host`; nil if the new connection must be
    /// refused instead. Before its `protectedUntil`, a connection is evicted only if its address has more connections
    /// than `host` would have. Otherwise many new clients could displace every login before it completes.
    public mutating func evict(for host: String, now: Instant) -> Connection? {
        let share = countByNetwork[LoginThrottle.network(of: host), default: 0] + 1
        let candidates = ids.prefix(Self.candidatesMax).filter { id in
            let entry = entries[id]!
            return entry.protectedUntil <= now || countByNetwork[entry.network]! > share
        }
        return evict(among: Array(candidates))
    }

    private mutating func evict(among candidates: [ObjectIdentifier]) -> Connection? {
        let counts = candidates.map { countByNetwork[entries[$0]!.network]! }
        guard let most = counts.max() else { return nil }
        return remove(id: candidates[counts.firstIndex(of: most)!])
    }
}
