// The copies of the controllers' metadata that nodes keep (docs/internals/backup.md).

import KVBase

/// A snapshot of the metadata. Nodes store it without decoding it.
public struct MetadataCopy: Hashable, Sendable {
    public struct Header: Hashable, Sendable {
        public var cluster: UInt64
        /// The term of the controller that made the copy.
        public var term: Term
        public var revision: Revision
        /// When the copy was made, in milliseconds since 1970.
        public var at: UInt64

        public init(cluster: UInt64, term: Term, revision: Revision, at: UInt64) {
            (self.cluster, self.term, self.revision, self.at) = (cluster, term, revision, at)
        }

        /// Whether a node may replace `other` with this copy. A higher term does not suffice, since a controller whose
        /// disk was reverted also begins a new term. A restore raises both numbers.
        public func supersedes(_ other: Header) -> Bool {
            term >= other.term && revision > other.revision
        }

        public func encode(into writer: inout ByteWriter) {
            writer.write(cluster)
            writer.write(term)
            writer.write(revision)
            writer.write(at)
        }

        public init(from reader: inout ByteReader) throws(DatabaseError) {
            cluster = try reader.readUInt64()
            term = try reader.read()
            revision = try reader.read()
            at = try reader.readUInt64()
        }
    }

    /// The size limit of `object`. It keeps a faulty peer from exhausting the memory.
    public static let bytesMax = 1 << 30
    /// Pieces are small, so that commands on the same connection do not wait long behind one.
    public static let pieceBytes = 256 << 10

    public var header: Header
    /// A snapshot object of the metadata backup, which is compressed and has its own checksums.
    public var object: Bytes

    public init(header: Header, object: Bytes) { (self.header, self.object) = (header, object) }

    /// Writes the body of a `metadataCopy` frame: the header, the object's size 8, `offset` 8, and the bytes of the
    /// object from there on, at most `pieceBytes`.
    public func encodePiece(at offset: Int, into writer: inout ByteWriter) {
        header.encode(into: &writer)
        writer.write(UInt64(object.count))
        writer.write(UInt64(offset))
        writer.writeRaw(Bytes(object[offset..<min(offset + Self.pieceBytes, object.count)]))
    }
}

/// Joins the `metadataCopy` frames of one connection.
public struct MetadataCopyAssembler: Sendable {
    private var partial: MetadataCopy?

    public init() {}

    /// Adds a piece, and returns the copy if that completes it. A first piece discards an unfinished copy.
    public mutating func add(_ reader: inout ByteReader) throws(DatabaseError) -> MetadataCopy? {
        let header = try MetadataCopy.Header(from: &reader)
        let total = try reader.readUInt64()
        let offset = try reader.readUInt64()
        let content = try reader.readRaw(reader.remaining)
        if offset == 0 { partial = MetadataCopy(header: header, object: []) }
        guard var copy = partial.take(), copy.header == header, offset == UInt64(copy.object.count),
            total <= UInt64(MetadataCopy.bytesMax), offset + UInt64(content.count) <= total
        else {
            throw DatabaseError(.malformed, "protocol error: unexpected piece of a metadata copy")
        }
        copy.object.append(contentsOf: content)
        if UInt64(copy.object.count) == total { return copy }
        partial = copy
        return nil
    }
}
