// Objects as files in a directory, which may be a network mount.

import Glibc
import KVBase

public final class DirectoryStore: ObjectStore {
    public let path: String
    public var description: String { path }
    /// Runs up to four requests concurrently, because the directory may be a network mount with round trips.
    public let pool = RequestPool(width: 4)

    private let creates: Bool
    private static let partialSuffix = ".partial"
    /// The most bytes that one system call transfers.
    private static let pieceBytes = 1 << 20
    /// A partial file that is unchanged for this many seconds was abandoned by its writer.
    private static let abandonedAfter = 3_600

    /// Creates a store for the directory `path` without any I/O, since the directory may appear later. With `creates`,
    /// the directory is created on first use if its parent exists.
    public init(path: String, creates: Bool = true) {
        self.path = path
        self.creates = creates
    }

    private func prepare() throws(DatabaseError) {
        if creates, mkdir(path, 0o750) != 0, errno != EEXIST {
            throw Self.failure("create \(path)")
        }
    }

    public func put(
        _ name: String, _ bytes: Bytes, progress: (Int) -> Void
    ) throws(DatabaseError) {
        try prepare()
        let final = "\(path)/\(name)"
        let partial = final + Self.partialSuffix
        let descriptor = open(partial, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o640)
        guard descriptor >= 0 else { throw Self.failure("create \(partial)") }
        do throws(DatabaseError) {
            defer { close(descriptor) }
            try write(bytes, to: descriptor, partial, progress)
            guard fsync(descriptor) == 0 else { throw Self.failure("sync \(partial)") }
        } catch {
            unlink(partial)
            throw error
        }
        guard rename(partial, final) == 0 else { throw Self.failure("rename \(partial)") }
        try syncDirectory()
    }

    public func get(
        _ name: String, progress: (Int) -> Void
    ) throws(DatabaseError) -> Bytes {
        try Self.read(file: "\(path)/\(name)", progress)
    }

    public func get(_ name: String, _ part: ObjectPart) throws(DatabaseError) -> Bytes {
        let file = "\(path)/\(name)"
        let descriptor = open(file, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw Self.failure("open \(file)") }
        defer { close(descriptor) }
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { throw Self.failure("stat \(file)") }
        let range = part.range(in: Int(status.st_size))
        var bytes = Bytes(repeating: 0, count: range.count)
        var done = 0
        while done < range.count {
            let count = bytes.withUnsafeMutableBytes {
                pread(
                    descriptor, $0.baseAddress! + done, range.count - done,
                    off_t(range.lowerBound + done))
            }
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { throw Self.failure("read \(file)") }
            // The file was truncated meanwhile, so return what was read.
            guard count > 0 else { return Bytes(bytes[..<done]) }
            done += count
        }
        return bytes
    }

    /// Reads a whole file. `progress` gets the number of bytes read so far.
    public static func read(
        file: String, _ progress: (Int) -> Void = { _ in }
    ) throws(DatabaseError) -> Bytes {
        let descriptor = open(file, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw failure("open \(file)") }
        defer { close(descriptor) }
        var bytes: Bytes = []
        var piece = Bytes(repeating: 0, count: pieceBytes)
        while true {
            let count = piece.withUnsafeMutableBytes {
                Glibc.read(descriptor, $0.baseAddress, $0.count)
            }
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { throw failure("read \(file)") }
            if count == 0 { return bytes }
            bytes += piece[..<count]
            progress(bytes.count)
        }
    }

    /// Lists the objects, without files that are still being written.
    public func list() throws(DatabaseError) -> [String] {
        try files().filter { !$0.hasSuffix(Self.partialSuffix) }
    }

    public func sweep() throws(DatabaseError) {
        for name in try files() where name.hasSuffix(Self.partialSuffix) {
            var status = stat()
            // A file that is gone was completed meanwhile.
            guard stat("\(path)/\(name)", &status) == 0,
                status.st_mtim.tv_sec + Self.abandonedAfter < time(nil)
            else { continue }
            try delete(name)
        }
    }

    public func delete(_ name: String) throws(DatabaseError) {
        guard unlink("\(path)/\(name)") == 0 || errno == ENOENT else {
            throw Self.failure("delete \(path)/\(name)")
        }
        try syncDirectory()
    }

    // MARK: Helpers

    /// Returns the sorted names in the directory, except subdirectories such as `lost+found`.
    private func files() throws(DatabaseError) -> [String] {
        try prepare()
        guard let stream = opendir(path) else { throw Self.failure("read directory \(path)") }
        defer { closedir(stream) }
        var names: [String] = []
        errno = 0
        while let entry = readdir(stream) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) {
                $0.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            if entry.pointee.d_type != UInt8(DT_DIR), name != ".", name != ".." {
                names.append(name)
            }
            errno = 0
        }
        // A listing that a network mount interrupted would look like missing objects.
        guard errno == 0 else { throw Self.failure("read directory \(path)") }
        return names.sorted()
    }

    private func write(
        _ bytes: Bytes, to descriptor: Int32, _ name: String, _ progress: (Int) -> Void
    ) throws(DatabaseError) {
        var offset = 0
        while offset < bytes.count {
            let length = min(Self.pieceBytes, bytes.count - offset)
            let count = bytes.withUnsafeBytes {
                Glibc.write(descriptor, $0.baseAddress! + offset, length)
            }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { throw Self.failure("write \(name)") }
            offset += count
            progress(offset)
        }
    }

    private func syncDirectory() throws(DatabaseError) {
        let descriptor = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { throw Self.failure("open \(path)") }
        defer { close(descriptor) }
        guard fsync(descriptor) == 0 else { throw Self.failure("sync \(path)") }
    }

    /// Returns the error of the system call that just failed.
    private static func failure(_ what: String) -> DatabaseError {
        DatabaseError(.storageFailed, "\(what): \(String(cString: strerror(errno)))")
    }
}
