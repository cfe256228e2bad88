// How long a disk takes to answer: every write of its log, or a probe when there is none, and a read
// through its engines.

import EventLoop
import KVBase
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import StorageAPI
import Synchronization
import SystemdSupport
import Threads

/// Looks at one disk. Owned by the loop, which calls `measure` with every tick and never waits for the
/// disk here: the log has a thread of its own and so have the reads.
final class DiskProbes {
    /// How often an idle disk is asked.
    static let interval = Nanoseconds.seconds(1)
    /// A disk that takes longer is slow. Twice a leader's longest lease: a sync on a healthy disk takes some
    /// 10 ms.
    static let slowBound = Nanoseconds.milliseconds(500)
    /// A write of the log that is older makes this node hand its leaders over by itself: no
    /// controller did.
    static let handOverAfter = Nanoseconds.seconds(2)
    /// And one older than this makes it give them up without a successor.
    static let stepDownAfter = Nanoseconds.seconds(4)
    /// Added to both while a controller acts. Only it can tell whether the other nodes are stalled too.
    static let controllerGrace = Nanoseconds.seconds(8)

    /// As of the last look.
    private(set) var logDelay = Nanoseconds.zero
    private(set) var engineDelay = Nanoseconds.zero
    /// What the log waits for, if that is not the disk.
    private(set) var obstacle: DatabaseError?

    private let worker: WorkerThread
    private let read = ReadProbe()
    private var readAt = Instant.origin
    private var turn = 0

    init(disk index: Int) throws(DatabaseError) {
        worker = try WorkerThread(name: "disk\(index)-probe")
    }

    var isSlow: Bool { logDelay > Self.slowBound || engineDelay > Self.slowBound }

    /// Measures, and asks again what was not asked for a while. `now` is of the clock that stands still while
    /// the machine is suspended: that is no fault of the disk. `target` names what a read would read;
    /// nil when there is nothing.
    func measure(
        _ log: any DiskLog, now: Instant,
        target: (_ turn: Int) throws(DatabaseError) -> (any EngineSnapshot, KeyRange)?
    ) throws(DatabaseError) {
        let writeLatency = log.writeLatency
        logDelay = writeLatency.delay(at: now)
        obstacle = writeLatency.obstacle
        if writeLatency.wantsProbe(every: Self.interval, at: now) { log.probe() }
        engineDelay = read.delay(at: now)
        guard !read.isUnderWay, now >= readAt + Self.interval else { return }
        readAt = now
        turn += 1
        guard let (view, range) = try target(turn) else { return }
        let read = read
        read.begin(at: now)
        worker.submit {
            // Read errors are left to requests and scrubs. Millions of deleted records are no slow disk.
            _ = try? view.scan(range, passing: ListMerge.deletedMax) { _, _ in false }
            view.release()
            read.end()
        }
    }

    /// Has the thread do something short.
    func submit(_ job: @escaping @Sendable () -> Void) { worker.submit(job) }

    func close() { worker.finish() }
}

/// One read at a time; begun by the loop, ended by the worker.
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
