// The append-only log of one disk, shared by all replicas on it.
//
// The owner thread stages records into a buffer and hands the buffer over once per turn; the writer
// thread makes it durable and says so. Layout and recovery rules: docs/internals/log.md.

import Glibc
import KVBase
import ReplicationCore

public struct LogOptions: Sendable {
    /// The disk space reserved for a segment. A segment may exceed it by one submission.
    public var segmentBytes = 64 << 20
    /// The free disk space, in bytes, that is required for an obsolete segment's file to be kept for reuse instead of
    /// deleted.
    public var spareFreeBytesMin = 2 << 30
    /// The size at which staged records are submitted early, and the most bytes of several
    /// submissions that the writer joins into one batch.
    public var batchBytesMax = 16 << 20
    /// Whether to refuse to start an empty log, because the directory is known to have held one.
    public var expectExisting = false
    /// Whether writes wait and retry when the disk is full or descriptors run out. Otherwise such an error fails the
    /// log permanently.
    public var waitsForSpace = false
    public var operations = FileOperations.system

    public init() {}
}

/// The write-ahead log that all groups on a disk share. Every call is made on the owner thread,
/// except that `statistics` may be read by any.
///
/// After a failure of the disk the log is dead: `submit` throws the same error for ever and nothing
/// later is reported durable.
public final class ReplicatedLog {
    /// The log's state for a group that has a replica on this disk.
    private struct Group {
        var replica: ReplicaID
        var hardState = HardState()
        /// The position up to which entries were released. It never decreases.
        var compacted = LogPosition()
        var last = LogPosition()
    }

    /// A segment on disk, with the highest index of each live group's entries in it.
    private struct Segment {
        var number: UInt64
        var bytes: Int
        var highest: [GroupID: LogIndex] = [:]
    }

    public let directory: String
    /// What `open` found when it recovered the log.
    public let recovery: RecoverySummary
    private let options: LogOptions
    private let writer: LogWriter
    private var groups: [GroupID: Group] = [:]
    /// The segments, oldest first. Staged records go into the last one.
    private var segments: [Segment]
    private var pending = LogBuffer()
    private var pendingStartsSegment = false
    private var pendingObsolete: ClosedRange<UInt64>?
    private var lastNumber: UInt64 = 0
    private var isClosed = false
    private var recoveryWarning: String?

    /// Called on the writer thread with the highest durable submission number after each sync, or
    /// once with the error that ended the log. Set it before the first `submit`.
    public var onDurable: @Sendable (Result<UInt64, DatabaseError>) -> Void = { _ in } {
        didSet { writer.setOnDurable(onDurable) }
    }

    /// Called on the writer thread for each durable batch, with the queueing time of its oldest
    /// submission and the duration of the sync.
    public var onWritten: @Sendable (_ wait: Nanoseconds, _ sync: Nanoseconds) -> Void = {
        _, _ in
    }
    {
        didSet { writer.setOnWritten(onWritten) }
    }

    /// Opens the log in `directory`, creating the directory and the log if needed, and returns it with the recovered
    /// groups, sorted by id. `progress` is called on this thread as segments are read.
    ///
    /// Throws `.storageFailed` when the disk fails or the log is damaged; the message names the file and offset.
    public static func open(
        directory path: String, options: LogOptions = LogOptions(),
        progress: (_ bytesDone: UInt64, _ bytesTotal: UInt64) -> Void = { _, _ in }
    ) throws(DatabaseError) -> (ReplicatedLog, [RecoveredGroup]) {
        try DurableFile.createDirectory(path, operations: options.operations)
        let directory = SegmentDirectory(path: path, operations: options.operations)
        var recovery = LogRecovery(directory)
        try recovery.run(progress: progress)
        if recovery.segments.isEmpty {
            guard !options.expectExisting else {
                throw DatabaseError(
                    .storageFailed,
                    "\(path) holds no log, although it had one before: check that the right disk is mounted"
                )
            }
            let header = SegmentHeader(
                logID: UInt64.random(in: 1 ... .max), segment: 1, firstBatch: 1)
            Glibc.close(try directory.create(header, bytes: options.segmentBytes))
            recovery.begin(with: header)
        }
        let log = try ReplicatedLog(directory, recovery, options)
        let recovered = recovery.groups.sorted { $0.key < $1.key }.map { group, replay in
            RecoveredGroup(
                group: group, replica: replay.replica, hardState: replay.hardState,
                compacted: replay.compacted, entries: replay.entries)
        }
        return (log, recovered)
    }

    private init(
        _ directory: SegmentDirectory, _ recovery: LogRecovery, _ options: LogOptions
    ) throws(DatabaseError) {
        self.directory = directory.path
        self.options = options
        self.recovery = recovery.summary
        if recovery.summary.discardedBatch, let location = recovery.summary.tornTail {
            recoveryWarning =
                "discarded an incomplete batch at the end of the log. This is expected after a power "
                + "failure; otherwise check the disk, which may have lost acknowledged writes: \(location)"
        }
        segments = recovery.segments.map {
            Segment(number: $0.number, bytes: $0.endOffset, highest: $0.highest)
        }
        for (group, replay) in recovery.groups {
            groups[group] = Group(
                replica: replay.replica, hardState: replay.hardState,
                compacted: replay.compacted,
                last: replay.entries.last.map { LogPosition(index: $0.index, term: $0.term) }
                    ?? replay.compacted)
        }
        guard let logID = recovery.logID else {
            preconditionFailure("internal error: the log has no segments")
        }
        writer = LogWriter(
            directory: directory, logID: logID,
            segments: try HeldSegments(recovery.segments, in: directory),
            nextBatch: recovery.nextBatch, options: options)
        try writer.start()
    }

    // MARK: Staging

    /// Stages the creation of an empty replica. Precondition: the group has none on this disk.
    public func stageCreation(group: GroupID, replica: ReplicaID) {
        beginRecords()
        precondition(groups[group] == nil, "group \(group) already has a replica on this disk")
        groups[group] = Group(replica: replica)
        pending.append(.created, group: group, replica: replica)
    }

    /// Stages the removal of the group's replica, whose records are then never recovered.
    public func stageRemoval(group: GroupID) {
        guard let state = groups[group] else { return }
        beginRecords()
        pending.append(.removed, group: group, replica: state.replica)
        groups[group] = nil
        forgetEntries(of: group)
    }

    /// Stages a replica's `persist` effect (term and vote, snapshot position, entries) for the next `submit`. All of it
    /// becomes durable atomically. Preconditions: the group's replica on this disk is `replica`, and the entries leave
    /// no gap.
    public func stage(group: GroupID, replica: ReplicaID, persist: Persist) {
        beginRecords()
        guard var state = groups[group], state.replica == replica else {
            preconditionFailure("group \(group) has no replica \(replica) on this disk")
        }
        if let hardState = persist.hardState {
            state.hardState = hardState
            pending.append(hardState, group: group, replica: replica)
        }
        if let snapshot = persist.snapshot {
            state.compacted = snapshot
            state.last = snapshot
            pending.append(snapshot: snapshot, group: group, replica: replica)
            forgetEntries(of: group)
        }
        for entry in persist.entries {
            precondition(
                entry.index > state.compacted.index && entry.index <= state.last.index.next(),
                "cannot append to the log: entry \(entry.index) of group \(group) leaves a gap"
                    + " after \(state.last.index)")
            pending.append(entry, group: group, replica: replica)
            state.last = LogPosition(index: entry.index, term: entry.term)
        }
        if let last = persist.entries.last {
            let highest = segments[segments.count - 1].highest[group] ?? last.index
            segments[segments.count - 1].highest[group] = max(highest, last.index)
        }
        groups[group] = state
    }

    /// Submits the staged records to the writer thread, and returns the submission's number, which
    /// `onDurable` will reach; nil if nothing is staged. If the writer's queue is full, the records
    /// stay staged and the result is nil too: call again after the next `onDurable`.
    ///
    /// Throws the error that ended the log.
    public func submit() throws(DatabaseError) -> UInt64? {
        if let failure = writer.currentFailure { throw failure }
        guard !pending.isEmpty, writer.hasSpace else { return nil }
        return try submitPending()
    }

    /// Whether records are staged that were not submitted yet.
    public var hasStaged: Bool { !pending.isEmpty }

    /// Releases the group's entries up to `position`, which are durable in its engine or otherwise not needed. Disk
    /// space is freed in whole segments, when the next segment starts.
    ///
    /// `position` may lie after the last entry, since a crash while installing a snapshot leaves the engine ahead. A
    /// staged record then restarts the log after `position`.
    public func release(group: GroupID, upTo position: LogPosition) {
        guard var state = groups[group], position.index > state.compacted.index else { return }
        if position.index > state.last.index {
            beginRecords()
            pending.append(snapshot: position, group: group, replica: state.replica)
            state.last = position
            forgetEntries(of: group)
        }
        state.compacted = position
        groups[group] = state
    }

    /// Releases all log entries of a stopped replica even though its engine lacks them, so a later start finds the
    /// engine behind the log. `committed` is the index up to which other replicas hold the entries. Returns false, and
    /// changes nothing, if there are no entries or if any lies after `committed`.
    public func releaseAll(group: GroupID, committed: LogIndex) -> Bool {
        guard let state = groups[group], state.last.index > state.compacted.index,
            state.last.index <= committed
        else { return false }
        groups[group]?.compacted = state.last
        return true
    }

    /// Starts a new segment early if that frees a substantial amount of space. Takes effect with the next `submit`.
    public func trim() {
        let freed = segments.prefix { isFree($0) }.reduce(0) { $0 + $1.bytes }
        guard pending.isEmpty, !groups.isEmpty, freed >= options.segmentBytes / 16 else { return }
        startSegment()
    }

    /// Writes what was submitted, stops the writer thread and closes the files.
    public func close() {
        guard !isClosed else { return }
        isClosed = true
        writer.stop()
    }

    deinit { close() }

    // MARK: Sizes

    public var failure: DatabaseError? { writer.currentFailure }
    public var statistics: LogStatistics { writer.currentStatistics }
    public var mark: LogMark { writer.currentMark }
    public var writeLatency: LogWriteLatency { writer.currentLatency }

    /// Returns and clears a pending warning for operators, that recovery discarded a batch or that log files were
    /// deleted; nil if there is none.
    public func takeWarning() -> String? { recoveryWarning.take() ?? writer.takeWarning() }

    /// Makes an idle log write and sync an empty batch, so that `writeLatency` is fresh and a failed disk is noticed.
    /// An error fails the log, as it would for any other write.
    public func probe() { writer.probe() }

    /// A verification of the segments on disk, to be run on another thread before `close`.
    public var scrub: LogScrub { writer.scrub }

    public var segmentCount: Int { segments.count }
    /// Bytes of records in all segments, staged ones included.
    public var totalBytes: UInt64 {
        segments.reduce(UInt64(pending.count)) { $0 + UInt64($1.bytes) }
    }

    /// The bytes of the log from the start of the oldest segment that a group still needs, which a restart would
    /// replay.
    public var bytesSinceOldestNeeded: UInt64 {
        let needed = segments.firstIndex { !isFree($0) } ?? segments.count - 1
        return segments[needed...].reduce(UInt64(pending.count)) { $0 + UInt64($1.bytes) }
    }

    /// Returns the groups whose unreleased entries keep the oldest needed segment from being deleted: at most `limit`,
    /// sorted by id. Checkpoint their engines to free the segment. Empty when only the newest segment is needed.
    public func groupsHoldingOldest(limit: Int) -> [GroupID] {
        guard let oldest = segments.dropLast().first(where: { !isFree($0) }) else { return [] }
        let holders = oldest.highest.filter { isNeeded($0.key, $0.value) }.keys.sorted()
        return Array(holders.prefix(limit))
    }

    // MARK: Helpers

    /// Prepares to stage records: submits the staged ones early if they have reached `batchBytesMax`, and starts a new
    /// segment if the current one is full and nothing is staged.
    private func beginRecords() {
        precondition(!isClosed)
        if pending.count >= options.batchBytesMax, writer.hasSpace, writer.currentFailure == nil {
            _ = try? submitPending()
        }
        guard pending.isEmpty, segments[segments.count - 1].bytes >= options.segmentBytes
        else { return }
        startSegment()
    }

    /// Starts a new segment by staging its state table: the term, vote and compacted position of every group. Also
    /// schedules the deletion of the oldest segments that no group needs. Precondition: nothing is staged.
    private func startSegment() {
        // The table and the list of free segments are taken at the same moment: what the table says
        // is all that a recovery without those segments needs.
        pendingStartsSegment = true
        for (group, state) in groups.sorted(by: { $0.key < $1.key }) {
            pending.append(
                state.hardState, compacted: state.compacted, group: group, replica: state.replica)
        }
        let free = segments.prefix { isFree($0) }.count
        if free > 0 {
            pendingObsolete = segments[0].number...segments[free - 1].number
        }
        segments.append(Segment(number: segments[segments.count - 1].number + 1, bytes: 0))
        segments.removeFirst(free)
    }

    private func submitPending() throws(DatabaseError) -> UInt64 {
        lastNumber += 1
        let submission = Submission(
            number: lastNumber, buffer: pending, startsSegment: pendingStartsSegment,
            obsolete: pendingObsolete)
        let newest = segments.count - 1
        (pending, segments[newest].bytes) = try writer.enqueue(
            submission, segment: segments[newest].number)
        pendingStartsSegment = false
        pendingObsolete = nil
        return lastNumber
    }

    private func forgetEntries(of group: GroupID) {
        for index in segments.indices { segments[index].highest[group] = nil }
    }

    private func isNeeded(_ group: GroupID, _ highest: LogIndex) -> Bool {
        guard let state = groups[group] else { return false }
        return highest > state.compacted.index
    }

    private func isFree(_ segment: Segment) -> Bool {
        !segment.highest.contains { isNeeded($0.key, $0.value) }
    }
}
