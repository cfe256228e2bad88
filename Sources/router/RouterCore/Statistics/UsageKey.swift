// Whom usage is attributed to.

import KVBase

/// How operators identify a client's connections.
public struct ClientKey: Hashable, Comparable, Sendable {
    /// From CLIENT SETNAME; empty for none.
    public var name: String
    public var user: String
    public var host: String

    public static func < (left: ClientKey, right: ClientKey) -> Bool {
        (left.user, left.name, left.host) < (right.user, right.name, right.host)
    }
}

public struct UsageKey: Hashable, Comparable, Sendable {
    /// The most keys that are batched or tracked.
    public static let countMax = 4_000

    public var client: ClientKey
    public var table: TableID

    public static func < (left: UsageKey, right: UsageKey) -> Bool {
        (left.table, left.client) < (right.table, right.client)
    }
}
