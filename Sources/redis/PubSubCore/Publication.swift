import KVBase

/// What a subscription names: a channel, a pattern or a shard channel. Raw values are on the wire: never renumber.
public enum SubscriptionKind: UInt8, CaseIterable, Sendable {
    case channel = 0
    /// Matches channels, but not shard channels.
    case pattern = 1
    /// Behaves like a channel, in a namespace of its own.
    case shardChannel = 2
}

public struct Publication: Hashable, Sendable {
    public let channel: Bytes
    public let message: Bytes
    public let isSharded: Bool

    public init(channel: Bytes, message: Bytes, isSharded: Bool) {
        self.channel = channel
        self.message = message
        self.isSharded = isSharded
    }

    /// The empty message on the same channel, which stands for any message there.
    public var withoutContent: Publication {
        Publication(channel: channel, message: [], isSharded: isSharded)
    }

    public var byteCount: Int { channel.count + message.count }
    /// The size of a frame with the message: its header, tag, flag and two lengths take 22 bytes.
    var frameByteCount: Int { byteCount + 22 }

    func encode(into writer: inout ByteWriter) {
        writer.write(isSharded)
        writer.write(channel)
        writer.write(message)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        isSharded = try reader.readBool()
        channel = try reader.readBytes()
        message = try reader.readBytes()
    }
}
