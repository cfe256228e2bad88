import KVBase

/// Identifies a user in quotas and shared budgets. It is a hash of the name, so that a request can carry it without
/// reference counting.
public struct UserKey: Hashable, Comparable, Sendable {
    /// The user of anonymous clients, and of the router's own requests.
    public static let `default` = UserKey(User.defaultName)

    /// The hash of the user's name. Tables and loaded scripts store it, so the hash function must never change.
    public let hash: UInt64

    public init(hash: UInt64) { self.hash = hash }

    public init(_ name: String) { hash = Bytes(name.utf8).withUnsafeBytes { stableHash($0) } }

    public static func < (left: UserKey, right: UserKey) -> Bool { left.hash < right.hash }
}
