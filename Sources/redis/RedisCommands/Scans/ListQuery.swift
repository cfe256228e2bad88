import KVBase

/// A request for the records of a key range, in the order of their keys.
public struct ListQuery: Sendable {
    public var table: Bytes
    public var from: Bytes = []
    public var isFromExclusive = false
    /// Exclusive; nil for no end.
    public var to: Bytes?
    /// Most records, and most bytes of keys and values, before the walk stops.
    public var limit = Limits.listPageDefault
    public var bytesMax = Limits.listPageBytesMax
    public var isCountOnly = false
    /// Lets leaders count in routed-key order (`ListRequest.isRoutedCount`). It needs `isCountOnly` and no bounds.
    public var isRoutedCount = false
    /// Omits values and sequencers. It is meant for a list of one record.
    public var isKeyOnly = false
    /// If false, nodes that support it omit the values.
    public var hasValues = true
    public var isQuorum = false

    public init(table: Bytes) { self.table = table }
}
