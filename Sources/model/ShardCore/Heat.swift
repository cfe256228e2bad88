// What requests to some keys take up: told by nodes and routers for each shard, kept by controllers by keys and time.

import KVBase

public struct Heat: Hashable, Sendable {
    public var reads: UInt64
    public var writes: UInt64
    /// Of keys and values, received and sent.
    public var bytes: UInt64
    /// The CPU time of nodes, in microseconds.
    public var time: UInt64

    public init(reads: UInt64 = 0, writes: UInt64 = 0, bytes: UInt64 = 0, time: UInt64 = 0) {
        self.reads = reads
        self.writes = writes
        self.bytes = bytes
        self.time = time
    }

    /// A plain request with a frame and a log entry of its own may take this many microseconds beyond its weight.
    private static let unbatched: (read: UInt64, write: UInt64) = (200, 2_000)

    /// The same load in small requests: each request, each KiB, and the time that plain requests cannot explain.
    /// Routers of all releases agree on the first two, whereas they weigh requests differently in `time`.
    public var smallRequests: UInt64 {
        let counted = NodeTime(
            reads: reads, writes: writes, bytesRead: writes == 0 ? bytes : 0,
            bytesWritten: writes == 0 ? 0 : bytes)
        let plain =
            counted.weight / 1_000 &+ reads &* Self.unbatched.read &+ writes &* Self.unbatched.write
        let timed = time - min(time, plain)
        return reads &+ writes &+ bytes / 1_024 &+ timed / (LoadCost.Weights.read / 1_000)
    }

    public var isNothing: Bool { self == Heat() }

    // What is told may be wrong: a sum that is too large starts over, and ends nobody.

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

    /// In `count` equal parts, and what is left over. Precondition: not 0.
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

/// Of one shard, in the seconds that a node or a router counted last.
public struct ShardHeat: Hashable, Sendable {
    static let byteCount = 28

    public var shard: ShardID
    public var heat: Heat

    public init(shard: ShardID, heat: Heat) {
        self.shard = shard
        self.heat = heat
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(shard)
        writer.write(UInt32(clamping: heat.reads))
        writer.write(UInt32(clamping: heat.writes))
        writer.write(heat.bytes)
        writer.write(heat.time)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try reader.read()
        heat = Heat(
            reads: UInt64(try reader.readUInt32()), writes: UInt64(try reader.readUInt32()),
            bytes: try reader.readAmount(), time: try reader.readAmount())
    }
}

/// What one client has asked of a router since that told it last.
public struct ClientHeat: Hashable, Sendable {
    /// Its name, or else its user.
    public var name: String
    /// Of shard `.none`: what there was no room for.
    public var shards: [ShardHeat]

    public init(name: String, shards: [ShardHeat]) {
        self.name = name
        self.shards = shards
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(name)
        writer.write(list: shards) { writer, shard in shard.encode(into: &writer) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        name = try reader.readString()
        shards = try reader.readList(elementBytesMin: ShardHeat.byteCount) {
            (reader) throws(DatabaseError) in try ShardHeat(from: &reader)
        }
    }
}
