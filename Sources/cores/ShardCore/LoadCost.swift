// The estimated CPU cost of requests: the unit in which the controller balances nodes.

import KVBase

/// Estimated CPU time, in microseconds per second.
///
/// The estimate comes from counts, because reading a clock for each request would be too expensive. The ratios
/// of its weights matter more than their scale, which depends on the hardware and on batching.
public struct LoadCost: Hashable, Sendable {
    public static let zero = LoadCost(leader: 0, follower: 0)

    public var leader: UInt32
    /// On each follower.
    public var follower: UInt32

    public init(leader: UInt32, follower: UInt32) {
        self.leader = leader
        self.follower = follower
    }

    /// All arguments are per second. `listed` is the number of records that lists return.
    public init(
        reads: UInt64, writes: UInt64, bytesRead: UInt64 = 0, bytesWritten: UInt64 = 0,
        listed: UInt64 = 0
    ) {
        func time(_ count: UInt64, nanoseconds: UInt64) -> UInt64 {
            // The bound prevents overflow. The result saturates below it.
            min(count, 1 << 44) * nanoseconds
        }
        let reading =
            time(reads, nanoseconds: 10_000) + time(bytesRead, nanoseconds: 3)
            + time(listed, nanoseconds: 1_000)
        let applying = time(writes, nanoseconds: 15_000) + time(bytesWritten, nanoseconds: 6)
        let replicating = time(writes, nanoseconds: 10_000) + time(bytesWritten, nanoseconds: 4)
        leader = UInt32(clamping: (reading + applying + replicating) / 1_000)
        follower = UInt32(clamping: applying / 1_000)
    }

    /// Saturates.
    public static func + (left: LoadCost, right: LoadCost) -> LoadCost {
        LoadCost(
            leader: UInt32(clamping: UInt64(left.leader) + UInt64(right.leader)),
            follower: UInt32(clamping: UInt64(left.follower) + UInt64(right.follower)))
    }

    /// Stops at zero.
    public static func - (left: LoadCost, right: LoadCost) -> LoadCost {
        LoadCost(
            leader: left.leader - min(left.leader, right.leader),
            follower: left.follower - min(left.follower, right.follower))
    }

    public static func += (left: inout LoadCost, right: LoadCost) { left = left + right }
    public static func -= (left: inout LoadCost, right: LoadCost) { left = left - right }

    /// The fraction `part / whole` of this cost, and at most all of it.
    public func share(_ part: UInt64, of whole: UInt64 = KeySpread.whole) -> LoadCost {
        LoadCost(
            leader: UInt32(UInt64(leader).share(min(part, whole), of: whole)),
            follower: UInt32(UInt64(follower).share(min(part, whole), of: whole)))
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(leader)
        writer.write(follower)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        leader = try reader.readUInt32()
        follower = try reader.readUInt32()
    }
}
