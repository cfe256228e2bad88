import Glibc
import KVBase
import StorageAPI

/// Lists, creates, reuses and removes the segment files in a log's directory.
struct SegmentDirectory: Sendable {
    var path: String
    var operations: FileOperations

    func path(of segment: UInt64) -> String { path + "/" + LogFormat.segmentName(segment) }

    /// The path at which an obsolete segment's file is kept for reuse. All versions delete that file at startup.
    var sparePath: String { path + "/spare.log.tmp" }

    /// Returns all segment numbers in ascending order, and deletes the spare file and any temporary files that an
    /// interrupted creation left.
    func list() throws(DatabaseError) -> [UInt64] {
        let (numbers, unfinished) = try scan()
        for name in unfinished {
            try check(operations.remove(path + "/" + name), "remove", path + "/" + name)
        }
        return numbers
    }

    /// Reads the header of a segment. Returns nil if the file cannot be read, and throws if the header
    /// is damaged or of a newer format.
    func header(of segment: UInt64) throws(DatabaseError) -> SegmentHeader? {
        let path = path(of: segment)
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return nil }
        defer { Glibc.close(file) }
        var sector = Bytes(repeating: 0, count: LogFormat.alignment)
        guard pread(file, &sector, LogFormat.alignment, 0) == LogFormat.alignment else {
            return nil
        }
        return try sector.withRawBytes { (bytes) throws(DatabaseError) in
            try SegmentHeader(bytes, path: path)
        }
    }

    /// The numbers of all segments, in ascending order.
    func numbers() throws(DatabaseError) -> [UInt64] { try scan().numbers }

    private func scan() throws(DatabaseError) -> (numbers: [UInt64], unfinished: [String]) {
        var numbers: [UInt64] = []
        var unfinished: [String] = []
        for name in try fileNames(in: path) {
            if let number = LogFormat.segmentNumber(name) {
                numbers.append(number)
            } else if name.hasSuffix(".log.tmp") {
                unfinished.append(name)
            }
        }
        return (numbers.sorted(), unfinished)
    }

    /// Creates and opens a segment, durably: after a crash it has its whole header or does not
    /// exist. It reserves `bytes`, or less if that exceeds a quarter of the free space, since a
    /// segment can grow later.
    func create(_ header: SegmentHeader, bytes: Int) throws(DatabaseError) -> Int32 {
        let temporary = path(of: header.segment) + ".tmp"
        _ = operations.remove(temporary)
        let file = operations.create(temporary)
        guard file >= 0 else { throw storageError("create", temporary, errno: -file) }
        do throws(DatabaseError) {
            var reserved = bytes
            while reserved > Self.reservedBytesMin, FileSystemSize.lacks(4 * reserved, at: path) {
                reserved /= 4
            }
            while true {
                let code = operations.allocate(file, Int64(reserved))
                if code == 0 { break }
                guard StorageFault(errno: code) == .full, reserved > Self.reservedBytesMin else {
                    throw storageError("allocate", temporary, errno: code)
                }
                // Free what the failed attempt has allocated.
                try check(operations.truncate(file, 0), "truncate", temporary)
                reserved /= 4
            }
            try begin(header, in: file, temporary, zeros: 0)
        } catch {
            Glibc.close(file)
            throw error
        }
        return file
    }

    private static let reservedBytesMin = 256 << 10

    /// Like `create`, but reuses the file at `sparePath`; returns nil if there is none. The file's old batches remain
    /// up to the offset `staleEnd`, and are harmless because each names its own segment.
    func reuseSpare(
        _ header: SegmentHeader
    ) throws(DatabaseError) -> (file: Int32, staleEnd: Int)? {
        var status = stat()
        guard stat(sparePath, &status) == 0 else { return nil }
        // It must not come back under its former name once it was written over.
        try check(operations.synchronizeDirectory(path), "sync", path)
        let file = open(sparePath, O_RDWR | O_CLOEXEC)
        guard file >= 0 else { throw storageError("open", sparePath, errno: errno) }
        do throws(DatabaseError) {
            try begin(header, in: file, sparePath, zeros: Self.blockBytes - LogFormat.alignment)
        } catch {
            Glibc.close(file)
            throw error
        }
        return (file, Int(status.st_size))
    }

    /// The usual file system block size. Writing part of a block requires reading the rest.
    static let blockBytes = 4 << 10

    private func begin(
        _ header: SegmentHeader, in file: Int32, _ temporary: String, zeros: Int
    ) throws(DatabaseError) {
        let bytes = header.encoded() + Bytes(repeating: 0, count: zeros)
        try DurableFile.write(bytes, to: file, at: 0, temporary, operations)
        try check(operations.synchronize(file), "sync", temporary)
        try check(operations.rename(temporary, path(of: header.segment)), "rename", temporary)
        try check(operations.synchronizeDirectory(path), "sync", path)
    }

    /// Removes the segments, but keeps the oldest one's file at `sparePath` for reuse if the disk has at least
    /// `freeBytes` free.
    func retire(
        _ segments: ClosedRange<UInt64>, sparingAbove freeBytes: Int
    ) throws(DatabaseError) {
        if !FileSystemSize.lacks(freeBytes, at: path) {
            let oldest = path(of: segments.lowerBound)
            let code = operations.rename(oldest, sparePath)
            // A new name may need room; a removal does not.
            if code != ENOENT, StorageFault(errno: code) != .full {
                try check(code, "rename", oldest)
            }
        }
        try remove(segments)
    }

    /// Durably deletes the segments' files, oldest first so that a crash leaves no gap. Files that an earlier attempt
    /// has already deleted are skipped.
    func remove(_ segments: ClosedRange<UInt64>) throws(DatabaseError) {
        for segment in segments {
            let name = path(of: segment)
            let code = operations.remove(name)
            if code != ENOENT { try check(code, "remove", name) }
        }
        try check(operations.synchronizeDirectory(path), "sync", path)
    }
}
