import KVBase

/// The CPU time that a group's or shard's requests take on the leader and on each follower, in microseconds per second.
///
/// For requests that nodes do not time, they estimate the cost from counts and fixed weights. The controller scales
/// these estimates by the measured `RequestPrice`. All nodes therefore use one unit, and balancing plans can add costs
/// up.
public struct LoadCost: Hashable, Sendable {
    /// The assumed CPU time of each unit of work, in nanoseconds. Every replica applies a write,
    /// and the leader also replicates it.
    enum Weights {
        static let read: UInt64 = 10_000
        static let byteRead: UInt64 = 3
        static let listedRecord: UInt64 = 1_000
        static let apply: UInt64 = 15_000
        static let byteApplied: UInt64 = 6
        static let replicate: UInt64 = 10_000
        static let byteReplicated: UInt64 = 4
    }

    public static let zero = LoadCost(leader: 0, follower: 0)

    public var leader: UInt32
    /// The CPU time on each follower, in microseconds per second.
    public var follower: UInt32

    public init(leader: UInt32, follower: UInt32) {
        self.leader = leader
        self.follower = follower
    }

    /// Estimates the cost from request rates per second. `listed` is the number of records that
    /// untimed list requests return.
    public init(
        reads: UInt64, writes: UInt64, bytesRead: UInt64 = 0, bytesWritten: UInt64 = 0,
        listed: UInt64 = 0
    ) {
        func time(_ count: UInt64, nanoseconds: UInt64) -> UInt64 {
            // The bound prevents overflow. The result saturates below it.
            min(count, 1 << 44) * nanoseconds
        }
        let reading =
            time(reads, nanoseconds: Weights.read) + time(bytesRead, nanoseconds: Weights.byteRead)
            + time(listed, nanoseconds: Weights.listedRecord)
        let applying =
            time(writes, nanoseconds: Weights.apply)
            + time(bytesWritten, nanoseconds: Weights.byteApplied)
        let replicating =
            time(writes, nanoseconds: Weights.replicate)
            + time(bytesWritten, nanoseconds: Weights.byteReplicated)
        leader = UInt32(clamping: (reading + applying + replicating) / 1_000)
        follower = UInt32(clamping: applying / 1_000)
    }

    /// Adds two costs, saturating instead of overflowing.
    public static func + (left: LoadCost, right: LoadCost) -> LoadCost {
        LoadCost(
            leader: UInt32(clamping: UInt64(left.leader) + UInt64(right.leader)),
            follower: UInt32(clamping: UInt64(left.follower) + UInt64(right.follower)))
    }

    /// Subtracts a cost, stopping at zero.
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
