import KVBase

/// The name, user and host under which usage reports group a client's connections.
public struct ClientKey: Hashable, Comparable, Sendable {
    /// The name that CLIENT SETNAME has set; empty if there is none.
    public var name: String
    public var user: String
    public var host: String

    public static func < (left: ClientKey, right: ClientKey) -> Bool {
        (left.user, left.name, left.host) < (right.user, right.name, right.host)
    }
}

public struct UsageKey: Hashable, Comparable, Sendable {
    /// The most pairs of client and table whose usage is batched or tracked at once.
    public static let countMax = 4_000

    public var client: ClientKey
    public var table: TableID

    public static func < (left: UsageKey, right: UsageKey) -> Bool {
        (left.table, left.client) < (right.table, right.client)
    }
}
