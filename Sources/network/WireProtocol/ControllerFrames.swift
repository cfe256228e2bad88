// What controllers say about themselves: to nodes and routers, and to each other.

import KVBase

/// A controller's announcement of whether it is the active controller. If it is, nodes register with it and routers
/// request the cluster map.
public struct ControllerRole: Hashable, Sendable {
    public var isActive: Bool
    /// The name of the active controller as far as the sender knows, or empty.
    public var activeController: String
    public var address: String
    /// The cluster's format version. Only the active controller sends it, and only to peers that
    /// know format versions.
    public var formatVersions: FormatVersions?
    /// Whether routers should send `clientHeat` frames with their load by client. It is encoded after `formatVersions`,
    /// and is false if absent.
    public var wantsClientHeat = false
    /// The cluster's setting `copy.rate`, in bytes per second, or nil if it is not set. Sent to nodes from format
    /// version 7, and only with `formatVersions`.
    public var copyRate: UInt64?
    /// The CPU time and memory that one command, script or transaction may use, or nil for the defaults. Sent to nodes.
    /// It is encoded after `copyRate`, which is then written as `UInt64.max` if it is nil.
    public var programLimits: ProgramLimits?

    public struct FormatVersions: Hashable, Sendable {
        /// The controller's term. Announcements from earlier terms are ignored.
        public var term: Term
        public var finalized: FormatVersion
        /// Identifies the upgrade finalization in progress, or is 0 if there is none. A node records the next format
        /// version on its disks, and then reports this number back.
        public var finalization: UInt64

        public init(term: Term, finalized: FormatVersion, finalization: UInt64 = 0) {
            self.term = term
            self.finalized = finalized
            self.finalization = finalization
        }
    }

    public init(
        isActive: Bool, activeController: String, address: String,
        formatVersions: FormatVersions? = nil
    ) {
        self.isActive = isActive
        self.activeController = activeController
        self.address = address
        self.formatVersions = formatVersions
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(isActive)
        writer.write(activeController)
        writer.write(address)
        guard let formatVersions else { return }
        writer.write(formatVersions.term)
        writer.write(formatVersions.finalized.rawValue)
        writer.write(formatVersions.finalization)
        writer.write(wantsClientHeat)
        if copyRate != nil || programLimits != nil { writer.write(copyRate ?? .max) }
        guard let programLimits else { return }
        writer.write(programLimits.cpuTime.count)
        writer.write(UInt64(programLimits.memoryBytes))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        isActive = try reader.readBool()
        activeController = try reader.readString()
        address = try reader.readString()
        if !reader.isAtEnd {
            formatVersions = FormatVersions(
                term: try reader.read(),
                finalized: try FormatVersion(announced: reader.readUInt8()),
                finalization: try reader.readUInt64())
        }
        if !reader.isAtEnd { wantsClientHeat = try reader.readBool() }
        if !reader.isAtEnd { copyRate = try reader.readUInt64() }
        if copyRate == .max { copyRate = nil }
        if !reader.isAtEnd {
            let (time, memory) = (try reader.readUInt64(), try reader.readUInt64())
            guard (1..<1 << 50).contains(time), (1..<1 << 50).contains(memory) else {
                throw DatabaseError(
                    .malformed, "protocol error: the controller sent invalid limits for programs")
            }
            programLimits = ProgramLimits(cpuTime: Nanoseconds(time), memoryBytes: Int(memory))
        }
        guard copyRate != 0 else {
            throw DatabaseError(
                .malformed, "protocol error: the controller sent a copy rate limit of zero")
        }
    }
}

/// The first frame on a connection from controller to controller.
public struct ControllerIntroduction: Hashable, Sendable {
    /// One controller as the sender knows it.
    public struct Place: Hashable, Sendable, ByteCodable {
        public var replica: ReplicaID
        public var name: String
        public var address: String

        public init(replica: ReplicaID, name: String, address: String) {
            self.replica = replica
            self.name = name
            self.address = address
        }
    }

    public var cluster: UInt64
    public var sender: Place
    public var target: Place
    /// Whether a receiving controller whose data directory is empty may take on the replica identity in `target`.
    public var mayAdopt: Bool
    /// All controllers that the sender knows, including itself.
    public var known: [Place]

    public init(
        cluster: UInt64, sender: Place, target: Place, mayAdopt: Bool, known: [Place]
    ) {
        self.cluster = cluster
        self.sender = sender
        self.target = target
        self.mayAdopt = mayAdopt
        self.known = known
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(cluster)
        sender.encode(into: &writer)
        target.encode(into: &writer)
        writer.write(mayAdopt)
        writer.write(list: known)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        cluster = try reader.readUInt64()
        sender = try Place(from: &reader)
        target = try Place(from: &reader)
        mayAdopt = try reader.readBool()
        known = try reader.readList(elementBytesMin: 12)
    }
}

extension ControllerIntroduction.Place {
    public func encode(into writer: inout ByteWriter) {
        writer.write(replica)
        writer.write(name)
        writer.write(address)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        replica = try reader.read()
        name = try reader.readString()
        address = try reader.readString()
    }
}

/// A piece of a metadata snapshot for a controller that is too far behind for the log.
public struct MetadataChunk: Hashable, Sendable {
    /// The size of a snapshot chunk, in bytes. `window` is the most chunks in flight.
    public static let byteCount = 1 << 20
    public static let window = 4
    /// The largest snapshot that is accepted.
    public static let snapshotBytesMax: UInt64 = 4 << 30

    public var sender: ReplicaID
    /// A random id for each transfer.
    public var snapshot: UInt64
    public var total: UInt64
    public var offset: UInt64
    public var bytes: Bytes

    public init(
        sender: ReplicaID, snapshot: UInt64, total: UInt64, offset: UInt64, bytes: Bytes
    ) {
        self.sender = sender
        self.snapshot = snapshot
        self.total = total
        self.offset = offset
        self.bytes = bytes
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(sender)
        writer.write(snapshot)
        writer.write(total)
        writer.write(offset)
        writer.write(bytes)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        sender = try reader.read()
        snapshot = try reader.readUInt64()
        total = try reader.readUInt64()
        offset = try reader.readUInt64()
        bytes = try reader.readBytes()
    }
}

/// Acknowledges that the receiver has all bytes of a metadata snapshot below the offset `next`.
public struct MetadataChunkAck: Hashable, Sendable {
    public var receiver: ReplicaID
    public var snapshot: UInt64
    public var next: UInt64

    public init(receiver: ReplicaID, snapshot: UInt64, next: UInt64) {
        self.receiver = receiver
        self.snapshot = snapshot
        self.next = next
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(receiver)
        writer.write(snapshot)
        writer.write(next)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        receiver = try reader.read()
        snapshot = try reader.readUInt64()
        next = try reader.readUInt64()
    }
}
