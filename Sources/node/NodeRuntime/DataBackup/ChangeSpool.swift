import Glibc
import KVBase
import NodeCore
import ObjectStore
import ReplicatedLog
import Synchronization
import WireProtocol

/// Keeps backup objects on the local disk until they are uploaded. Each object has the name under which it will be
/// uploaded, and names sort by age. The uploader's thread owns the spool, and the sender's thread also reads it.
final class ChangeSpool: Sendable {
    private static let progressBytesMax = 16 << 20

    /// The most bytes of all objects together.
    let bytesMax: UInt64
    let objects: DirectoryStore
    private let directory: String
    private let volume: any Volume
    private let names = Mutex<(next: UInt64, byNumber: [UInt64: String])>((1, [:]))

    /// `directory` is the data directory that holds the spool.
    init(in directory: String, on volume: any Volume, bytesMax: UInt64) {
        self.volume = volume
        objects = DirectoryStore(path: Self.objectPath(in: directory))
        self.directory = directory
        self.bytesMax = bytesMax
    }

    /// Removes the spool of an earlier process, when this one has no backup destination.
    static func clear(_ directory: String) {
        unlink(progressPath(in: directory))
        let objects = DirectoryStore(path: objectPath(in: directory), creates: false)
        for name in (try? objects.list()) ?? [] { try? objects.delete(name) }
        rmdir(objects.path)
    }

    private static func objectPath(in directory: String) -> String { "\(directory)/data-backup" }
    private static func progressPath(in directory: String) -> String {
        "\(directory)/data-backup-stored"
    }
    private var progressPath: String { Self.progressPath(in: directory) }

    // MARK: Objects

    private func add(_ name: String) -> UInt64 {
        names.withLock { names in
            defer { names.next += 1 }
            names.byNumber[names.next] = name
            return names.next
        }
    }

    /// Returns the objects that the previous process left in the spool, oldest first.
    func recover() throws(DatabaseError) -> [(number: UInt64, name: String)] {
        try objects.sweep()
        return try objects.list().map { (add($0), $0) }
    }

    /// Stores an object durably, and returns its number, which is higher than all earlier ones.
    func write(_ name: String, _ bytes: Bytes) throws(DatabaseError) -> UInt64 {
        try checkSpace(for: bytes.count)
        try objects.put(name, bytes)
        return add(name)
    }

    /// Throws unless the spool can take `count` more bytes without using the space that the data needs.
    private func checkSpace(for count: Int) throws(DatabaseError) {
        guard let size = volume.space,
            size.freeBytes < DiskSpace.spare(of: size.totalBytes) + UInt64(count)
        else { return }
        throw DatabaseError(
            .full,
            "cannot buffer backup changes: the remaining \(size.freeBytes >> 20) MiB of disk"
                + " space are reserved for table data")
    }

    func read(_ number: UInt64) throws(DatabaseError) -> (name: String, bytes: Bytes) {
        guard let name = names.withLock({ $0.byNumber[number] }) else {
            throw DatabaseError(
                .storageFailed, "buffered backup object \(number) is no longer on disk")
        }
        return (name, try objects.get(name))
    }

    /// Deletes a spooled object. If that fails, the next start finds it again.
    func delete(_ number: UInt64) {
        guard let name = names.withLock({ $0.byNumber.removeValue(forKey: number) }) else { return }
        try? objects.delete(name)
    }

    // MARK: What is stored

    func record(_ stored: [BackupProgress]) throws(DatabaseError) {
        var writer = ByteWriter()
        writer.write(list: stored) { writer, one in one.encode(into: &writer) }
        try DurableFile.replace(progressPath, with: writer.take(), bytesMax: Self.progressBytesMax)
    }

    /// Reads the saved upload progress. It is empty if the file is missing or damaged, and the backup then starts over.
    func savedProgress() -> [BackupProgress] {
        let bytes = try? DurableFile.read(progressPath, bytesMax: Self.progressBytesMax)
        let stored = try? ByteReader.decode(bytes ?? []) { (reader) throws(DatabaseError) in
            try reader.readList(elementBytesMin: 20) { (reader) throws(DatabaseError) in
                try BackupProgress(from: &reader)
            }
        }
        return stored ?? []
    }
}
