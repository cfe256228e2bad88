// The progress is kept in a file, because as an engine record it would make the key ranges of ingested files overlap.
//
// Content: "RKFILL01" | store 4 | `SnapshotPullProgress` | CRC32C 4.

import Checksum
import Glibc
import KVBase
import NodeCore
import ReplicatedLog
import ShardCore
import StorageAPI
import Synchronization

/// The file that lets a snapshot transfer resume. It is in the engine's directory, so that restoring an older copy of
/// the engine also restores the matching progress. All calls block.
final class SnapshotProgressFile: Sendable {
    private static let magic = Bytes("RKFILL01".utf8)

    private let directory: String
    private let path: String
    /// Whether `remove` was called. The mutex is held during each write, so that no write can follow the removal.
    private let isRemoved = Mutex(false)

    init(_ group: GroupID, _ replica: ReplicaID, disk: String, engine: EngineKind) {
        directory = disk + (engine == .lsm ? "/lsm" : "/btree")
        path = "\(directory)/fill-\(group)-\(replica)"
    }

    /// Reads the snapshot's store and progress; nil if there is no file. A file that is damaged, or that names the
    /// replica's `current` store, is removed and also gives nil.
    func recover(
        besides current: StoreID
    ) throws(DatabaseError) -> (store: StoreID, progress: SnapshotPullProgress)? {
        guard let bytes = try DurableFile.read(path, bytesMax: Limits.frameBytesMax) else {
            return nil
        }
        if let found = try? Self.decode(bytes), found.0 != current { return found }
        try remove()
        return nil
    }

    func write(_ progress: SnapshotPullProgress, of store: StoreID) throws(DatabaseError) {
        var writer = ByteWriter(continuing: Self.magic)
        writer.write(store)
        progress.encode(into: &writer)
        writer.write(crc32c(writer.bytes))
        let content = writer.take()
        try isRemoved.withLock { (isRemoved) throws(DatabaseError) in
            guard !isRemoved else { return }
            try DurableFile.replace(path, with: content, bytesMax: Limits.frameBytesMax)
        }
    }

    /// Removes the file durably. Later writes through this object do nothing.
    func remove() throws(DatabaseError) {
        let isRetry = isRemoved.withLock { exchange(&$0, with: true) }
        _ = unlink(path + ".tmp")
        let code = unlink(path) == 0 ? 0 : errno
        guard code == 0 || code == ENOENT else {
            throw DatabaseError(
                StorageFault(errno: code), "remove \(path): \(String(cString: strerror(code)))")
        }
        if code == 0 || isRetry { try EngineDirectory.synchronize(directory) }
    }

    private static func decode(_ bytes: Bytes) throws(DatabaseError) -> (
        StoreID, SnapshotPullProgress
    ) {
        try ByteReader.decode(bytes) {
            (reader) throws(DatabaseError) -> (StoreID, SnapshotPullProgress) in
            let head = Bytes(try reader.readRaw(magic.count))
            let found = (try reader.read(StoreID.self), try SnapshotPullProgress(from: &reader))
            guard head == magic, try reader.readUInt32() == crc32c(Bytes(bytes.dropLast(4))) else {
                throw DatabaseError(.malformed, "the snapshot progress file is corrupt")
            }
            return found
        }
    }
}
