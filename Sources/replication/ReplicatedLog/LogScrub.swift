// Checking a log's segments at rest, beside the thread that writes.
//
// Recovery would find the same damage, but at the next start, when the replicas are needed. What is
// durable never changes while it is needed, so it is read without a lock: whole segments, and the one that is
// being written as far as its last durable batch.

import Glibc
import KVBase

/// Where the durable part of a log ends.
struct DurableEnd: Hashable {
    var segment: UInt64
    var offset: Int
}

/// Verifies the checksums of a running log's segments. The log's owner creates it, and any one
/// thread may run it.
public struct LogScrub: Sendable {
    let directory: SegmentDirectory
    let logID: UInt64
    let durableEnd: @Sendable () -> DurableEnd

    private static let pieceBytes = 256 << 10

    /// Checks every segment, and returns true, or false if it was cancelled. `willRead` gets the size of each read
    /// beforehand; it may block, and cancels by returning false. A thrown error names the file and offset, with the
    /// fault `.damaged` for corruption.
    public func run(
        willRead: (Int) -> Bool, didRead: (Int) -> Void
    ) throws(DatabaseError) -> Bool {
        // Segments that are made while this runs are left to the next time.
        let end = durableEnd()
        for number in try directory.numbers() where number <= end.segment {
            let isLast = number == end.segment
            guard
                try check(
                    number, end: isLast ? end.offset : nil, willRead: willRead, didRead: didRead)
            else { return false }
        }
        return true
    }

    /// Checks one segment, and returns false if `willRead` cancelled the check. `end` is the offset at which its last
    /// durable batch ends, or nil for a finished segment.
    private func check(
        _ number: UInt64, end: Int?, willRead: (Int) -> Bool, didRead: (Int) -> Void
    ) throws(DatabaseError) -> Bool {
        let path = directory.path(of: number)
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else {
            // The segment has been released and deleted.
            if errno == ENOENT { return true }
            throw storageError("open", path, errno: errno)
        }
        defer { Glibc.close(file) }
        // Drop the page cache, so that the check reads the disk itself.
        posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED)
        var status = stat()
        guard fstat(file, &status) == 0 else { throw storageError("stat", path, errno: errno) }
        let count = min(Int(status.st_size), end ?? .max)
        let bytes = UnsafeMutableRawBufferPointer.allocate(byteCount: max(1, count), alignment: 8)
        defer { bytes.deallocate() }
        var offset = 0
        while offset < count {
            let wanted = min(Self.pieceBytes, count - offset)
            guard willRead(wanted) else { return false }
            let got = pread(file, bytes.baseAddress! + offset, wanted, off_t(offset))
            let code = errno
            didRead(max(0, got))
            guard got >= 0 else { throw storageError("read", path, errno: code) }
            guard got > 0 else { break }
            offset += got
        }
        do throws(DatabaseError) {
            try verify(UnsafeRawBufferPointer(rebasing: bytes[..<offset]), number, end: end, path)
        } catch {
            // Once a segment is deleted, its file and that of its successor may be reused.
            guard access(path, F_OK) != 0, errno == ENOENT else { throw error }
        }
        return true
    }

    /// Throws unless the segment's header is valid and its batches are intact and in sequence, up to the offset `end`
    /// or, if that is nil, up to the next segment's first batch.
    private func verify(
        _ bytes: UnsafeRawBufferPointer, _ number: UInt64, end: Int?, _ path: String
    ) throws(DatabaseError) {
        let header: SegmentHeader
        do throws(DatabaseError) {
            header = try SegmentHeader(bytes, path: path)
        } catch {
            throw Self.damage(error.message)
        }
        guard header.segment == number, header.logID == logID else {
            throw Self.damage("\(path) has the header of a different log or segment")
        }
        var expected = header.firstBatch
        var offset = LogFormat.alignment
        while let batch = BatchHeader(bytes, at: offset), batch.number == expected,
            batch.logID == logID, batch.segment == number,
            batch.flags & BatchHeader.isProbe == 0, batch.hasIntactBody(in: bytes, at: offset)
        {
            expected += 1
            offset = LogFormat.align(offset + LogFormat.batchHeaderBytes + Int(batch.bodyBytes))
        }
        // Damage to the next segment's header is reported when that segment is checked.
        let successor = end == nil ? try? directory.header(of: number + 1) : nil
        guard let next = successor?.firstBatch else {
            // A segment without a successor that is known ends where the writer says.
            guard let end, offset < end else { return }
            throw Self.damage("\(path): offset \(offset): batch \(expected) is damaged")
        }
        guard expected == next else {
            throw Self.damage("\(path): offset \(offset): batch \(expected) is damaged")
        }
    }

    private static func damage(_ what: String) -> DatabaseError {
        DatabaseError(.damaged, "the log is damaged: " + what)
    }
}
