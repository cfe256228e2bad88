import KVBase

/// The versions of one key that a client has read from a `CONFLICTS KEEP` table, and that its next write replaces. It
/// includes a hash of the key, so that it cannot supersede unread values of another key.
public struct ReadContext: Hashable, Sendable {
    /// The version vector of the record that was read: the sequencer of the newest write of each issuer.
    public let marks: [Sequencer]
    private let owner: UInt32

    public init(_ marks: [Sequencer], of routedKey: Bytes, in table: TableID) {
        self.marks = marks
        var writer = ByteWriter()
        writer.write(table)
        owner = UInt32(
            truncatingIfNeeded: (writer.bytes + routedKey).withUnsafeBytes { stableHash($0) })
    }

    /// Decodes a context that `bytes` encoded. Returns nil if the encoding is invalid.
    public init?(_ bytes: UnsafeRawBufferPointer) {
        var reader = ByteReader(bytes)
        let marks = try? reader.readList(elementBytesMin: Sequencer.byteCount) {
            (reader) throws(DatabaseError) in try reader.readSequencer()
        }
        guard let marks, let owner = try? reader.readUInt32(), reader.isAtEnd else { return nil }
        self.marks = marks
        self.owner = owner
    }

    public var bytes: Bytes {
        var writer = ByteWriter()
        writer.write(list: marks) { $0.write($1) }
        writer.write(owner)
        return writer.take()
    }

    public func isOf(_ routedKey: Bytes, in table: TableID) -> Bool {
        self == ReadContext(marks, of: routedKey, in: table)
    }
}
