import KVBase
import ShardCore

/// Chooses split keys (cuts) between two neighbouring routed keys of a shard. A cut is above the left key, so it is
/// never the shard's start, and at or below the right key.
public enum RoutedCut {
    /// The length in bytes of the virtual range prefix, which precedes the user's key in a routed key of a HASH table.
    private static let virtualRangeByteCount = 2

    /// Returns whether a shard can be split between the two keys: they must differ or, in a HASH table, lie in
    /// different virtual ranges. Precondition: `left` is not above `right`.
    public static func isPossible(
        _ left: Bytes, _ right: Bytes, _ partitioning: Partitioning
    ) -> Bool {
        left.withUnsafeBytes { left in
            right.withUnsafeBytes { isPossible(left, $0, partitioning) }
        }
    }

    public static func isPossible(
        _ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer,
        _ partitioning: Partitioning
    ) -> Bool {
        switch partitioning {
        case .range: compareBytes(left, right) != 0
        case .hash:
            commonPrefix(left, right) < virtualRangeByteCount
                && right.count >= virtualRangeByteCount
        }
    }

    /// Returns the split key between `left` and `right`: in a RANGE table the shortest key that separates them, and in
    /// a HASH table the start of the virtual range of `right`. Precondition: `isPossible` is true.
    public static func key(
        between left: Bytes, _ right: Bytes, _ partitioning: Partitioning
    ) -> Bytes {
        left.withUnsafeBytes { left in
            right.withUnsafeBytes { key(between: left, $0, partitioning) }
        }
    }

    public static func key(
        between left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer,
        _ partitioning: Partitioning
    ) -> Bytes {
        switch partitioning {
        case .range: Bytes(right.prefix(commonPrefix(left, right) + 1))
        case .hash: Bytes(right.prefix(virtualRangeByteCount))
        }
    }

    private static func commonPrefix(
        _ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer
    ) -> Int {
        let most = min(left.count, right.count)
        var count = 0
        while count < most, left[count] == right[count] { count += 1 }
        return count
    }
}
