import KVBase

/// Clients that connected in the last day without credentials or without TLS.
struct UnauthenticatedClients {
    private struct Client: Hashable {
        var host: String
        var user: String
    }

    private static let memoryMilliseconds: UInt64 = 24 * 3_600 * 1_000
    private static let clientsMax = 10_000

    /// When each client was last seen, in milliseconds since 1970.
    private var lastSeen: [Client: UInt64] = [:]

    mutating func record(_ host: String, _ user: String, at time: UInt64) {
        let client = Client(host: host, user: user)
        if lastSeen[client] == nil, lastSeen.count >= Self.clientsMax {
            forget(before: time)
            guard lastSeen.count < Self.clientsMax else { return }
        }
        lastSeen[client] = time
    }

    private mutating func forget(before time: UInt64) {
        lastSeen = lastSeen.filter { $0.value + Self.memoryMilliseconds > time }
    }

    /// Returns the clients as JSON, sorted by address.
    mutating func text(at time: UInt64) -> String {
        forget(before: time)
        let clients = lastSeen.sorted { ($0.key.host, $0.key.user) < ($1.key.host, $1.key.user) }
            .map {
                "{\"address\":\(JSONText.quoted($0.key.host)),\"user\":\(JSONText.quoted($0.key.user))"
                    + ",\"lastSeen\":\($0.value)}"
            }
        return "{\"clients\":[\(clients.joined(separator: ","))]}\n"
    }
}
