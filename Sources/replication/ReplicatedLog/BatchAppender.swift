import Checksum
import Glibc
import KVBase
import StorageAPI

/// Appends batches to the log's segment files, on one thread, and owns them until `close`. After an
/// error the newest segment's state is unknown, and nothing more may be written.
final class BatchAppender {
    /// The number of zero bytes written after a small batch that reaches never-written space. A file system journals
    /// the first write to reserved space, so the zeros make it do that once instead of at every sync.
    static let aheadBytes = 256 << 10
    /// Only a batch up to this size, in bytes, is followed by `aheadBytes` of zeros. A larger one amortizes the
    /// journaling cost by itself.
    private static let smallBatchBytes = 64 << 10

    /// Called after a write or the creation of a segment fails. It may wait for a transient error to clear, and returns
    /// whether to try again.
    var waits: (DatabaseError) -> Bool = { _ in false }

    private let directory: SegmentDirectory
    let logID: UInt64
    private let segmentBytes: Int
    private(set) var segments: HeldSegments
    private var file: Int32 { segments.file }
    var segment: UInt64 { segments.number }
    /// The offset at which the next batch is written.
    var offset: Int { segments.end }
    /// The offset up to which the segment has been written, with batches or with zeros.
    private var touchedEnd: Int
    /// If the segment reuses the file of a former segment, the offset up to which the file holds that old data;
    /// otherwise zero.
    private var staleEnd = 0
    private(set) var nextBatch: UInt64
    private var parts: [iovec] = []
    private let headerBytes: UnsafeMutableRawBufferPointer
    /// A buffer of zeros.
    private let padding: UnsafeMutableRawBufferPointer

    init(
        directory: SegmentDirectory, logID: UInt64, segments: HeldSegments,
        nextBatch: UInt64, segmentBytes: Int
    ) {
        self.directory = directory
        self.logID = logID
        self.segmentBytes = segmentBytes
        self.segments = segments
        touchedEnd = segments.end
        self.nextBatch = nextBatch
        headerBytes = .allocate(byteCount: LogFormat.batchHeaderBytes, alignment: 8)
        padding = .allocate(byteCount: Self.aheadBytes, alignment: 4096)
        padding.initializeMemory(as: UInt8.self, repeating: 0)
    }

    deinit {
        headerBytes.deallocate()
        padding.deallocate()
    }

    func close(through last: UInt64 = .max) { segments.close(through: last) }

    /// Restores deleted segment files from their open descriptors, and returns the numbers of those segments. Writing
    /// may continue even if this throws.
    func restoreDeleted() throws(DatabaseError) -> [UInt64] {
        let numbers = try segments.restoreDeleted()
        if numbers.last == segment { (touchedEnd, staleEnd) = (offset, 0) }
        return numbers
    }

    /// Writes submissions as one batch, and returns its length with padding. The batch is not
    /// durable before `synchronize`.
    func write(_ submissions: [Submission]) throws(DatabaseError) -> Int {
        var checksum: UInt32 = 0
        var body = 0
        var records: UInt32 = 0
        beginParts()
        for submission in submissions {
            let bytes = submission.buffer.bytes
            checksum = crc32c(bytes, seed: checksum)
            body += bytes.count
            records += submission.buffer.records
            parts.append(iovec(iov_base: submission.buffer.base, iov_len: bytes.count))
        }
        let length = LogFormat.batchHeaderBytes + body
        let padded = LogFormat.align(length)
        if padded > length {
            parts.append(iovec(iov_base: padding.baseAddress, iov_len: padded - length))
        }
        let hasStateTable = submissions.first?.startsSegment == true
        BatchHeader(
            flags: hasStateTable ? BatchHeader.hasStateTable : 0, number: nextBatch, logID: logID,
            segment: segment, bodyBytes: UInt32(body), bodyChecksum: checksum, records: records
        ).encode(into: headerBytes)
        let ahead = zerosAfter(batchBytes: padded)
        if ahead > 0 { parts.append(iovec(iov_base: padding.baseAddress, iov_len: ahead)) }
        try writeParts(bytes: padded + ahead)
        touchedEnd = max(touchedEnd, offset + padded + ahead)
        return padded
    }

    /// Returns how many zero bytes to write after a batch of `batchBytes` at `offset`. The zeros never extend the file.
    private func zerosAfter(batchBytes: Int) -> Int {
        let end = offset + batchBytes
        if end < staleEnd {
            // Pad to the end of a block, so that none has to be read, and by a sector at least, so
            // that recovery finds nothing stale where it looks for the next batch.
            let block = SegmentDirectory.blockBytes
            return min(block - end % block, staleEnd - end)
        }
        guard end > touchedEnd, batchBytes <= Self.smallBatchBytes else { return 0 }
        return max(0, min(Self.aheadBytes, segmentBytes - end))
    }

    /// Writes and syncs an empty batch at the position of the next one.
    func writeProbe() throws(DatabaseError) {
        prepareProbe()
        try writeParts(bytes: LogFormat.alignment)
        try synchronize()
    }

    /// Writes an empty batch (a probe) without a sync. It tells recovery that the preceding batch was synced, and so
    /// cannot be torn. Transient errors such as a full disk are ignored, since the preceding batch is durable with or
    /// without the probe.
    func markSynced() throws(DatabaseError) {
        prepareProbe()
        let written = directory.operations.write(file, parts, Int32(parts.count), Int64(offset))
        guard written < 0, !StorageFault(errno: Int32(-written)).isTransient else { return }
        throw storageError("write", directory.path(of: segment), errno: Int32(-written))
    }

    private func prepareProbe() {
        beginParts()
        let rest = LogFormat.alignment - headerBytes.count
        parts.append(iovec(iov_base: padding.baseAddress, iov_len: rest))
        BatchHeader(
            flags: BatchHeader.isProbe, number: nextBatch, logID: logID, segment: segment,
            bodyBytes: 0, bodyChecksum: 0, records: 0
        ).encode(into: headerBytes)
    }

    func synchronize() throws(DatabaseError) {
        try check(directory.operations.synchronize(file), "sync", directory.path(of: segment))
    }

    /// Advances the write offset by `written`, the padded length of the last batch, and increments the batch number.
    /// Call it once that batch is durable.
    func advance(past written: Int) {
        segments.end += written
        nextBatch += 1
    }

    /// Creates the next segment, reusing a spare file if there is one, and continues writing there.
    func roll() throws(DatabaseError) {
        let header = SegmentHeader(logID: logID, segment: segment + 1, firstBatch: nextBatch)
        let next = try createNext(header)
        segments.append(next.file)
        staleEnd = next.staleEnd
        touchedEnd = offset
    }

    private func createNext(_ header: SegmentHeader) throws(DatabaseError) -> (
        file: Int32, staleEnd: Int
    ) {
        while true {
            do throws(DatabaseError) {
                if let spare = try directory.reuseSpare(header) { return spare }
                return (try directory.create(header, bytes: segmentBytes), 0)
            } catch {
                guard waits(error) else { throw error }
            }
        }
    }

    private func beginParts() {
        parts.removeAll(keepingCapacity: true)
        parts.append(iovec(iov_base: headerBytes.baseAddress, iov_len: headerBytes.count))
    }

    private func writeParts(bytes: Int) throws(DatabaseError) {
        var done = 0
        var first = 0
        while done < bytes {
            let position = Int64(offset + done)
            let written = parts.withUnsafeBufferPointer {
                directory.operations.write(
                    file, $0.baseAddress! + first, Int32($0.count - first), position)
            }
            guard written > 0 else {
                // Nothing of the batch counts before its sync, so the write can resume where it
                // stopped.
                let error = storageError(
                    "write", directory.path(of: segment),
                    errno: written < 0 ? Int32(-written) : EIO)
                guard waits(error) else { throw error }
                continue
            }
            done += written
            var rest = written
            while first < parts.count, rest >= parts[first].iov_len {
                rest -= parts[first].iov_len
                first += 1
            }
            if rest > 0 {
                parts[first].iov_base += rest
                parts[first].iov_len -= rest
            }
        }
    }
}
