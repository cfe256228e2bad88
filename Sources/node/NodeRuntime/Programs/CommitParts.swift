import KVBase
import LeaderCommands
import ValueCore

/// Cuts a program's effects, and then its result, into the parts of a large commit. Each effect is freed when its part
/// is taken, because freeing a million of them at once would stall the event loop.
struct CommitParts {
    /// Applying a record takes about as long as applying this many bytes of its content.
    private static let recordCost = 512

    /// The number of parts that were taken.
    private(set) var count: UInt32 = 0
    /// The number of parts taken so far that hold effects rather than the result.
    private(set) var effectPartCount: UInt32 = 0
    /// The total size of the parts that were taken.
    private(set) var byteCount = 0

    /// The effects that are in no part yet. Each key occurs once, so their order does not matter.
    private var effects: [ProgramEffect]
    private var result: ArraySlice<UInt8>
    private let group: GroupID
    private let shard: ShardID
    private let epoch: Epoch

    init(
        _ effects: [ProgramEffect], result: Bytes, group: GroupID, _ shard: ShardID, _ epoch: Epoch
    ) {
        (self.effects, self.result) = (effects, result[...])
        (self.group, self.shard, self.epoch) = (group, shard, epoch)
    }

    /// Whether the effects have more than `limit` bytes, if each record counts `recordBytes` beside its key and
    /// content. The time that this takes is bounded by `limit`.
    static func exceeds(_ effects: [ProgramEffect], _ limit: Int, recordBytes: Int = recordCost)
        -> Bool
    {
        var total = 0
        return effects.contains {
            total += recordBytes + $0.byteCount
            return total > limit
        }
    }

    var isExhausted: Bool { effects.isEmpty && result.isEmpty }

    /// Returns the next part, which costs at most `costMax` unless it is a single record. Precondition: `!isExhausted`.
    mutating func take(costMax: Int) -> Bytes {
        var writer = ByteWriter()
        if effects.isEmpty {
            writer.writeRaw(Bytes(result.prefix(costMax)))
            result = result.dropFirst(costMax)
        } else {
            var cost = 0
            while let effect = effects.last {
                cost += Self.recordCost + effect.byteCount
                if cost > costMax, writer.count > 0 { break }
                writer.writeEffect(effect.value, of: effect.key.bytes, group: group, shard, epoch)
                effects.removeLast()
            }
            effectPartCount += 1
        }
        count += 1
        byteCount += writer.count
        return writer.take()
    }

    /// Frees up to 4,096 effects of an abandoned commit. Returns true if more remain.
    mutating func discardSome() -> Bool {
        effects.removeLast(min(effects.count, 4_096))
        return !effects.isEmpty
    }
}

extension ProgramEffect {
    fileprivate var byteCount: Int { key.bytes.count + (value?.content.count ?? 0) }
}
