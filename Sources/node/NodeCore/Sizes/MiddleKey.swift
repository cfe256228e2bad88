import KVBase
import ShardCore

/// Finds the key that halves a shard's bytes, in one pass over its records in key order and in bounded memory.
///
/// It keeps one candidate cut (mark) per `stride` bytes. When there are too many, every other one is dropped and the
/// stride doubled. So the nearest mark is off by at most a stride, which is below 1/250 of all bytes, plus one record
/// or, in a HASH table, one virtual range.
public struct MiddleKey: Sendable {
    private static let marksMax = 512
    /// The limit for the total bytes of the candidate split keys in `marks`, so long keys allow fewer candidates.
    private static let markBytesMax = 4 << 20
    /// The longest cut key, so that reports stay small. Keys with a longer common prefix are not separated.
    static let keyBytesMax = 64 << 10

    struct Mark: Sendable {
        var cut: Bytes
        var below: UInt64
    }

    private let partitioning: Partitioning
    private(set) var marks: [Mark] = []
    private var markBytes = 0
    private var stride: UInt64
    private var nextMark: UInt64 = 1
    /// A prefix of the previous record's key while the next candidate split key is due, and otherwise nil.
    private var left: Bytes?
    private var total: UInt64 = 0
    /// The routed key of the last record added, truncated to `keyBytesMax`. `lastBytes` is that record's size.
    private(set) var last: Bytes = []
    private(set) var lastBytes: UInt64 = 0

    /// `stride` is the initial number of bytes between candidate cuts, and must be above zero.
    public init(_ partitioning: Partitioning, stride: UInt64 = 1) {
        self.partitioning = partitioning
        self.stride = stride
    }

    public mutating func add(_ routedKey: UnsafeRawBufferPointer, bytes: UInt64) {
        if let known = left { cut(behind: known, before: routedKey) }
        total += bytes
        if last.count == routedKey.count {
            last.withUnsafeMutableBytes { $0.copyMemory(from: routedKey) }
        } else {
            last.removeAll(keepingCapacity: true)
            last += UnsafeRawBufferPointer(rebasing: routedKey.prefix(Self.keyBytesMax))
        }
        lastBytes = bytes
        // In HASH tables only the virtual range counts, and that is still the one noted.
        if total >= nextMark, left == nil || partitioning == .range {
            left = Bytes(routedKey.prefix(Self.keyBytesMax + 1))
        }
    }

    /// The candidate split key that comes closest to halving the bytes, or nil if there is no candidate.
    public var key: Bytes? { Self.middle(of: marks, total: total)?.cut }

    static func middle(of marks: [Mark], total: UInt64) -> Mark? {
        func distance(_ mark: Mark) -> UInt64 {
            max(2 * mark.below, total) - min(2 * mark.below, total)
        }
        return marks.min { distance($0) < distance($1) }
    }

    /// How the bytes are distributed over the keys.
    public var spread: KeySpread {
        KeySpread(
            marks.lazy.map { ($0.cut, $0.below) }, greatest: last, own: lastBytes, of: total)
    }

    private mutating func cut(behind known: Bytes, before routedKey: UnsafeRawBufferPointer) {
        let right = UnsafeRawBufferPointer(rebasing: routedKey.prefix(Self.keyBytesMax + 1))
        let cut: Bytes? = known.withUnsafeBytes { known in
            guard RoutedCut.isPossible(known, right, partitioning) else { return nil }
            return RoutedCut.key(between: known, right, partitioning)
        }
        guard let cut, cut.count <= Self.keyBytesMax else { return }
        left = nil
        marks.append(Mark(cut: cut, below: total))
        markBytes += cut.count
        if marks.count == Self.marksMax || markBytes > Self.markBytesMax {
            stride = max(2 * stride, total / UInt64(marks.count / 2))
            thin()
        }
        nextMark = total + stride
    }

    /// Drops candidate split keys, so that the remaining ones are at least `stride` bytes apart.
    private mutating func thin() {
        var kept: [Mark] = []
        for mark in marks where kept.last.map({ mark.below - $0.below >= stride }) ?? true {
            kept.append(mark)
        }
        marks = kept
        markBytes = kept.reduce(0) { $0 + $1.cut.count }
    }
}
