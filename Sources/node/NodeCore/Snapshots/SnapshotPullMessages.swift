// The pulls and notices of a snapshot transfer on the wire.

import KVBase
import ReplicationCore

public struct SnapshotQuery: Sendable {
    /// When the source should send changed records instead of continuing the scan. Raw values are on the wire.
    public enum Changes: UInt8, Sendable { case later, ifMany, now }

    public var target: ReplicaID
    public var progress: SnapshotPullProgress
    /// The lowest log index at which the snapshot may end, because the leader's log may not continue from an older one.
    public var floor: LogIndex
    public var changes: Changes

    public var oldestView: LogIndex { max(floor, progress.newestView.index) }

    public func encoded() -> Bytes {
        var writer = ByteWriter()
        writer.write(target)
        progress.encode(into: &writer)
        writer.write(floor)
        writer.write(changes.rawValue)
        return writer.take()
    }

    public static func decode(_ bytes: Bytes) throws(DatabaseError) -> SnapshotQuery {
        try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            SnapshotQuery(
                target: try reader.read(), progress: try SnapshotPullProgress(from: &reader),
                floor: try reader.read(), changes: try reader.readEnum())
        }
    }
}

/// The summary that follows the records of a snapshot pull.
public struct SnapshotResponse: Sendable {
    /// The outcome of a pull. Its raw values are part of the wire format.
    public enum Kind: UInt8, Sendable {
        case scan, changes
        /// The source has not applied `SnapshotQuery.oldestView` yet.
        case behind
        /// The source's change journal begins too late, or its log has forked from the one that the target copied.
        case cannotContinue
    }

    public var kind: Kind
    /// The transfer's progress once this response's records are ingested. The target must first delete the key ranges
    /// that this adds to `missing`.
    public var progress: SnapshotPullProgress
    /// The group's state, which only the last response has.
    public var state: GroupState?

    public func encoded() -> Bytes {
        var writer = ByteWriter()
        writer.write(kind.rawValue)
        progress.encode(into: &writer)
        writer.write(state != nil)
        if let state {
            writer.write(state.floor)
            state.encode(into: &writer)
            if let time = state.loggedTime { writer.write(time.milliseconds) }
        }
        return writer.take()
    }

    public static func decode(_ bytes: Bytes) throws(DatabaseError) -> SnapshotResponse {
        try ByteReader.decode(bytes) { (reader) throws(DatabaseError) -> SnapshotResponse in
            var response = SnapshotResponse(
                kind: try reader.readEnum(), progress: try SnapshotPullProgress(from: &reader))
            if try reader.readBool() {
                let floor = try reader.readSequencer()
                response.state = try GroupState(
                    from: &reader, applied: response.progress.newestView, floor: floor)
                if !reader.isAtEnd {
                    response.state?.loggedTime = Timestamp(milliseconds: try reader.readUInt64())
                }
            }
            return response
        }
    }
}

/// The leader's order to a replica to pull a snapshot, valid for `duration` and repeated every `interval`.
public struct SnapshotLease: Hashable, Sendable {
    public static let interval = Nanoseconds.milliseconds(250)
    public static let duration = Nanoseconds.seconds(10)

    /// The lease's id, which is new each time the leader finds that its log cannot serve the target.
    public var id: UInt64 = 0
    public var leader = ReplicaID.none
    public var term = Term.none
    /// The lowest log index at which the snapshot may end, so that the leader's log can continue from it.
    public var floor = LogIndex.none
    /// Followers that respond and are up to date.
    public var followers: [NodeID] = []
    /// The estimated disk space of one replica of the group, in bytes.
    public var groupBytes: UInt64 = 0
    /// Whether `groupBytes` covers all shards. Otherwise the leader has yet to count some.
    public var isSizeComplete = false
    public var isPaused = false
    /// Whether the group has a responsive, up-to-date majority without the replica that receives the snapshot.
    public var hasMajority = false

    public init() {}
}

public enum SnapshotNotice: Hashable, Sendable {
    /// Follower to leader: asks for a snapshot, because the follower cannot continue from the log.
    case request
    /// Follower to leader: asks for a snapshot, because the follower's records may differ from those of its peers. It
    /// is repeated until the snapshot is installed.
    case resync
    case lease(SnapshotLease)
    /// The target's progress under a lease. The snapshot will end at the log index `view` or later.
    case progress(lease: UInt64, view: LogIndex, bytes: UInt64)
    /// The target's response to a lease once it needs only the entries after `position`.
    case done(lease: UInt64, position: LogPosition)
    /// Snapshot target to all other members: keep the change journal after this log index, which is `.none` if the
    /// target has no position yet.
    case keepJournal(after: LogIndex)
    case releaseJournal

    private enum Tag: UInt8 {
        case request, lease, progress, done, keepJournal, releaseJournal, resync
    }

    public func encoded(target: ReplicaID) -> Bytes {
        var writer = ByteWriter()
        writer.write(target)
        switch self {
        case .request: writer.write(Tag.request.rawValue)
        case .resync: writer.write(Tag.resync.rawValue)
        case .lease(let lease):
            writer.write(Tag.lease.rawValue)
            writer.write(lease.id)
            writer.write(lease.leader)
            writer.write(lease.term)
            writer.write(lease.floor)
            writer.write(list: lease.followers) { writer, node in writer.write(node) }
            writer.write(lease.groupBytes)
            writer.write(lease.isSizeComplete)
            writer.write(lease.isPaused)
            writer.write(lease.hasMajority)
        case .progress(let lease, let view, let bytes):
            writer.write(Tag.progress.rawValue)
            writer.write(lease)
            writer.write(view)
            writer.write(bytes)
        case .done(let lease, let position):
            writer.write(Tag.done.rawValue)
            writer.write(lease)
            writer.write(position.index)
            writer.write(position.term)
        case .keepJournal(let index):
            writer.write(Tag.keepJournal.rawValue)
            writer.write(index)
        case .releaseJournal: writer.write(Tag.releaseJournal.rawValue)
        }
        return writer.take()
    }

    public static func decode(_ bytes: Bytes) throws(DatabaseError) -> (ReplicaID, SnapshotNotice) {
        try ByteReader.decode(bytes) {
            (reader) throws(DatabaseError) -> (ReplicaID, SnapshotNotice) in
            (try reader.read(), try SnapshotNotice(from: &reader))
        }
    }

    private init(from reader: inout ByteReader) throws(DatabaseError) {
        // Keeps sums of sizes from overflowing.
        let bytesMax: UInt64 = 1 << 48
        switch try reader.readEnum(Tag.self) {
        case .request: self = .request
        case .resync: self = .resync
        case .lease:
            var lease = SnapshotLease()
            lease.id = try reader.readUInt64()
            lease.leader = try reader.read()
            lease.term = try reader.read()
            lease.floor = try reader.read()
            lease.followers = try reader.readList(elementBytesMin: 4) {
                (reader) throws(DatabaseError) in try reader.read(NodeID.self)
            }
            lease.groupBytes = min(try reader.readUInt64(), bytesMax)
            lease.isSizeComplete = try reader.readBool()
            lease.isPaused = try reader.readBool()
            lease.hasMajority = try reader.readBool()
            self = .lease(lease)
        case .progress:
            self = .progress(
                lease: try reader.readUInt64(), view: try reader.read(),
                bytes: min(try reader.readUInt64(), bytesMax))
        case .done:
            self = .done(
                lease: try reader.readUInt64(),
                position: LogPosition(index: try reader.read(), term: try reader.read()))
        case .keepJournal: self = .keepJournal(after: try reader.read())
        case .releaseJournal: self = .releaseJournal
        }
    }
}
