// The writer thread: everything handed to it since the last sync becomes one batch, one write, one
// fdatasync.
//
// Thread ownership: the appender belongs to the writer thread once that has started; the queue
// and the counters are shared under one monitor; a submitted buffer belongs to the writer until it
// comes back through the free list.

import Glibc
import KVBase
import ReplicationCore
import Threads

/// A buffer of records that the log's owner hands to the writer.
struct Submission {
    var number: UInt64
    var buffer: LogBuffer
    /// Whether the buffer begins with a state table (the term, vote and compacted position of every group), and so must
    /// be the first of a new segment.
    var startsSegment: Bool
    /// The segments that can be deleted once this submission is durable.
    var obsolete: ClosedRange<UInt64>?
    /// When the submission was queued for the writer.
    var queuedAt = Instant.origin
}

final class LogWriter: @unchecked Sendable {
    static let queueLengthMax = 256
    private static let freeBuffersMax = 16
    private static let freeBufferBytesMax = 4 << 20

    // Shared, under the monitor, on which the thread waits for something to do.
    private let monitor = Monitor()
    private var queue: [Submission] = []
    private var free: [LogBuffer] = []
    private var failure: DatabaseError?
    private var stopping = false
    private var statistics = LogStatistics()
    private var writeLatency: LogWriteLatency
    private var isProbeWanted = false
    /// The segment and offset at which the last durable batch ends.
    private var durableSegment: UInt64
    private var durableOffset: Int
    private var mark: LogMark
    private var warning: String?
    private var onDurable: (@Sendable (Result<UInt64, DatabaseError>) -> Void)?
    private var onWritten: (@Sendable (Nanoseconds, Nanoseconds) -> Void)?

    // The writer thread's own.
    private let directory: SegmentDirectory
    private let appender: BatchAppender
    private let batchBytesMax: Int
    private let spareFreeBytesMin: Int
    private let waitsForSpace: Bool
    private static let pauseMicroseconds: useconds_t = 50_000
    private var batch: [Submission] = []
    private var batchStartedAt = Instant.origin
    /// The segments that are no longer needed, but not deleted yet.
    private var obsolete: ClosedRange<UInt64>?
    /// When the writer next checks that its files exist.
    private var filesDue = Instant.origin
    private var lossWarningDue = Instant.origin
    /// Whether the log failed because its files were deleted and could not be restored. Their content stays readable
    /// while their descriptors are open.
    private var hasLostFiles = false
    private var thread: NamedThread?

    init(
        directory: SegmentDirectory, logID: UInt64, segments: HeldSegments,
        nextBatch: UInt64, options: LogOptions
    ) {
        self.directory = directory
        appender = BatchAppender(
            directory: directory, logID: logID, segments: segments,
            nextBatch: nextBatch, segmentBytes: options.segmentBytes)
        durableSegment = segments.number
        durableOffset = segments.end
        mark = LogMark(log: logID, count: nextBatch - 1)
        batchBytesMax = options.batchBytesMax
        spareFreeBytesMin = options.spareFreeBytesMin
        waitsForSpace = options.waitsForSpace
        writeLatency = LogWriteLatency(endedAt: Instant.monotonic)
    }

    /// If `error` is a lack of disk space or descriptors and `waitsForSpace` is set, sleeps briefly and returns true,
    /// to retry. Returns false for any other error, or if the writer is stopping.
    private func wait(after error: DatabaseError) -> Bool {
        guard waitsForSpace, error.fault?.isTransient == true else { return false }
        // The files are not restored here, because a batch may be half written.
        if Instant.monotonic >= lossWarningDue, !appender.segments.areAllPresent {
            warnOfLoss(error)
        }
        let isStopping = monitor.locked {
            writeLatency.obstacle = error
            return stopping
        }
        if !isStopping { usleep(Self.pauseMicroseconds) }
        return !isStopping
    }

    // MARK: Called by the owner

    func start() throws(DatabaseError) {
        appender.waits = { [unowned self] in wait(after: $0) }
        thread = try NamedThread(name: "log-writer") { [self] in run() }
    }

    func setOnDurable(_ body: @escaping @Sendable (Result<UInt64, DatabaseError>) -> Void) {
        monitor.locked { onDurable = body }
    }

    func setOnWritten(_ body: @escaping @Sendable (Nanoseconds, Nanoseconds) -> Void) {
        monitor.locked { onWritten = body }
    }

    /// Queues a submission for the writer thread, or throws the error that ended the log. Returns an empty buffer for
    /// the next submission, and the approximate size in bytes that the newest segment, `segment`, will have once the
    /// queue is written.
    func enqueue(
        _ submission: Submission, segment: UInt64
    ) throws(DatabaseError) -> (empty: LogBuffer, segmentBytes: Int) {
        // Wake the thread after unlocking, or it would only wake to wait for the lock.
        defer { monitor.wakeOne() }
        return try monitor.locked { () throws(DatabaseError) in
            if let failure { throw failure }
            queue.append(submission)
            queue[queue.count - 1].queuedAt = Instant.monotonic
            statistics.queuedBytes += submission.buffer.count
            let written = segment == durableSegment ? durableOffset : LogFormat.alignment
            return (free.popLast() ?? LogBuffer(), written + statistics.queuedBytes)
        }
    }

    /// Whether the queue takes another submission.
    var hasSpace: Bool { monitor.locked { queue.count < Self.queueLengthMax } }
    var currentFailure: DatabaseError? { monitor.locked { failure } }
    var currentStatistics: LogStatistics { monitor.locked { statistics } }
    var currentMark: LogMark { monitor.locked { mark } }
    var currentLatency: LogWriteLatency { monitor.locked { writeLatency } }
    func takeWarning() -> String? { monitor.locked { exchange(&warning, with: nil) } }
    var scrub: LogScrub {
        LogScrub(directory: directory, logID: appender.logID) { [self] in
            monitor.locked { DurableEnd(segment: durableSegment, offset: durableOffset) }
        }
    }

    /// Asks the writer thread to write and sync an empty batch, unless it has something else to
    /// write.
    func probe() {
        monitor.locked {
            isProbeWanted = true
            monitor.wakeOne()
        }
    }

    /// Writes what is queued, ends the thread and closes the file.
    func stop() {
        monitor.locked {
            stopping = true
            monitor.wakeOne()
        }
        thread?.join()
        appender.close()
    }

    // MARK: The thread

    private func run() {
        while dequeueBatch() {
            do throws(DatabaseError) {
                try writeBatch()
            } catch {
                // Final: the state of the file is unknown from here on (a failed sync may have
                // dropped the pages), so nothing is written or reported durable ever again.
                let report = monitor.locked {
                    failure = error
                    end()
                    statistics.queuedBytes = 0
                    queue.removeAll()
                    return onDurable
                }
                batch.removeAll()
                report?(.failure(error))
            }
        }
        // The last chance to save deleted files, unless an I/O error has left their content unknown.
        guard hasLostFiles || currentFailure.map({ $0.fault?.isTransient == true }) ?? true else {
            return
        }
        do throws(DatabaseError) { try restoreFiles() } catch { warnOfLoss(error) }
    }

    /// Restores any deleted log files, so that nothing is reported durable that a restart would not find. It checks the
    /// newest segment on every call, and the others once a second. It may wait for space or descriptors, and throws if
    /// the files cannot be restored.
    private func requireFiles() throws(DatabaseError) {
        guard batchStartedAt >= filesDue || appender.segments.isNewestDeleted else { return }
        filesDue = batchStartedAt + .seconds(1)
        while true {
            do throws(DatabaseError) {
                return try restoreFiles()
            } catch {
                guard !wait(after: error) else { continue }
                hasLostFiles = true
                throw DatabaseError(error.fault ?? .broken, Self.lossMessage(error))
            }
        }
    }

    private func restoreFiles() throws(DatabaseError) {
        guard !appender.segments.areAllPresent else { return }
        let names = try appender.restoreDeleted().map { directory.path(of: $0) }.joined(
            separator: ", ")
        monitor.locked {
            warning = "log files were deleted while in use and have been restored: " + names
        }
    }

    private func warnOfLoss(_ error: DatabaseError) {
        lossWarningDue = Instant.monotonic + .seconds(10)
        monitor.locked { warning = Self.lossMessage(error) }
    }

    private static func lossMessage(_ cause: DatabaseError) -> String {
        "log files were deleted while in use and cannot be restored; their data is lost"
            + " if this daemon stops: " + cause.message
    }

    /// Waits for work, and moves as many submissions into `batch` as one batch may hold. `batch` stays empty if only a
    /// probe is wanted. Returns false if the writer is stopping and the queue is empty.
    private func dequeueBatch() -> Bool {
        monitor.locked {
            while queue.isEmpty {
                if stopping { return false }
                if isProbeWanted, failure == nil { break }
                monitor.wait()
            }
            isProbeWanted = false
            var count = 0
            var bytes = 0
            for submission in queue {
                if count > 0,
                    submission.startsSegment || bytes + submission.buffer.count > batchBytesMax
                {
                    break
                }
                bytes += submission.buffer.count
                count += 1
            }
            batch.append(contentsOf: queue[..<count])
            queue.removeFirst(count)
            let now = Instant.monotonic
            statistics.writeStartedAt = now
            writeLatency.startedAt = now
            batchStartedAt = now
            return true
        }
    }

    /// Records the end of the running write, successful or not. The caller holds the monitor.
    private func end() {
        let now = Instant.monotonic
        if let startedAt = writeLatency.startedAt { writeLatency.newest = now - startedAt }
        writeLatency.endedAt = now
        writeLatency.startedAt = nil
        writeLatency.obstacle = nil
        statistics.writeStartedAt = nil
    }

    private func writeBatch() throws(DatabaseError) {
        guard let first = batch.first, let last = batch.last else {
            try appender.writeProbe()
            try requireFiles()
            return monitor.locked {
                writeLatency.endsWithProbe = true
                end()
            }
        }
        if first.startsSegment {
            try appender.roll()
            monitor.locked { statistics.segmentsCreated += 1 }
        }
        let written = try appender.write(batch)
        let began = Instant.monotonic
        let waited = batchStartedAt - first.queuedAt
        try appender.synchronize()
        let took = Instant.monotonic - began
        appender.advance(past: written)
        try requireFiles()
        try appender.markSynced()
        let (report, reportTimes) = finish(written: written, syncTook: took)
        report?(.success(last.number))
        reportTimes?(waited, took)
        if let more = first.obsolete {
            obsolete = (obsolete ?? more).lowerBound...more.upperBound
            appender.close(through: more.upperBound)
        }
        // After the report: it is only clean-up, and nothing waits for it.
        try removeObsolete()
    }

    /// Deletes the obsolete segments, possibly keeping one file for reuse. With `waitsForSpace`, a transient error such
    /// as a lack of descriptors postpones this until after a later batch.
    private func removeObsolete() throws(DatabaseError) {
        guard let segments = obsolete else { return }
        do throws(DatabaseError) {
            try directory.retire(segments, sparingAbove: spareFreeBytesMin)
        } catch {
            guard waitsForSpace, error.fault?.isTransient == true else { throw error }
            return
        }
        obsolete = nil
        monitor.locked { statistics.segmentsRemoved += UInt64(segments.count) }
    }

    /// Records a durable batch in the statistics and the log's durable end, recycles its buffers, and returns the
    /// callbacks to notify.
    private func finish(
        written: Int, syncTook: Nanoseconds
    ) -> (
        durable: (@Sendable (Result<UInt64, DatabaseError>) -> Void)?,
        written: (@Sendable (Nanoseconds, Nanoseconds) -> Void)?
    ) {
        monitor.locked {
            durableSegment = appender.segment
            durableOffset = appender.offset
            mark.count = appender.nextBatch - 1
            writeLatency.endsWithProbe = false
            statistics.batches += 1
            statistics.submissions += UInt64(batch.count)
            statistics.bytes += UInt64(written)
            statistics.syncNanoseconds += syncTook.count
            let bucket = 63 - max(1, syncTook.count).leadingZeroBitCount
            statistics.syncHistogram[min(bucket, statistics.syncHistogram.count - 1)] += 1
            end()
            for submission in batch {
                statistics.records += UInt64(submission.buffer.records)
                statistics.queuedBytes -= submission.buffer.count
                if free.count < Self.freeBuffersMax,
                    submission.buffer.capacity <= Self.freeBufferBytesMax
                {
                    submission.buffer.removeAll()
                    free.append(submission.buffer)
                }
            }
            batch.removeAll(keepingCapacity: true)
            return (onDurable, onWritten)
        }
    }
}
