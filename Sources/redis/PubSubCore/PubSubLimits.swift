// The limits of publish/subscribe that routers and the hub share.

import KVBase

public enum PubSubLimits {
    /// The size limit of a channel or a pattern.
    public static let nameBytesMax = 4 << 10
    public static let messageBytesMax = Limits.valueBytesMax
    /// The size limit of the names in one request or result, each with its 4-byte length.
    public static let listBytesMax = 4 << 20
    /// The most subscriptions of one client connection, and the most names in one result.
    public static let namesMax = 65_536

    // Users share the following limits, by the rule of `FairShares.admits`.

    /// The most subscriptions in the whole cluster. A name counts once for each of its subscribers.
    public static let subscriptionsMax = 250_000
    public static let subscribedBytesMax = 16 << 20
    /// The most distinct patterns in the cluster. Each is matched against every message.
    public static let patternsMax = 1_024
    /// Unsent bytes on a router's connection above which the hub drops subscriptions.
    public static let routerBacklogBytesMax = 32 << 20

    public static func checkName(byteCount: Int) throws(DatabaseError) {
        guard byteCount > nameBytesMax else { return }
        throw DatabaseError(
            .tooLarge, "a channel or pattern can have at most \(nameBytesMax) bytes")
    }

    static func byteCount(of names: [Bytes]) -> Int { names.reduce(0) { $0 + $1.count + 4 } }
}
