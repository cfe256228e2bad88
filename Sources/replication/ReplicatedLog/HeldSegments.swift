// Segment files stay open because an open file can be restored after its deletion. A tool that cleans up `*.log` does
// so on all machines at once, and writes to a deleted file succeed.

import Glibc
import KVBase
import StorageAPI

/// Keeps recent segments open so that deleted ones can be restored. Owned by the writer thread.
struct HeldSegments {
    private struct Held {
        var number: UInt64
        var file: Int32
        /// The offset at which the segment's last durable batch ends.
        var end: Int
    }

    /// The most segments kept open. Only the newest are, because each takes a file descriptor.
    private static let countMax = 32
    private static let pieceBytes = 1 << 20

    private let directory: SegmentDirectory
    /// The open segments, oldest first. The last one is being written.
    private var held: [Held] = []
    /// The numbers of the restored segments whose rename into place has not been made durable by a directory sync yet.
    private var renamed: [UInt64] = []

    init(_ segments: [LogRecovery.Segment], in directory: SegmentDirectory) throws(DatabaseError) {
        self.directory = directory
        for segment in segments.suffix(Self.countMax) {
            let path = directory.path(of: segment.number)
            let file = open(path, O_RDWR | O_CLOEXEC)
            guard file >= 0 else {
                defer { close(through: .max) }
                throw storageError("open", path, errno: errno)
            }
            held.append(Held(number: segment.number, file: file, end: segment.endOffset))
        }
    }

    /// The file descriptor of the newest segment.
    var file: Int32 { held[held.count - 1].file }
    var number: UInt64 { held[held.count - 1].number }
    var end: Int {
        get { held[held.count - 1].end }
        set { held[held.count - 1].end = newValue }
    }

    mutating func append(_ file: Int32) {
        if held.count == Self.countMax { close(through: held[0].number) }
        held.append(Held(number: number + 1, file: file, end: LogFormat.alignment))
    }

    mutating func close(through last: UInt64) {
        while held.first.map({ $0.number <= last }) == true { Glibc.close(held.removeFirst().file) }
    }

    /// Whether the segment being written was deleted. Unlike `areAllPresent`, this is cheap enough
    /// to check after every write.
    var isNewestDeleted: Bool {
        var status = stat()
        return fstat(file, &status) == 0 && status.st_nlink == 0
    }

    var areAllPresent: Bool { renamed.isEmpty && !held.contains { isLost($0.number) } }

    /// Rewrites the segments that were deleted or replaced by an empty file. Returns their numbers.
    mutating func restoreDeleted() throws(DatabaseError) -> [UInt64] {
        let lost = held.indices.filter { isLost(held[$0].number) }
        if !lost.isEmpty { try replace(lost) }
        try check(directory.operations.synchronizeDirectory(directory.path), "sync", directory.path)
        return exchange(&renamed, with: []).sorted()
    }

    /// Copies the open segments at the indexes `lost` of `held` back to their paths.
    private mutating func replace(_ lost: [Int]) throws(DatabaseError) {
        let bytes = lost.reduce(0) { $0 + held[$1].end }
        // Writes wait for the copies, so a larger margin could stop the log although they would fit.
        guard !FileSystemSize.lacks(bytes + min(bytes, 64 << 20), at: directory.path) else {
            throw storageError("copy into", directory.path, errno: ENOSPC)
        }
        let operations = directory.operations
        var others: [Int32] = []
        defer {
            for (index, file) in zip(lost, others) {
                Glibc.close(file)
                _ = operations.remove(temporary(index))
            }
        }
        for index in lost {
            let file = operations.create(temporary(index))
            guard file >= 0 else { throw storageError("create", temporary(index), errno: -file) }
            others.append(file)
            try copy(held[index], to: file, temporary(index))
        }
        // Rename only once all are copied, or a restart could mistake a part of the log for the
        // whole.
        for (turn, index) in lost.enumerated().reversed() {
            let path = directory.path(of: held[index].number)
            try check(operations.rename(temporary(index), path), "rename", temporary(index))
            swap(&held[index].file, &others[turn])
            renamed.append(held[index].number)
        }
    }

    private func temporary(_ index: Int) -> String {
        directory.path(of: held[index].number) + ".tmp"
    }

    private func isLost(_ number: UInt64) -> Bool {
        var status = stat()
        return stat(directory.path(of: number), &status) == 0
            ? status.st_size == 0 : errno == ENOENT
    }

    private func copy(_ segment: Held, to file: Int32, _ path: String) throws(DatabaseError) {
        for offset in stride(from: 0, to: segment.end, by: Self.pieceBytes) {
            var piece = Bytes(repeating: 0, count: min(Self.pieceBytes, segment.end - offset))
            let count = pread(segment.file, &piece, piece.count, off_t(offset))
            guard count == piece.count else {
                let code = count < 0 ? errno : ENODATA
                throw storageError("read", directory.path(of: segment.number), errno: code)
            }
            try DurableFile.write(piece, to: file, at: Int64(offset), path, directory.operations)
        }
        try check(directory.operations.synchronize(file), "sync", path)
    }
}
