/// How far the cluster's metadata has come. It only rises: a restore continues in a much higher controller term.
public struct MetadataVersion: Hashable, Comparable, Sendable, ByteCodable {
    /// The term of the controller that stored `revision`.
    public var term: Term
    public var revision: Revision

    /// Lower than the version of any stored metadata.
    public static let unknown = MetadataVersion(term: .none, revision: .none)

    public init(term: Term, revision: Revision) {
        self.term = term
        self.revision = revision
    }

    public static func < (left: Self, right: Self) -> Bool {
        (left.term, left.revision) < (right.term, right.revision)
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(term)
        writer.write(revision)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        term = try reader.read()
        revision = try reader.read()
    }
}
