// Chooses which unauthenticated connection gives way when a listener is full.

/// The connections of one listener that have yet to authenticate.
public struct PendingLogins<Connection: AnyObject> {
    /// How many of the oldest connections are considered for an eviction.
    private static var candidatesMax: Int { 64 }

    /// In order of arrival.
    private var ids: [ObjectIdentifier] = []
    /// Both for look-up only.
    private var entries: [ObjectIdentifier: (connection: Connection, network: String)] = [:]
    private var countByNetwork: [String: Int] = [:]

    public init() {}

    public var count: Int { ids.count }

    public mutating func insert(_ connection: Connection, host: String) {
        let id = ObjectIdentifier(connection)
        guard entries[id] == nil else { return }
        let network = GuessBrake.network(of: host)
        ids.append(id)
        entries[id] = (connection, network)
        countByNetwork[network, default: 0] += 1
    }

    public mutating func remove(_ connection: Connection) {
        _ = remove(id: ObjectIdentifier(connection))
    }

    private mutating func remove(id: ObjectIdentifier) -> Connection? {
        guard let (connection, network) = entries.removeValue(forKey: id) else { return nil }
        ids.remove(at: ids.firstIndex(of: id)!)
        countByNetwork[network] = countByNetwork[network].flatMap { $0 > 1 ? $0 - 1 : nil }
        return connection
    }

    /// Removes the oldest connection of the address that has most, so that a flood displaces its own connections.
    public mutating func evict() -> Connection? {
        let counts = ids.prefix(Self.candidatesMax).map { countByNetwork[entries[$0]!.network]! }
        guard let most = counts.max() else { return nil }
        return remove(id: ids[counts.firstIndex(of: most)!])
    }
}
