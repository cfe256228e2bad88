// The load on key ranges. Nodes and routers report it per shard, and controllers keep it by key and
// time.

import KVBase

public struct Heat: Hashable, Sendable {
    public var reads: UInt64
    public var writes: UInt64
    /// The size of the keys and values that were received and sent.
    public var bytes: UInt64
    /// The CPU time that the requests took on nodes, in microseconds.
    public var time: UInt64

    public init(reads: UInt64 = 0, writes: UInt64 = 0, bytes: UInt64 = 0, time: UInt64 = 0) {
        self.reads = reads
        self.writes = writes
        self.bytes = bytes
        self.time = time
    }

    /// The CPU time, in microseconds, by which a plain read or write may exceed its estimate (`LoadCost.Weights`) when
    /// it is not batched with others.
    private static let unbatched: (read: UInt64, write: UInt64) = (200, 2_000)

    /// The load as an equivalent number of small requests: one per request and per KiB, plus one per 10 µs of CPU time
    /// beyond what that many plain requests could take. The request and byte counts are the basis because routers of
    /// all releases agree on them, whereas they compute `time` differently.
    public var smallRequests: UInt64 {
        let counted = NodeTime(
            reads: reads, writes: writes, bytesRead: writes == 0 ? bytes : 0,
            bytesWritten: writes == 0 ? 0 : bytes)
        let plain =
            counted.weight / 1_000 &+ reads &* Self.unbatched.read &+ writes &* Self.unbatched.write
        let timed = time - min(time, plain)
        return reads &+ writes &+ bytes / 1_024 &+ timed / (LoadCost.Weights.read / 1_000)
    }

    public var isZero: Bool { self == Heat() }

    // Reported values may be wrong, so a sum that overflows wraps around instead of trapping.

    public static func += (left: inout Heat, right: Heat) {
        left.reads &+= right.reads
        left.writes &+= right.writes
        left.bytes &+= right.bytes
        left.time &+= right.time
    }

    public static func -= (left: inout Heat, right: Heat) {
        left.reads &-= right.reads
        left.writes &-= right.writes
        left.bytes &-= right.bytes
        left.time &-= right.time
    }

    /// Divides the load into `count` equal parts and a remainder. `count` must not be 0.
    public func shared(by count: UInt64) -> (part: Heat, rest: Heat) {
        (
            Heat(
                reads: reads / count, writes: writes / count, bytes: bytes / count,
                time: time / count),
            Heat(
                reads: reads % count, writes: writes % count, bytes: bytes % count,
                time: time % count)
        )
    }
}

/// The load of one shard in the last period that a node or router counted.
public struct ShardHeat: Hashable, Sendable, ByteCodable {
    static let byteCount = 28

    public var shard: ShardID
    public var heat: Heat

    public init(shard: ShardID, heat: Heat) {
        self.shard = shard
        self.heat = heat
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(shard)
        writer.write(UInt32(clamping: heat.reads))
        writer.write(UInt32(clamping: heat.writes))
        writer.write(heat.bytes)
        writer.write(heat.time)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try reader.read()
        heat = Heat(
            reads: UInt64(try reader.readUInt32()), writes: UInt64(try reader.readUInt32()),
            bytes: try reader.readAmount(), time: try reader.readAmount())
    }
}

/// The load that one client has put on a router since the router's previous report.
public struct ClientHeat: Hashable, Sendable {
    /// The client's name, or its user name if it has none.
    public var name: String
    /// The client's load on each shard. Load that did not fit the report's limit on entries is summed under the shard
    /// `.none`.
    public var shards: [ShardHeat]

    public init(name: String, shards: [ShardHeat]) {
        self.name = name
        self.shards = shards
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(name)
        writer.write(list: shards)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        name = try reader.readString()
        shards = try reader.readList(elementBytesMin: ShardHeat.byteCount)
    }
}
