import KVBase

/// How a shard's records get to the target group, and why.
public struct MoveMethod: Hashable, Sendable {
    /// Whether the records are copied or handed over in place. The raw values are stored.
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// The target group copies the records. Meanwhile it serves requests, and fetches records that it still lacks
        /// from the source group (dual reads).
        case copy = 1
        /// Each replica of the target takes over the records that are already on its disk.
        case handover = 2
        /// A copy in place of a planned handover. The plan has not checked that the disks have room for it.
        case fallbackCopy = 3
    }

    public let kind: Kind
    public let reason: String

    public var isHandover: Bool { kind == .handover }

    init(_ kind: Kind, because reason: String) { (self.kind, self.reason) = (kind, reason) }

    func encode(into writer: inout ByteWriter) {
        writer.write(kind.rawValue)
        writer.write(reason)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        kind = try reader.readEnum()
        reason = try reader.readString()
    }
}
