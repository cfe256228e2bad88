// What a scan found in a range of keys. Tallies of adjacent ranges add up.

import KVBase
import ShardCore

struct RangeTally: Sendable {
    /// The number of equal parts of the range's bytes for which `thinCuts` keeps one candidate split key each.
    private static let shares: UInt64 = 16

    /// The total size of keys, values and record overhead, including tombstones.
    var bytes: UInt64 = 0
    /// The number of records, excluding tombstones and pages. Expired records count until they are removed.
    var records: UInt64 = 0
    /// Those of `records` that have a TTL.
    var expiring = ExpiringKeys()
    /// The earliest expiry time of any record or field.
    var deadline = Timestamp.never
    var hasDamagedRecord = false
    /// The lowest routed key (`last` is the highest), truncated to `MiddleKey.keyBytesMax`. Undefined if `bytes` is 0.
    var first: Bytes = []
    var last: Bytes = []
    /// The size of the record with the highest key.
    var lastBytes: UInt64 = 0
    /// Where the shard may be split, in key order.
    var cuts: [MiddleKey.Mark] = []

    /// The memory that this tally's own keys and cuts use, in bytes.
    var keyBytes: Int { cuts.reduce(first.count + last.count) { $0 + $1.cut.count } }

    /// Adds the tally of the key range that follows this one. Its candidate split keys are added only if `withCuts` is
    /// true.
    mutating func append(_ next: RangeTally, _ partitioning: Partitioning, withCuts: Bool = true) {
        guard next.bytes > 0 else { return }
        if bytes == 0 {
            first = next.first
        } else if withCuts, RoutedCut.isPossible(last, next.first, partitioning) {
            let cut = RoutedCut.key(between: last, next.first, partitioning)
            cuts.append(MiddleKey.Mark(cut: cut, below: bytes))
        }
        if withCuts {
            for mark in next.cuts {
                cuts.append(MiddleKey.Mark(cut: mark.cut, below: bytes + mark.below))
            }
        }
        bytes += next.bytes
        records += next.records
        expiring.add(next.expiring)
        deadline = min(deadline, next.deadline)
        hasDamagedRecord = hasDamagedRecord || next.hasDamagedRecord
        (last, lastBytes) = (next.last, next.lastBytes)
    }

    /// Drops candidate split keys to save memory, keeping the first in each sixteenth of the bytes and the one nearest
    /// to the middle.
    mutating func thinCuts() {
        guard cuts.count > Self.shares else { return }
        let middle = MiddleKey.middle(of: cuts, total: bytes)?.below
        var share: UInt64 = 0
        var kept: [MiddleKey.Mark] = []
        for mark in cuts {
            let reached = mark.below * Self.shares / bytes
            if reached > share || mark.below == middle { kept.append(mark) }
            share = reached
        }
        cuts = kept
    }

    func report(of shard: Shard) -> ShardReport {
        ShardReport(
            shard: shard.id, epoch: shard.epoch, bytes: bytes, records: records,
            middle: MiddleKey.middle(of: cuts, total: bytes)?.cut,
            spread: KeySpread(
                cuts.lazy.map { ($0.cut, $0.below) }, greatest: last, own: lastBytes, of: bytes))
    }
}
