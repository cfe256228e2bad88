import KVBase

/// A request for the records of a key range, in the order of their keys.
public struct ListQuery: Sendable {
    /// A step of drawing random records, which asks each shard separately, and ignores the bounds and limits.
    public enum Sampling: Sendable {
        /// Asks how many records each shard has, approximately.
        case estimate
        /// Asks each of these shards for a number of independent draws.
        case draws([ShardID: Int], seed: UInt64)
    }

    public var table: Bytes
    public var from: Bytes = []
    public var isFromExclusive = false
    /// The exclusive upper bound of the keys; nil for no bound.
    public var to: Bytes?
    /// The most records to return. `bytesMax` likewise limits the total size of their keys and values.
    public var limit = Limits.listPageDefault
    public var bytesMax = Limits.listPageBytesMax
    public var isCountOnly = false
    /// Lets leaders count in routed-key order (`ListRequest.isRoutedCount`). It needs `isCountOnly` and no bounds.
    public var isRoutedCount = false
    /// Whether to omit values and sequencers. It is meant for a query whose `limit` is 1.
    public var isKeyOnly = false
    /// If false, nodes that support it omit the values.
    public var hasValues = true
    public var isQuorum = false
    public var sampling: Sampling?

    public init(table: Bytes) { self.table = table }
}
