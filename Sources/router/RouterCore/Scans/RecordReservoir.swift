// Draws records at random from a listing of unknown length.

import KVBase
import RedisCommands
import ShardCore

/// Keeps a uniform sample of the records that it is given, in no more memory than the reply needs.
struct RecordReservoir: Sendable {
    /// The number of records to draw. A negative count allows repeats.
    private let count: Int
    private var generator: SeededRandom
    private var kept: [ListedRecord] = []
    private var seen: UInt64 = 0
    /// The size of the keys and values that are kept.
    private(set) var byteCount = 0

    init(_ count: Int, seed: UInt64) {
        self.count = min(count, ReplyLimits.recordsMax)
        generator = SeededRandom(seed: seed)
    }

    /// Throws if the sample has outgrown a reply.
    mutating func add(_ records: [ListedRecord]) throws(DatabaseError) {
        for record in records {
            seen += 1
            if kept.count < count.magnitude {
                kept.append(record)
            } else {
                let index = Int(generator.below(seen))
                guard index < kept.count else { continue }
                byteCount -= kept[index].key.count + kept[index].value.count
                kept[index] = record
            }
            byteCount += record.key.count + record.value.count
        }
        guard byteCount <= ReplyLimits.bytesMax else { throw .sampleTooLarge }
    }

    /// Returns the sample, in random order. Throws if it does not fit into a reply.
    mutating func drawn() throws(DatabaseError) -> [ListedRecord] {
        kept.shuffle(using: &generator)
        guard count < 0, !kept.isEmpty else { return kept }
        // A draw from all records either repeats one of the `used` earlier ones, or is any other: the next of `kept`.
        var (drawn, used) = ([ListedRecord](), 0)
        for _ in 0..<count.magnitude {
            let index = min(Int(generator.below(seen)), used)
            if index == used { used += 1 }
            drawn.append(kept[index])
        }
        guard drawn.byteCount <= ReplyLimits.bytesMax else { throw .sampleTooLarge }
        return drawn
    }
}

extension DatabaseError {
    static let sampleTooLarge = DatabaseError(
        .tooLarge, "reply too large: the selected records exceed \(ReplyLimits.bytesMax >> 20) MiB")
}
