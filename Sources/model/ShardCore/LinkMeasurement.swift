import KVBase

/// A node's latency and packet loss to one other node since its previous report about that link, which in most clusters
/// was one second earlier.
public struct LinkMeasurement: Hashable, Sendable, ByteCodable {
    /// The most links in one report. A node with more peers reports them in turn, so that its links
    /// take about 600 bytes a second at most.
    public static let countMax = 32
    static let byteCount = 20

    public var peer: NodeID
    /// The round-trip time, in whole microseconds. Nil while the link is down.
    public var roundTrip: Nanoseconds?
    /// The number of TCP data segments sent, and how many of them were lost.
    public var sent: UInt32
    public var lost: UInt32
    /// If an outage of the link has just ended, how long ago it began, in whole milliseconds.
    /// Otherwise zero.
    public var interruptionAge: Nanoseconds

    public init(
        peer: NodeID, roundTrip: Nanoseconds?, sent: UInt32 = 0, lost: UInt32 = 0,
        interruptionAge: Nanoseconds = .zero
    ) {
        self.peer = peer
        self.roundTrip = roundTrip
        self.sent = sent
        self.lost = lost
        self.interruptionAge = interruptionAge
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(peer)
        writer.write(roundTrip.map { max(1, UInt32(clamping: $0.count / 1_000)) } ?? 0)
        writer.write(sent)
        writer.write(lost)
        writer.write(UInt32(clamping: interruptionAge.count / 1_000_000))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        peer = try reader.read()
        let microseconds = UInt64(try reader.readUInt32())
        roundTrip = microseconds == 0 ? nil : .microseconds(microseconds)
        sent = try reader.readUInt32()
        lost = try reader.readUInt32()
        interruptionAge = .milliseconds(UInt64(try reader.readUInt32()))
    }
}
