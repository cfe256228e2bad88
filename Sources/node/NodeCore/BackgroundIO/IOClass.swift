// The terms in which background work talks to a disk's scheduler.

import KVBase

/// A kind of background I/O, in order of priority.
public enum IOClass: Int, CaseIterable, Sendable {
    /// Copies a group to a replica that lacks it, or reads the log entries that a replica has missed.
    case repair
    /// Reads a shard to compare its replicas. It has priority over moves, because it is the last step of a move.
    case verify
    /// Copies a shard: split, move, restore, and the maintenance of quorum tables.
    case move
    case backup
    /// Reads records to count them, or to find old tombstones.
    case scan
    /// Finds and removes expired records.
    case expiry
    /// Reads files to check their checksums.
    case scrub

    public var name: String {
        switch self {
        case .repair: "repair"
        case .verify: "verify"
        case .move: "move"
        case .backup: "backup"
        case .scan: "scan"
        case .expiry: "expiry"
        case .scrub: "scrub"
        }
    }

    /// Whether the setting `copy.rate` limits this class.
    var obeysCopyRate: Bool { !isRoutine }

    /// Whether the class is routine work that runs all the time: scans, expiry and scrubs. Such a class has a fixed
    /// cap.
    var isRoutine: Bool { self == .scan || self == .expiry || self == .scrub }

    /// How many bytes of this class cost about as much as one copied byte.
    var discount: UInt64 { isRoutine ? 4 : self == .verify ? 2 : 1 }
}

/// An amount of work for the expiry sweep: the bytes to read and the number of records to remove, now or when they
/// expire.
public struct SweepWork: Hashable, Sendable {
    /// The cost of removing one record, as an equivalent number of bytes read. A removal is a write on the event loop.
    private static let removalBytes = 3 << 10

    public var bytes: Int
    public var removals: Int

    public init(bytes: Int = 0, removals: Int = 0) {
        self.bytes = bytes
        self.removals = removals
    }

    /// The work expressed in bytes, as it is counted against an `IOGrant`.
    public var cost: Int { bytes + removals * Self.removalBytes }

    public mutating func add(_ other: SweepWork) {
        bytes += other.bytes
        removals += other.removals
    }
}

/// Permission for one step of background work.
public struct IOGrant: Hashable, Sendable {
    static let perSecond: UInt64 = 16

    /// The number of bytes that the step may process: 16 KiB to 8 MiB, or less after `limited(to:)`.
    public private(set) var bytes: Int

    public init(rate: UInt64) { bytes = Int(min(8 << 20, max(16 << 10, rate / Self.perSecond))) }

    /// The smaller size, in bytes, for a step that runs on the event loop or goes through the log, where clients wait
    /// behind it.
    public var chunkBytes: Int { min(256 << 10, max(16 << 10, bytes / 4), bytes) }

    public func limited(to bytesMax: Int) -> IOGrant {
        var grant = self
        grant.bytes = min(bytes, bytesMax)
        return grant
    }
}

/// What bounds the CPU time of a step of background work.
public enum IOStep: Sendable {
    /// The step runs on workers, which rest when they have used their time.
    case budgeted
    /// The step runs on the event loop, so only its rate does.
    case onLoop
}

/// The `copy.rate` that the source of a copy reports to its receiver, which sets the pace.
public struct PeerLimit: Hashable, Sendable {
    /// In bytes per second.
    public let limit: UInt64

    public init(_ limit: UInt64 = IOBudget.unlimited) { self.limit = limit }

    public func encode(into writer: inout ByteWriter) {
        // Release 0.5 expects a measure of load here, in which zero means idle.
        writer.write(UInt32(0))
        writer.write(limit)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        _ = try reader.readUInt32()
        limit = try reader.readUInt64()
        guard limit > 0 else {
            throw DatabaseError(
                .malformed, "protocol error: the peer reported a copy rate limit of zero")
        }
    }
}
