// Draws random fields of a hash from the pages of a listing.

import KVBase
import RedisCommands
import ShardCore

struct FieldSample {
    /// The number of fields to draw. As in HRANDFIELD, a negative count allows repeats.
    private let count: Int
    private let hasValues: Bool
    private var generator: SeededRandom
    private var sample: RecordSample
    private var candidates: [ListedRecord] = []
    /// The total size in bytes of all fields listed so far, including values that were not retained.
    private var listedBytes = 0
    private(set) var bufferedBytes = 0

    init(_ count: Int, hasValues: Bool, seed: UInt64) {
        var generator = SeededRandom(seed: seed)
        sample = RecordSample(
            count, of: [], nil, hasValues: hasValues, limit: ReplyLimits.recordsMax, &generator)
        (self.count, self.hasValues, self.generator) = (count, hasValues, generator)
    }

    /// Adds one page of the hash's fields to the candidates. Returns the randomly drawn fields, or nil if the caller
    /// must supply the next page first.
    mutating func receive(_ page: [ListedRecord], hasMore: Bool) throws(DatabaseError)
        -> [ListedRecord]?
    {
        let kept =
            hasValues ? page : page.map { ListedRecord(key: $0.key, value: [], sequencer: .zero) }
        candidates += kept
        listedBytes += page.byteCount
        bufferedBytes += kept.byteCount
        if hasMore, candidates.count < sample.query.limit {
            if listedBytes <= ReplyLimits.bytesMax { return nil }
            if candidates.count < count {
                guard bufferedBytes <= ReplyLimits.bytesMax else { throw .valuesTooLarge }
                return nil
            }
        }
        let drawn = sample.receive(candidates, &generator) ?? []
        guard drawn.byteCount <= ReplyLimits.bytesMax else { throw .valuesTooLarge }
        return drawn
    }
}
