// The current load of the busiest clients, summed over all routers.

import KVBase

public struct ClientLoads: Sendable {
    public struct Client: Sendable {
        let name: String
        /// The client's load in one report, as the number of small requests that would cost nodes as much.
        var cost: UInt64
        var tables: [String]

        public init(name: String, cost: UInt64, tables: [String]) {
            self.name = name
            self.cost = min(cost, 1 << 36)
            self.tables = tables
        }
    }

    /// The interval at which a router reports its clients. It skips rounds without requests.
    static let roundSeconds: UInt64 = 5
    private static let lifetime = Nanoseconds.seconds(roundSeconds + 1)
    /// The most clients that are kept by name for each router. The others only count towards the total.
    private static let namedMax = 8

    private var rounds: [(router: UInt64, at: Instant, busiest: [Client], total: UInt64)] = []

    public init() {}

    /// Replaces a router's previous report. `router` identifies a connection, because routers may share a name.
    public mutating func record(_ clients: [Client], from router: UInt64, now: Instant) {
        rounds.removeAll { $0.router == router || now - $0.at >= Self.lifetime }
        let busiest = clients.sorted { $0.cost > $1.cost }.prefix(Self.namedMax)
        rounds.append(
            (router, now, Array(busiest), min(clients.reduce(0) { $0 + $1.cost }, 1 << 44)))
    }

    /// Returns the clients in the recent reports, busiest first, and the total load.
    func current(now: Instant) -> (clients: [Client], total: UInt64) {
        let fresh = rounds.filter { now - $0.at < Self.lifetime }
        var byName: [String: Client] = [:]
        for client in fresh.flatMap(\.busiest) {
            var sum = byName[client.name] ?? Client(name: client.name, cost: 0, tables: [])
            sum.cost += client.cost
            sum.tables += client.tables.filter { !sum.tables.contains($0) }
            byName[client.name] = sum
        }
        let clients = byName.values.sorted { ($1.cost, $0.name) < ($0.cost, $1.name) }
        return (clients, fresh.reduce(0) { $0 + $1.total })
    }
}
