// Round trips on a connection, and the clock at its other end.

import KVBase

/// A round-trip probe, to which the connection itself responds at once with a `Pong`.
public struct Ping: Hashable, Sendable {
    /// The sender's monotonic clock.
    public var sentAt: Instant
    /// How far the sender's wall clock is ahead of the cluster time, in nanoseconds, or nil.
    public var clockOffset: Int64?

    public init(sentAt: Instant, clockOffset: Int64?) {
        self.sentAt = sentAt
        self.clockOffset = clockOffset
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(sentAt.nanoseconds)
        writer.write(clockOffset != nil)
        writer.write(UInt64(bitPattern: clockOffset ?? 0))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        sentAt = Instant(nanoseconds: try reader.readUInt64())
        let isKnown = try reader.readBool()
        let offset = Int64(bitPattern: try reader.readUInt64())
        clockOffset = isKnown ? offset : nil
    }
}

public struct Pong: Hashable, Sendable {
    /// The `sentAt` of the ping, returned unchanged.
    public var sentAt: Instant
    /// The responder's wall clock, in nanoseconds since 1970.
    public var wallClock: UInt64
    /// The responder's cluster time, if it is established. Releases before 0.6 omit and ignore it.
    public var clusterTime: UInt64?

    public init(sentAt: Instant, wallClock: UInt64, clusterTime: UInt64?) {
        self.sentAt = sentAt
        self.wallClock = wallClock
        self.clusterTime = clusterTime
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(sentAt.nanoseconds)
        writer.write(wallClock)
        if let clusterTime { writer.write(clusterTime) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        sentAt = Instant(nanoseconds: try reader.readUInt64())
        wallClock = try reader.readUInt64()
        clusterTime = reader.isAtEnd ? nil : try reader.readUInt64()
    }
}
