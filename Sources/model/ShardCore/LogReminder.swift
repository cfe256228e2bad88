import KVBase

/// A committed log entry that a replica is known to have stored. The controller sends it to a
/// registering node, which thereby detects a disk restored from an old copy.
public struct LogReminder: Hashable, Sendable, ByteCodable {
    static let byteCount = 20

    public var replica: ReplicaID
    public var term: Term
    public var index: LogIndex

    public init(replica: ReplicaID, term: Term, index: LogIndex) {
        self.replica = replica
        self.term = term
        self.index = index
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(replica)
        writer.write(term)
        writer.write(index)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        replica = try reader.read()
        term = try reader.read()
        index = try reader.read()
    }
}
