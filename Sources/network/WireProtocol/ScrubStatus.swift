// The messages with which operator tools start and query disk scrubs, which verify stored data.

import KVBase

/// An operator's request to start or query the scrub of a node's disks.
public struct ScrubRequest: Hashable, Sendable {
    /// Whether to start a scrub on every disk that has none running. If false, the node only reports the status of its
    /// scrubs.
    public var starts: Bool

    public init(starts: Bool) { self.starts = starts }

    public func encode(into writer: inout ByteWriter) { writer.write(starts) }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        starts = try reader.readBool()
    }
}

/// The state of the scrub of one data directory.
public struct ScrubStatus: Hashable, Sendable {
    public enum State: UInt8, Sendable {
        /// No scrub has begun since the node started.
        case idle = 1
        case running = 2
        /// The latest scrub finished and found no damage.
        case passed = 3
        /// The scrub found damage, so the disk has failed.
        case damaged = 4
        /// The scrub was interrupted or could not read, and will be retried.
        case incomplete = 5
    }

    public var path: String
    public var state: State
    /// The bytes that the latest scrub has read, and its estimated total.
    public var doneBytes: UInt64
    public var totalBytes: UInt64
    /// When a scrub last passed, in seconds since 1970; 0 if none has.
    public var lastSuccess: UInt64
    /// A description of the problem that the scrub found, or empty.
    public var finding: String

    public init(
        path: String, state: State, doneBytes: UInt64, totalBytes: UInt64, lastSuccess: UInt64,
        finding: String
    ) {
        self.path = path
        self.state = state
        self.doneBytes = doneBytes
        self.totalBytes = totalBytes
        self.lastSuccess = lastSuccess
        self.finding = finding
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(path)
        writer.write(state.rawValue)
        writer.write(doneBytes)
        writer.write(totalBytes)
        writer.write(lastSuccess)
        writer.write(finding)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        path = try reader.readString()
        state = try reader.readEnum()
        // Cap the sizes, because receivers add them up and multiply them to get milliseconds.
        doneBytes = min(try reader.readUInt64(), 1 << 55)
        totalBytes = min(try reader.readUInt64(), 1 << 55)
        lastSuccess = min(try reader.readUInt64(), 1 << 40)
        finding = try reader.readString()
    }
}
