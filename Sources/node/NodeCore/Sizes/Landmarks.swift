// Locates a record by its rank in a shard, so that a random draw reads only a short stretch of keys.

import KVBase
import ShardCore

/// Keys that divide a segment into stretches of similar size, whose record counts are known.
struct Landmarks: Sendable {
    struct Mark: Sendable {
        /// A storage key.
        var key: Bytes
        /// The size of the segment below `key`.
        var bytes: UInt64
        var records: UInt64
    }

    /// The number of stretches in a segment of the target size.
    private static let stretches = 16
    /// Longer keys are not used, which bounds the memory.
    private static let keyBytesMax = 256

    private(set) var marks: [Mark] = []

    /// Keeps `key` if the current stretch is long enough. `below` is the tally of the segment up to that key.
    mutating func add(_ key: UnsafeRawBufferPointer, after below: RangeTally, segmentBytes: Int) {
        add(key, bytes: below.bytes, records: below.records, segmentBytes)
    }

    /// Adds the landmarks of the next segment, which begins at `start`. `own` is this segment's tally.
    mutating func append(
        _ next: Landmarks, from start: Bytes, after own: RangeTally, segmentBytes: Int
    ) {
        for mark in [Mark(key: start, bytes: 0, records: 0)] + next.marks {
            mark.key.withUnsafeBytes {
                add(
                    $0, bytes: own.bytes + mark.bytes, records: own.records + mark.records,
                    segmentBytes)
            }
        }
    }

    private mutating func add(
        _ key: UnsafeRawBufferPointer, bytes: UInt64, records: UInt64, _ segmentBytes: Int
    ) {
        guard bytes - (marks.last?.bytes ?? 0) > UInt64(segmentBytes / Self.stretches),
            key.count <= Self.keyBytesMax
        else { return }
        marks.append(Mark(key: Bytes(key), bytes: bytes, records: records))
    }
}

/// A range of storage keys, and the random draws that fall into it.
public struct DrawnStretch: Sendable {
    public let range: KeyRange
    /// The position of each draw among the records of the range, as a fraction of 2^64, in ascending order.
    public let fractions: [UInt64]
}

extension ShardSegments {
    var estimatedRecords: Int { all.reduce(0) { $0 + max(0, $1.records) } }

    /// Returns the stretches that hold the records at `fractions`, which are ascending positions among the shard's
    /// records, as fractions of 2^64. Returns none if the last scans found no record.
    func stretches(at fractions: ArraySlice<UInt64>) -> [DrawnStretch] {
        let total = UInt128(estimatedRecords)
        // Ranks have 64 fractional bits.
        var ranks = ArraySlice(fractions.map { UInt128($0) * total })
        var found: [DrawnStretch] = []
        var below: UInt64 = 0
        for (index, segment) in all.enumerated() where segment.records > 0 {
            let after = below + UInt64(segment.records)
            defer { below = after }
            guard let next = ranks.first, UInt64(next >> 64) < after else { continue }
            var bounds: [(key: Bytes, rank: UInt64)] = [(segment.start, below)]
            for mark in segment.landmarks.marks { bounds.append((mark.key, below + mark.records)) }
            bounds.append((end(of: index), after))
            for (from, to) in zip(bounds, bounds.dropFirst()) {
                let inside = ranks.prefix { UInt64($0 >> 64) < to.rank }
                guard !inside.isEmpty else { continue }
                ranks = ranks.dropFirst(inside.count)
                let (first, count) = (UInt128(from.rank) << 64, UInt128(to.rank - from.rank))
                found.append(
                    DrawnStretch(
                        range: KeyRange(start: from.key, end: to.key),
                        fractions: inside.map { UInt64(($0 - first) / count) }))
            }
        }
        return found
    }
}
