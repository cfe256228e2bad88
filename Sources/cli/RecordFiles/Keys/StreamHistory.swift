// The state of a stream that outlives its entries.

public struct StreamHistory: Hashable, Sendable {
    /// The highest ID that the stream ever had. XADD requires a higher one.
    public var lastID: StreamItem.ID
    /// The highest ID that XDEL removed. Nil if it is unknown, as in Redis before 7.0.
    public var greatestDeletedID: StreamItem.ID?
    /// The number of entries ever added to the stream, including those removed since. Nil if it is unknown.
    public var entriesAdded: UInt64?

    public init(
        lastID: StreamItem.ID, greatestDeletedID: StreamItem.ID? = nil, entriesAdded: UInt64? = nil
    ) {
        self.lastID = lastID
        self.greatestDeletedID = greatestDeletedID
        self.entriesAdded = entriesAdded
    }

    /// The last ID to give a copy of the stream. Redis 7.0 lets XSETID lower `lastID` below a deleted ID, which must
    /// not be issued again.
    var greatestUsedID: StreamItem.ID { max(lastID, greatestDeletedID ?? .zero) }

    /// Returns whether the two histories are equal, ignoring counters that are unknown in either.
    func agrees(with other: StreamHistory) -> Bool {
        func agree<Value: Equatable>(_ first: Value?, _ second: Value?) -> Bool {
            first == nil || second == nil || first == second
        }
        return greatestUsedID == other.greatestUsedID
            && agree(greatestDeletedID, other.greatestDeletedID)
            && agree(entriesAdded, other.entriesAdded)
    }
}
