// What one controller of the metadata group keeps on its disk.
//
// The directory has `LOCK`, `identity`, `snapshot-I` (I is the snapshot's last log index, in 16 hexadecimal digits) and
// `log/`, a replicated log with one group. The identity is written last when a directory is created. Without it the
// other files are ignored, and with it they must all be present.

import Checksum
import Glibc
import KVBase
import MetadataCore
import ReplicatedLog
import ReplicationCore

/// Identifies the cluster and metadata replica that own a directory.
public struct MetadataRaftIdentity: Hashable, Sendable {
    public var cluster: UInt64
    public var replica: ReplicaID
    /// The controller's name when the directory was created.
    public var name: String
    /// The directory's format version marker, which release 0.1 did not store.
    public var mark: FormatVersionMarker?

    public init(cluster: UInt64, replica: ReplicaID, name: String, mark: FormatVersionMarker? = nil)
    {
        self.cluster = cluster
        self.replica = replica
        self.name = name
        self.mark = mark
    }
}

/// The state recovered from a metadata directory.
public struct OpenedMetadataRaft {
    public var identity: MetadataRaftIdentity
    public var image: MetadataImage
    public var restored: RestoredState
    public var log: any MetadataLog
    /// Length of the newest snapshot in bytes; 0 when there is none.
    public var snapshotBytes: Int
}

/// A metadata replica's directory, locked by one process. All methods block.
public final class MetadataRaftFiles: Sendable {
    public let directory: String
    private let lock: DirectoryLock
    private let logStorage: any MetadataLogStorage
    private static let magic: UInt64 = 0x3130_4D55_5251_4B52  // "RKQRUM01"
    /// The magic of an identity file that includes a `FormatVersionMarker`.
    private static let markedMagic: UInt64 = 0x3230_4D55_5251_4B52  // "RKQRUM02"
    private static let snapshotMagic: UInt64 = 0x3130_504E_5351_4B52  // "RKQSNP01"

    /// Locks the directory, and creates it if it is missing.
    public init(
        directory: String, logStorage: any MetadataLogStorage = MetadataLogFiles()
    ) throws(DatabaseError) {
        self.logStorage = logStorage
        self.directory = directory
        try DurableFile.createDirectory(directory)
        lock = try DirectoryLock(directory: directory)
    }

    // MARK: Identity

    public func identity() throws(DatabaseError) -> MetadataRaftIdentity? {
        try Self.identity(in: directory)
    }

    /// Reads the identity file without locking the directory, or returns nil if there is none. Throws `.newer` if a
    /// later release wrote it.
    public static func identity(in directory: String) throws(DatabaseError) -> MetadataRaftIdentity?
    {
        let path = "\(directory)/identity"
        guard let bytes = try DurableFile.read(path) else { return nil }
        let identity = try ChecksummedFile.read(bytes, from: path, [magic, markedMagic]) {
            (reader, magic) throws(DatabaseError) in
            var identity = MetadataRaftIdentity(
                cluster: try reader.readUInt64(), replica: try reader.read(),
                name: try reader.readString())
            if magic == markedMagic {
                identity.mark = try FormatVersionMarker(try reader.readBytes())
            }
            return identity
        }
        _ = try identity.mark?.known(in: directory)
        return identity
    }

    /// Throws `.newer` when a later version wrote anything in the directory. Changes nothing.
    static func refuseNewer(in directory: String) throws(DatabaseError) {
        guard try identity(in: directory) != nil else { return }
        for name in try listDirectory(directory) where index(of: name) != nil {
            try ChecksummedFile.refuseNewer("\(directory)/\(name)", [snapshotMagic])
        }
        try ReplicatedLog.refuseNewer(in: "\(directory)/log")
    }

    /// Replaces the identity file durably.
    public func write(_ identity: MetadataRaftIdentity) throws(DatabaseError) {
        var writer = ByteWriter()
        writer.write(identity.mark == nil ? Self.magic : Self.markedMagic)
        writer.write(identity.cluster)
        writer.write(identity.replica)
        writer.write(identity.name)
        if let mark = identity.mark { writer.write(mark.encode()) }
        writer.write(crc32c(writer.bytes))
        try DurableFile.replace(path("identity"), with: writer.take())
    }

    /// Initializes the directory for a replica: with the group's first `image`, or empty for a member that joins later.
    /// The identity file, which gets the image's format version marker, is written last, so that after a crash the
    /// directory still counts as uninitialized.
    public func create(
        _ identity: MetadataRaftIdentity, image: MetadataImage?
    ) throws(DatabaseError) {
        try clear()
        try logStorage.create(in: path("log"), replica: identity.replica)
        if let image { _ = try write(image) }
        var marked = identity
        if let mark = image?.state.formatMarker { marked.mark = mark }
        try write(marked)
    }

    /// Deletes all snapshots and log files, which an interrupted `create` may have left.
    private func clear() throws(DatabaseError) {
        for name in try listDirectory(directory) where Self.index(of: name) != nil {
            unlink(path(name))
        }
        guard access(path("log"), F_OK) == 0 else { return }
        for name in try listDirectory(path("log")) where name != "." && name != ".." {
            unlink(path("log") + "/" + name)
        }
    }

    // MARK: Opening

    /// Recovers the replica, and restarts its leases at `now`. Throws `.storageFailed`, naming the file, if one is
    /// damaged or missing.
    public func open(
        _ identity: MetadataRaftIdentity, now: Instant,
        didSync: @escaping @Sendable (Nanoseconds) -> Void = { _ in }
    ) throws(DatabaseError) -> OpenedMetadataRaft {
        var image = MetadataImage()
        var snapshotBytes = 0
        _ = unlink(path("snapshot.new"))
        if let newest = try snapshots().last {
            (image, snapshotBytes) = try readSnapshot(newest, now: now)
        }
        let (log, groups) = try logStorage.open(in: path("log"), didSync: didSync)
        guard let group = groups.first(where: { $0.group == MetadataReplica.group }),
            group.replica == identity.replica
        else {
            throw DatabaseError(
                .storageFailed,
                "wrong or incomplete data directory: \(path("log")) does not hold replica"
                    + " \(identity.replica) of the metadata group")
        }
        // The snapshot's last entry was committed in its term, so this replica's term must be at least that.
        var hardState = group.hardState
        if hardState.term < image.position.term { hardState = HardState(term: image.position.term) }
        let restored = RestoredState(
            hardState: hardState, applied: image.position, membership: image.membership,
            entries: group.entries, compacted: group.compacted)
        switch Restart(of: restored, snapshot: image.position) {
        case .whole, .snapshotTaken, .logBehind: break
        case .engineBehind:
            throw DatabaseError(
                .storageFailed,
                "\(path("log")) starts after entry \(group.compacted.index), and the newest"
                    + " snapshot ends at \(image.position.index): a snapshot is missing")
        case .unreadable(let index):
            throw DatabaseError(
                .storageFailed, "\(path("log")): entry \(index) has an unknown membership format")
        }
        log.release(group: MetadataReplica.group, upTo: image.position)
        return OpenedMetadataRaft(
            identity: identity, image: image, restored: restored, log: log,
            snapshotBytes: snapshotBytes)
    }

    // MARK: Snapshots

    /// Stores `image` as a durable snapshot, removes older ones, and returns its length in bytes. Calls may come from
    /// any thread, but not concurrently.
    public func write(_ image: MetadataImage) throws(DatabaseError) -> Int {
        try write(encoded: Self.encode(image), index: image.position.index)
    }

    /// Like `write`, for an image that is already encoded, possibly by another controller.
    public func write(encoded bytes: Bytes, index: LogIndex) throws(DatabaseError) -> Int {
        let temporary = path("snapshot.new")
        // After a failure, the temporary file would take the last space of a full disk.
        defer { unlink(temporary) }
        try DurableFile.replace(
            path(Self.name(index)), with: bytes, bytesMax: .max, temporary: temporary,
            operations: Self.overwriting)
        for old in try snapshots() where old < index { unlink(path(Self.name(old))) }
        return bytes.count
    }

    /// Encodes a snapshot for a file or the network: an 8-byte magic, the image, and a 4-byte CRC32C of both.
    public static func encode(_ image: MetadataImage) -> Bytes {
        var writer = ByteWriter(
            reserving: image.state.records.byteCount + image.state.records.count * 16 + 4_096)
        writer.write(snapshotMagic)
        image.encode(into: &writer)
        writer.write(crc32c(writer.bytes))
        return writer.take()
    }

    public static func decode(_ bytes: Bytes, now: Instant) throws(DatabaseError)
        -> MetadataImage
    {
        try ChecksummedFile.decode(bytes, at: "a snapshot of the metadata", [snapshotMagic]) {
            (reader, _) throws(DatabaseError) in try MetadataImage(from: &reader, now: now)
        }
    }

    private func readSnapshot(_ index: LogIndex, now: Instant) throws(DatabaseError)
        -> (MetadataImage, Int)
    {
        let name = path(Self.name(index))
        let bytes = try readFile(name)
        let image = try ChecksummedFile.read(bytes, from: name, [Self.snapshotMagic]) {
            (reader, _) throws(DatabaseError) in
            let image = try MetadataImage(from: &reader, now: now)
            guard image.position.index == index else {
                throw DatabaseError(
                    .malformed,
                    "corrupt metadata: the snapshot unexpectedly ends at log entry "
                        + "\(image.position.index)")
            }
            return image
        }
        return (image, bytes.count)
    }

    private func snapshots() throws(DatabaseError) -> [LogIndex] {
        try listDirectory(directory).compactMap(Self.index).sorted()
    }

    // MARK: Helpers

    private func path(_ name: String) -> String { "\(directory)/\(name)" }

    /// File operations that truncate an existing temporary file rather than remove it, so tests can link it to
    /// /dev/full.
    private static let overwriting: FileOperations = {
        var operations = FileOperations.system
        operations.remove = { _ in 0 }
        operations.create = { path in
            let file = Glibc.open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o640)
            return file >= 0 ? file : -errno
        }
        return operations
    }()

    private static func name(_ index: LogIndex) -> String {
        "snapshot-" + hex(index.rawValue)
    }

    private static func index(of name: String) -> LogIndex? {
        let prefix = "snapshot-"
        guard name.hasPrefix(prefix) else { return nil }
        return UInt64(hex: name.dropFirst(prefix.utf8.count)).map { LogIndex($0) }
    }
}
