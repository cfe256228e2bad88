// How long a disk takes to answer: every write of its log, or a probe when there is none, and a read
// through its engines.

import EventLoop
import KVBase
import ReplicatedLog
import StorageAPI
import Synchronization
import Threads

/// Measures the latency of one disk. The loop calls `measure` at every tick and never waits for the disk, because the log and
/// the reads have their own threads.
final class DiskProbes {
    /// How often an idle disk is probed.
    static let interval = Nanoseconds.seconds(1)
    /// The latency above which a disk counts as slow. It is twice a leader's longest lease; a healthy sync takes about
    /// 10 ms.
    static let slowBound = Nanoseconds.milliseconds(500)
    /// How long a log write may stall before this node transfers its leaderships on that disk itself, without waiting
    /// for a controller.
    static let handOverAfter = Nanoseconds.seconds(2)
    /// How long a log write may stall before the leaders on that disk step down without a successor.
    static let stepDownAfter = Nanoseconds.seconds(4)
    /// The time added to `handOverAfter` and `stepDownAfter` while a controller is active, since only the controller
    /// knows whether other nodes stall too.
    static let controllerGrace = Nanoseconds.seconds(8)

    /// The latency of the log, as of the last measurement.
    private(set) var logDelay = Nanoseconds.zero
    private(set) var engineDelay = Nanoseconds.zero
    /// The error that blocks the log's writes, such as a lack of space, or nil if it only waits for the device.
    private(set) var obstacle: DatabaseError?

    private let worker: WorkerThread
    private let read = ReadProbe()
    private var readAt = Instant.origin
    private var turn = 0
    private var logDelays = (sum: Nanoseconds.zero, count: UInt64(0))

    init(disk index: Int) throws(DatabaseError) {
        worker = try WorkerThread(name: "disk\(index)-probe")
    }

    var isSlow: Bool { logDelay > Self.slowBound || engineDelay > Self.slowBound }

    /// Updates the delays, and starts a probe if one is due. `now` must come from the clock that stops while the machine is
    /// suspended. `target` returns what to read.
    func measure(
        _ log: any DiskLog, now: Instant,
        target: (_ turn: Int) throws(DatabaseError) -> (any EngineSnapshot, KeyRange)
    ) throws(DatabaseError) {
        let writeLatency = log.writeLatency
        logDelay = writeLatency.delay(at: now)
        logDelays = (logDelays.sum + logDelay, logDelays.count + 1)
        obstacle = writeLatency.obstacle
        if writeLatency.wantsProbe(every: Self.interval, at: now) { log.probe() }
        engineDelay = read.delay(at: now)
        guard !read.isUnderWay, now >= readAt + Self.interval else { return }
        readAt = now
        turn += 1
        let (view, range) = try target(turn)
        let read = read
        read.begin(at: now)
        worker.submit {
            // Read errors are left to requests and scrubs. Millions of deleted records are no slow disk.
            _ = try? view.scan(range, passing: ListMerge.deletedMax) { _, _ in false }
            view.release()
            read.end()
        }
    }

    /// Returns the mean of the log's latencies that were measured since the last call.
    func takeMeanLogDelay() -> Nanoseconds {
        let (sum, count) = exchange(&logDelays, with: (.zero, 0))
        return count == 0 ? logDelay : Nanoseconds(sum.count / count)
    }

    /// Runs a short job on the probe thread.
    func submit(_ job: @escaping @Sendable () -> Void) { worker.submit(job) }

    func close() { worker.finish() }
}

/// Times the one read probe in flight, which the loop begins and the worker thread ends.
private final class ReadProbe: Sendable {
    private struct State {
        var startedAt: Instant?
        var newest = Nanoseconds.zero
    }

    private let state = Mutex(State())

    var isUnderWay: Bool { state.withLock { $0.startedAt != nil } }

    func begin(at now: Instant) { state.withLock { $0.startedAt = now } }

    func end() {
        let now = EventLoop.runningNow()
        state.withLock { state in
            if let startedAt = state.startedAt { state.newest = now - min(startedAt, now) }
            state.startedAt = nil
        }
    }

    func delay(at now: Instant) -> Nanoseconds {
        state.withLock { state in
            guard let startedAt = state.startedAt, startedAt < now else { return state.newest }
            return max(state.newest, now - startedAt)
        }
    }
}
