import KVBase

/// A router's request to a group's new leader for the outcome of writes to which an earlier leader never responded.
public struct WriteInquiry: Hashable, Sendable {
    public struct Write: Hashable, Sendable {
        /// The router's id of the request, which the response echoes.
        public var token: UInt32
        public var serial: UInt32
        /// The serial number of the router's write to the same group that was already acknowledged when this write was
        /// sent, or 0. A leader that remembers the acknowledged write also knows all later writes.
        public var after: UInt32
        /// Whether the response must include the key's record from before the write, because earlier reads of the key
        /// are still unanswered.
        public var wantsPrevious: Bool

        public init(token: UInt32, serial: UInt32, after: UInt32, wantsPrevious: Bool = false) {
            self.token = token
            self.serial = serial
            self.after = after
            self.wantsPrevious = wantsPrevious
        }
    }

    /// The most writes in one inquiry, so that it and its response each fit a frame.
    public static let writesMax = 65_536

    public var group: GroupID
    /// The router's id, as in `RequestNumber`.
    public var router: UInt64
    /// The term of the leader that is asked. The writes were sent in earlier terms.
    public var term: Term
    public var writes: [Write]

    public init(group: GroupID, router: UInt64, term: Term, writes: [Write]) {
        self.group = group
        self.router = router
        self.term = term
        self.writes = writes
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(group)
        writer.write(router)
        writer.write(term)
        writer.write(list: writes) { writer, write in
            writer.write(write.token)
            writer.write(write.serial)
            writer.write(write.after)
            writer.write(write.wantsPrevious)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        group = try reader.read()
        router = try reader.readUInt64()
        term = try reader.read()
        writes = try reader.readList(elementBytesMin: 13) { (reader) throws(DatabaseError) in
            Write(
                token: try reader.readUInt32(), serial: try reader.readUInt32(),
                after: try reader.readUInt32(), wantsPrevious: try reader.readBool())
        }
        guard writes.count <= Self.writesMax else {
            throw DatabaseError(
                .malformed,
                "protocol error: invalid number of writes in a write status query: \(writes.count)")
        }
    }
}
