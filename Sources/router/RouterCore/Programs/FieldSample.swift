// Draws random fields of a hash from the pages of a listing.

import KVBase
import ShardCore

struct FieldSample {
    private let hasValues: Bool
    private var reservoir: RecordReservoir

    /// Prepares to draw `count` fields. As in HRANDFIELD, a negative count allows repeats.
    init(_ count: Int, hasValues: Bool, seed: UInt64) {
        (self.hasValues, reservoir) = (hasValues, RecordReservoir(count, seed: seed))
    }

    var bufferedBytes: Int { reservoir.byteCount }

    /// Adds one page of the hash's fields to the candidates. Returns the randomly drawn fields, or nil if the caller
    /// must supply the next page first.
    mutating func receive(_ page: [ListedRecord], hasMore: Bool) throws(DatabaseError)
        -> [ListedRecord]?
    {
        try reservoir.add(
            hasValues ? page : page.map { ListedRecord(key: $0.key, value: [], sequencer: .zero) })
        return hasMore ? nil : try reservoir.drawn()
    }
}
