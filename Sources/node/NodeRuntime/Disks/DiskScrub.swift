// The check of one disk's data at rest: it finds damage in data that no request reads.
//
// It runs on a thread of its own and reads what the disk's scheduler grants. The time of the last success
// outlives the process in the file `scrub` of the data directory.

import EventLoop
import Glibc
import KVBase
import NodeCore
import ReplicatedLog
import StorageAPI
import Synchronization
import Threads
import WireProtocol

final class DiskScrub: ScrubRateLimiter {
    enum Outcome: Sendable {
        case whole
        case stopped
        /// The scrub found damage: in the log if `inLog`, and otherwise in an engine.
        case damaged(DatabaseError, inLog: Bool)
        /// The data could not be read, so it is unknown whether it is damaged.
        case unreadable(DatabaseError)
    }

    /// What the scrub thread is currently doing.
    private enum Phase { case idle, resting, reading, checking }

    /// What the scrub thread reports to the scheduler.
    private struct Usage: Sendable {
        var bytes: Int
        var wantsGrant: Bool
    }

    private struct State {
        var phase = Phase.idle
        var outcome: Outcome?
        var doneBytes: UInt64 = 0
        var totalBytes: UInt64 = 0
        /// The bytes that all scrubs have read since the process started.
        var allBytes: UInt64 = 0
        /// The number of completed reads, which `progress` reports to the watchdog.
        var steps: UInt64 = 0
        /// The size of the last grant; 0 while the thread waits for the next.
        var grantedBytes = 0
        /// The bytes that were read but not yet charged to the scheduler.
        var usedBytes = 0
        var usage: Mailbox<Usage>?
        /// Whether the loop has cancelled the scrub.
        var isCancelled = false
        var isClosed = false
        var record: ScrubRecord
        var isRunning = false

        var shouldStop: Bool { isCancelled || isClosed }
    }

    private let directory: String
    private let worker: WorkerThread
    private let state: Mutex<State>
    /// Signalled after a grant, and when the scrub should stop.
    private let wakeUp = Semaphore()

    /// Starts the thread, and reads or creates the record of earlier scrubs. It blocks.
    init(disk index: Int, directory: String, budget: WorkerBudget) throws(DatabaseError) {
        self.directory = directory
        worker = try budget.makeThread(name: "disk\(index)-scrub")
        state = Mutex(State(record: ScrubRecord.open(in: directory)))
    }

    // MARK: The loop's side

    /// Connects the scrub to the disk's scheduler, which grants and is charged for its reads. Call it before the first
    /// `start`.
    func attach(_ loop: EventLoop, _ scheduler: DiskScheduler) {
        let mailbox = loop.makeMailbox(capacity: 1 << 16) { [unowned self] (reports: [Usage]) in
            for usage in reports {
                scheduler.charge(.scrub, bytes: usage.bytes)
                guard usage.wantsGrant else { continue }
                scheduler.request(.scrub) { [self] grant in wake { $0.grantedBytes = grant.bytes } }
            }
        }
        state.withLock { $0.usage = mailbox }
    }

    /// Starts a scrub of the log and engines, or returns false if one is running or the disk is closed. `ended` is
    /// called on the scrub's thread.
    func start(
        _ engines: [any StorageEngine], _ log: @escaping DiskLog.ScrubJob, totalBytes: UInt64,
        ended: @escaping @Sendable () -> Void
    ) -> Bool {
        let starts = state.withLock { state in
            guard !state.isRunning, !state.isClosed else { return false }
            state.isRunning = true
            state.isCancelled = false
            state.outcome = nil
            state.doneBytes = 0
            state.totalBytes = totalBytes
            return true
        }
        guard starts else { return false }
        worker.submit { [self] in
            let outcome = run(engines, log)
            returnGrant(wantsNext: false)
            state.withLock { state in
                state.isRunning = false
                state.phase = .idle
                state.outcome = outcome
            }
            ended()
        }
        return true
    }

    /// Asks the running scrub to stop soon. It then counts as incomplete.
    func cancel() {
        if isRunning { wake { $0.isCancelled = true } }
    }

    /// Stops the running scrub and waits for its thread to end. No scrub can start afterwards.
    func close() {
        wake { $0.isClosed = true }
        worker.finish()
    }

    private func wake(after change: (inout State) -> Void) {
        state.withLock { change(&$0) }
        wakeUp.signal()
    }

    // MARK: Looking

    var outcome: Outcome? { state.withLock { $0.outcome } }
    var record: ScrubRecord { state.withLock { $0.record } }
    var isRunning: Bool { state.withLock { $0.isRunning } }
    /// The bytes that all scrubs of this disk have read since the process started.
    var allBytes: UInt64 { state.withLock { $0.allBytes } }

    /// A counter that rises while the thread computes. It is nil while the thread rests or waits for the disk, which is no
    /// reason for the watchdog to restart the node.
    var progress: UInt64? { state.withLock { $0.phase == .checking ? $0.steps : nil } }

    var status: ScrubStatus {
        state.withLock { state in
            var (word, finding) = (ScrubStatus.State.idle, "")
            switch state.outcome {
            case nil: if state.isRunning { word = .running }
            case .whole: word = .passed
            case .stopped:
                (word, finding) = (
                    .incomplete, "the disk scrub (checksum verification) was interrupted"
                )
            case .damaged(let error, _): (word, finding) = (.damaged, error.message)
            case .unreadable(let error): (word, finding) = (.incomplete, error.message)
            }
            return ScrubStatus(
                path: directory, state: word, doneBytes: state.doneBytes,
                totalBytes: max(state.totalBytes, state.doneBytes),
                lastSuccess: state.record.succeeded, finding: finding)
        }
    }

    // MARK: The thread's side

    private func run(_ engines: [any StorageEngine], _ log: DiskLog.ScrubJob) -> Outcome {
        state.withLock { $0.phase = .checking }
        var inLog = true
        do throws(DatabaseError) {
            guard try log(self) else { return .stopped }
            inLog = false
            for engine in engines {
                guard try engine.scrub(self) else { return .stopped }
            }
            let record = ScrubRecord(
                opened: record.opened, succeeded: EventLoop.wallClockNanoseconds() / 1_000_000_000)
            state.withLock { $0.phase = .reading }
            try record.write(to: directory)
            state.withLock { $0.record = record }
            return .whole
        } catch {
            // The device cannot read back what it took.
            let unreadable = String(cString: strerror(EIO))
            let isDamage = error.fault == .damaged || error.message.contains(unreadable)
            return isDamage ? .damaged(error, inLog: inLog) : .unreadable(error)
        }
    }

    func willRead(_ bytes: Int) -> Bool {
        let isUsedUp = state.withLock { state in
            state.phase = .resting
            return state.usedBytes >= state.grantedBytes
        }
        WorkerThread.pacer?.pace(at: isUsedUp ? .end : .step)
        if isUsedUp {
            returnGrant(wantsNext: true)
            while state.withLock({ $0.grantedBytes == 0 && !$0.shouldStop }) { wakeUp.wait() }
            WorkerThread.pacer?.resume()
        }
        return state.withLock { state in
            state.phase = .reading
            return !state.shouldStop
        }
    }

    func didRead(_ bytes: Int) {
        state.withLock { state in
            state.doneBytes += UInt64(bytes)
            state.allBytes += UInt64(bytes)
            state.usedBytes += bytes
            state.steps += 1
            state.phase = .checking
        }
    }

    private func returnGrant(wantsNext: Bool) {
        let (mailbox, bytes) = state.withLock { state in
            state.phase = .resting
            state.grantedBytes = 0
            return (state.usage, exchange(&state.usedBytes, with: 0))
        }
        _ = mailbox?.post(Usage(bytes: bytes, wantsGrant: wantsNext))
    }
}

/// The times of a data directory's scrubs, kept across restarts.
struct ScrubRecord: Hashable, Sendable {
    /// When the directory was first opened by a release that scrubs, in seconds since 1970.
    var opened: UInt64
    /// When a scrub last found no damage, in seconds since 1970, or 0 if none has.
    var succeeded: UInt64

    /// The time from which the scrub period is counted.
    var since: UInt64 { max(opened, succeeded) }

    /// Whether the last success is at least `period` seconds from `now`, in either direction, since the clock may have
    /// been ahead then.
    func isOver(_ period: UInt64, now: UInt64) -> Bool {
        max(now, succeeded) - min(now, succeeded) >= period
    }

    private static func path(in directory: String) -> String { directory + "/scrub" }

    /// Reads the record, or creates one if none is readable. A failed write, as on a full disk, is ignored: the next
    /// successful scrub writes it.
    static func open(in directory: String) -> ScrubRecord {
        if let bytes = try? DurableFile.read(path(in: directory)) {
            let known = try? ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                ScrubRecord(opened: try reader.readUInt64(), succeeded: try reader.readUInt64())
            }
            if let known { return known }
        }
        let record = ScrubRecord(
            opened: EventLoop.wallClockNanoseconds() / 1_000_000_000, succeeded: 0)
        try? record.write(to: directory)
        return record
    }

    func write(to directory: String) throws(DatabaseError) {
        var writer = ByteWriter()
        writer.write(opened)
        writer.write(succeeded)
        try DurableFile.replace(Self.path(in: directory), with: writer.bytes)
    }
}
