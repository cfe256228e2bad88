import KVBase

/// How far a write-ahead log has come.
public struct LogMark: Hashable, Sendable {
    /// Identifies the log. A disk that starts empty gets another one.
    public var log: UInt64
    /// The number of durable batches. It falls only if the disk loses what it has acknowledged.
    public var count: UInt64

    public init(log: UInt64, count: UInt64) {
        self.log = log
        self.count = count
    }
}

/// What one daemon tells another about the logs of both; see `Witness`.
public struct WitnessStatement: Hashable, Sendable, ByteCodable {
    /// A log as one process of its daemon has reported it.
    public struct Sighting: Hashable, Sendable, ByteCodable {
        static let byteCount = 32

        var log: UInt64
        var incarnation: UInt64
        /// The log's count when that process started, and its latest one.
        var start: UInt64
        var count: UInt64

        init(log: UInt64, incarnation: UInt64, start: UInt64, count: UInt64) {
            (self.log, self.incarnation, self.start, self.count) = (log, incarnation, start, count)
        }

        /// Whether the log has lost batches since it was seen as `earlier`. A later process may have written new ones
        /// meanwhile, so only its start counts.
        func isBehind(_ earlier: Sighting) -> Bool {
            (incarnation == earlier.incarnation ? count : start) < earlier.count
        }

        public func encode(into writer: inout ByteWriter) {
            for field in [log, incarnation, start, count] { writer.write(field) }
        }

        public init(from reader: inout ByteReader) throws(DatabaseError) {
            (log, incarnation) = (try reader.readUInt64(), try reader.readUInt64())
            (start, count) = (try reader.readUInt64(), try reader.readUInt64())
            guard count <= .max / 2 else {
                throw DatabaseError(.malformed, "protocol error: invalid batch count \(count)")
            }
        }
    }

    /// The sender's logs.
    public var own: [Sighting] = []
    /// The receiver's logs, as the sender has last seen them.
    public var yours: [Sighting] = []
    /// From a node, the newest metadata that it has heard of. From the active controller, its own.
    public var metadata = MetadataVersion.unknown

    public init() {}

    public func encode(into writer: inout ByteWriter) {
        writer.write(list: own)
        writer.write(list: yours)
        metadata.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        own = try reader.readList(of: Sighting.self, elementBytesMin: Sighting.byteCount)
        yours = try reader.readList(of: Sighting.self, elementBytesMin: Sighting.byteCount)
        metadata = try MetadataVersion(from: &reader)
    }
}
