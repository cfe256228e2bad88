import KVBase

/// Imposes increasing delays after failed logins, by user and address. There is no lockout: a client is delayed only by
/// failures from its own address.
public struct LoginThrottle: Sendable {
    private static let delayMin = Nanoseconds.milliseconds(100)
    private static let delayMax = Nanoseconds.seconds(10)
    /// The count restarts after this long without a wrong password.
    private static let retention = Nanoseconds.seconds(600)
    private static let sourcesMax = 10_000

    private struct Source: Hashable {
        let user: Bytes
        let network: String

        init(user: String, network: String) {
            // Longer names belong to no user, and need not be told apart.
            self.user = Bytes(user.utf8.prefix(Limits.daemonNameBytesMax + 1))
            self.network = network
        }
    }

    private struct Record {
        var delay: Nanoseconds
        /// The earliest time at which the next password is checked.
        var next: Instant
    }

    /// The recent failures of each source. Its iteration order must not affect results.
    private var records: [Source: Record] = [:]

    public init() {}

    /// Returns how long a login attempt must wait before its password is checked, and reserves that time, so that
    /// concurrent attempts queue up. Returns zero if the user has no recent failures from this address.
    public mutating func wait(
        for user: String, from address: SocketAddress, now: Instant
    ) -> Nanoseconds {
        let source = Source(user: user, network: Self.network(of: address.host))
        guard let record = records[source] else { return .zero }
        guard now < record.next + Self.retention else {
            records[source] = nil
            return .zero
        }
        let at = max(now, record.next)
        records[source]?.next = at + record.delay
        return at - now
    }

    public mutating func passed(_ user: String, from address: SocketAddress) {
        records[Source(user: user, network: Self.network(of: address.host))] = nil
    }

    public mutating func failed(_ user: String, from address: SocketAddress, now: Instant) {
        let source = Source(user: user, network: Self.network(of: address.host))
        if records[source] == nil, records.count >= Self.sourcesMax {
            records = records.filter { now < $0.value.next + Self.retention }
            // Trying ever new names adds one entry each. A client with so many addresses evades any
            // limit.
            if records.count >= Self.sourcesMax {
                records = records.filter { $0.value.delay > Self.delayMin }
            }
            if records.count >= Self.sourcesMax { records.removeAll() }
        }
        let delay = records[source].map { min($0.delay * 2, Self.delayMax) } ?? Self.delayMin
        // Others may wait behind this one already.
        records[source] = Record(
            delay: delay, next: max(records[source]?.next ?? now, now + delay))
    }

    /// Reduces an IPv6 address in canonical form to its /64 network, which one machine may own.
    public static func network(of host: String) -> String {
        let parts = host.prefix { $0 != "%" }.split(
            separator: ":", omittingEmptySubsequences: false)
        guard parts.count > 2, !host.contains(".") else { return host }
        var groups: [Substring] = []
        for (index, part) in parts.enumerated() {
            if !part.isEmpty {
                groups.append(part)
            } else if index > 0, index < parts.count - 1 {
                // `::` stands for as many zeros as are missing of eight.
                let rest = parts[(index + 1)...].count { !$0.isEmpty }
                groups += Array(repeating: "0", count: max(0, 8 - groups.count - rest))
            }
        }
        return groups.prefix(4).joined(separator: ":")
    }
}
