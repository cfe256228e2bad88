// An open write-ahead log in memory. `SimulatedLogTests` compares it with `ReplicatedLog`.

import KVBase
import ReplicationCore
import SimulatedHosts
import Threads

@testable import NodeRuntime
@testable import ReplicatedLog

/// Has the preconditions of `ReplicatedLog`. Its writer is a chain of events of the device's process.
final class SimulatedLog: DiskLog {
    private struct Group {
        var replica: ReplicaID
        var compacted = LogPosition()
        var last = LogPosition()
    }

    private static let retryInterval = Nanoseconds.milliseconds(50)

    var onDurable: @Sendable (Result<UInt64, DatabaseError>) -> Void = { _ in }
    var onWritten: @Sendable (Nanoseconds, Nanoseconds) -> Void = { _, _ in }
    private(set) var statistics = LogStatistics()
    private(set) var writeLatency = LogWriteLatency(endedAt: .monotonic)

    private let file: SimulatedLogFile
    private var groups: [GroupID: Group] = [:]
    private var staged: [SimulatedLogFile.Record] = []
    private var submissions: [[SimulatedLogFile.Record]] = []
    private var lastNumber: UInt64 = 0
    private var bytesInSegment = LogFormat.alignment
    private var failure: DatabaseError?
    private var isClosed = false

    init(_ file: SimulatedLogFile, _ recovered: [RecoveredGroup]) {
        self.file = file
        for one in recovered {
            groups[one.group] = Group(
                replica: one.replica, compacted: one.compacted, last: one.last)
        }
    }

    /// Including what is only staged.
    func lastPosition(of group: GroupID) -> LogPosition? { groups[group]?.last }

    // MARK: Staging

    func stageCreation(group: GroupID, replica: ReplicaID) {
        precondition(groups[group] == nil, "group \(group) already has a replica on this disk")
        stage(.created(group, replica))
        groups[group] = Group(replica: replica)
    }

    func stageRemoval(group: GroupID) {
        guard groups[group] != nil else { return }
        stage(.removed(group))
        groups[group] = nil
    }

    func stage(group: GroupID, replica: ReplicaID, persist: Persist) {
        guard var state = groups[group], state.replica == replica else {
            preconditionFailure("group \(group) has no replica \(replica) on this disk")
        }
        stage(.persist(group, persist))
        if let snapshot = persist.snapshot { (state.compacted, state.last) = (snapshot, snapshot) }
        for entry in persist.entries {
            precondition(
                entry.index > state.compacted.index && entry.index <= state.last.index.next(),
                "entry \(entry.index) of group \(group) leaves a gap after \(state.last.index)")
            state.last = LogPosition(index: entry.index, term: entry.term)
            let bytes = LogFormat.recordHeaderBytes + entry.payload.count
            bytesInSegment += bytes
            statistics.bytes += UInt64(bytes)
        }
        groups[group] = state
    }

    func release(group: GroupID, upTo position: LogPosition) {
        guard let state = groups[group], position.index > state.compacted.index else { return }
        if position.index > state.last.index {
            let cut = Persist(ticket: PersistTicket(0), snapshot: position)
            stage(group: group, replica: state.replica, persist: cut)
        }
        groups[group]?.compacted = position
    }

    func releaseAll(group: GroupID, committed: LogIndex) -> Bool {
        guard let state = groups[group], state.last.index > state.compacted.index,
            state.last.index <= committed
        else { return false }
        release(group: group, upTo: state.last)
        return true
    }

    func trim() {
        guard staged.isEmpty else { return }
        staged = groups.sortedByKey.map { .released($0.key, $0.value.compacted) }
        bytesInSegment = LogFormat.alignment
    }

    private func stage(_ record: SimulatedLogFile.Record) {
        precondition(!isClosed)
        if bytesInSegment >= file.segmentBytes { trim() }
        staged.append(record)
    }

    var mark: LogMark { file.mark }
    var hasStaged: Bool { !staged.isEmpty }
    var totalBytes: UInt64 { file.byteCount }
    var bytesSinceOldestNeeded: UInt64 { file.byteCount }
    var scrubJob: ScrubJob { { _ in true } }
    func takeWarning() -> String? { nil }

    // MARK: Writing

    func submit() throws(DatabaseError) -> UInt64? {
        if let failure { throw failure }
        guard hasStaged, submissions.count < LogWriter.queueLengthMax else { return nil }
        submissions.append(exchange(&staged, with: []))
        lastNumber += 1
        startWrite()
        return lastNumber
    }

    func probe() { startWrite() }

    func close() {
        guard !exchange(&isClosed, with: true) else { return }
        guard failure == nil, file.device.error == nil else { return file.crash() }
        file.write(Array(submissions.joined()))
        file.sync()
    }

    /// The process has died: closing the log writes nothing.
    func abandon() { isClosed = true }

    private func startWrite() {
        guard writeLatency.startedAt == nil, failure == nil else { return }
        writeLatency.startedAt = .monotonic
        let number = submissions.isEmpty ? nil : lastNumber
        file.write(Array(exchange(&submissions, with: []).joined()))
        finishWrite(through: number, after: file.device.drawLatency())
    }

    /// `number` is nil for a probe.
    private func finishWrite(through number: UInt64?, after delay: Nanoseconds) {
        file.device.process.schedule(after: delay) { [weak self] in
            guard let self, !isClosed else { return }
            guard file.device.isBlocked else { return didWrite(through: number) }
            writeLatency.obstacle = file.device.error
            finishWrite(through: number, after: Self.retryInterval)
        }
    }

    private func didWrite(through number: UInt64?) {
        let now = Instant.monotonic
        writeLatency = LogWriteLatency(
            newest: now - (writeLatency.startedAt ?? now), endedAt: now,
            endsWithProbe: number == nil)
        failure = file.device.error
        if let failure { return onDurable(.failure(failure)) }
        file.sync()
        if let number {
            statistics.batches += 1
            onDurable(.success(number))
            onWritten(.zero, writeLatency.newest)
        }
        if !submissions.isEmpty { startWrite() }
    }
}
