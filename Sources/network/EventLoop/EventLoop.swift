import KVBase
import Threads

/// A single-threaded event loop, which owns its timers, listeners, connections and mailboxes. Only the thread that
/// calls `run` may touch it or anything made from it; other threads post to a `Mailbox`, and may read `progress`.
///
/// A loop runs once: when `run` returns, every handle is closed.
public final class EventLoop {
    /// The longest time between two iterations (turns) of a loop that is not stuck.
    public static let heartbeatInterval = Nanoseconds.milliseconds(500)

    /// Counters that other threads may read.
    public let progress = LoopProgress()

    let driver: any LoopDriver
    /// The buffer that all connections read into. Its content is valid for one callback.
    let readBuffer: UnsafeMutableRawBufferPointer
    /// The most bytes that a connection delivers in one callback.
    public static let readBytesMax = 256 << 10
    let handshakes = HandshakeScheduler()
    private var turnEndBodies: [() -> Void] = []
    /// When the first callback of the current loop iteration began; nil while the loop waits. libuv could measure busy
    /// time itself, but at the cost of two system calls per wait.
    @exclusivity(unchecked) private var workBegan: Instant?
    /// Whether `close` has begun, after which new handles are closed at once.
    private(set) var isClosing = false

    /// Creates a libuv loop. Throws `unavailable` if the system lacks file descriptors or memory.
    public convenience init() throws(DatabaseError) {
        let driver = try UVLoop()
        self.init(driver: driver)
        driver.loop = self
    }

    /// Creates a loop for a simulator, which calls `endTurn` and `close` instead of `run`.
    public init(driver: any LoopDriver) {
        self.driver = driver
        readBuffer = .allocate(byteCount: Self.readBytesMax, alignment: 4096)
    }

    deinit { close() }

    // MARK: Running

    /// Runs the loop until `stop`, and then closes every handle, which notifies each open
    /// connection's delegate.
    public func run() {
        precondition(!isClosing, "internal error: the event loop was started twice")
        startHeartbeat()
        libuv.run()
        // What the last turn's callbacks prepared still goes out.
        for body in turnEndBodies { body() }
        close()
    }

    /// Makes `run` return after the current loop iteration. Must be called on the loop's thread.
    public func stop() { driver.stop() }

    /// Closes every handle of a loop that has not run or has ended, including those that callbacks
    /// open meanwhile. It is idempotent. A callback of the loop must call `stop` instead.
    public func close() {
        guard !isClosing else { return }
        isClosing = true
        turnEndBodies = []
        driver.close()
        readBuffer.deallocate()
    }

    // MARK: Time

    /// The current time on the monotonic clock, which is read at each call (a few tens of nanoseconds). It includes
    /// time during which the machine was suspended, because leases, promises and deadlines keep running on other
    /// machines.
    public var now: Instant { Self.monotonicNow() }

    /// Reads the monotonic clock that includes time spent suspended, as `now` does. Any thread may call it.
    public static func monotonicNow() -> Instant {
        Instant(nanoseconds: Host.nanoseconds(on: .boot))
    }

    /// Reads the monotonic clock that stops while the machine is suspended, as timers and devices do. Its instants
    /// cannot be compared with instants from `now`.
    public static func runningNow() -> Instant { .monotonic }

    /// The wall-clock time in nanoseconds since 1970. It may jump, so only sequencers and displays
    /// use it.
    public static func wallClockNanoseconds() -> UInt64 { Host.nanoseconds(on: .wall) }

    /// Runs `body` on the loop's thread once `after` has passed, then every `repeating` if given.
    /// Timers have millisecond resolution and never fire early. They may be late, especially after
    /// a suspend, so use `now` to test a deadline. The loop keeps the timer until it has run or was
    /// cancelled.
    @discardableResult
    public func schedule(
        after: Nanoseconds, repeating: Nanoseconds? = nil, _ body: @escaping () -> Void
    ) -> LoopTimer {
        driver.schedule(after: after, repeating: repeating, body)
    }

    // MARK: Hooks

    /// Registers `body` to run at the end of every loop iteration, after all callbacks and before the loop waits again,
    /// so that it can send the iteration's work as one batch. Bodies run in order of registration, so a producer must
    /// register before its consumer.
    public func onTurnEnd(_ body: @escaping () -> Void) { turnEndBodies.append(body) }

    /// Creates a queue through which other threads send at most `capacity` undelivered messages to
    /// the loop. `receive` runs on the loop's thread with everything that was posted since it last
    /// ran.
    public func makeMailbox<Message: Sendable>(
        capacity: Int, _ receive: @escaping ([Message]) -> Void
    ) -> Mailbox<Message> {
        let mailbox = Mailbox<Message>(capacity: capacity)
        mailbox.attach(to: driver, receive)
        return mailbox
    }

    /// Runs `body` on the loop's thread whenever the process receives signal `number`. Daemons do not use it, because
    /// the `Daemon` module handles their signals.
    public func onSignal(_ number: Int32, _ body: @escaping () -> Void) {
        SignalWatcher.start(driver: libuv, number: number, body)
    }

    /// The number of loop iterations so far.
    public var turns: UInt64 { progress.turns }
    /// The total time that the loop has spent in callbacks rather than waiting.
    public var busyNanoseconds: UInt64 { progress.busyNanoseconds }

    // MARK: Internals

    /// The real libuv loop, for operations that a simulated loop does not support.
    var libuv: UVLoop {
        guard let driver = driver as? UVLoop else {
            preconditionFailure("internal error: this call needs a libuv loop")
        }
        return driver
    }

    /// Starts measuring the busy time of the current loop iteration, unless that has begun. Every callback calls it
    /// first.
    func beginWork() {
        if workBegan == nil { workBegan = Self.runningNow() }
    }

    /// Finishes a loop iteration: resumes waiting TLS handshakes, runs the `onTurnEnd` bodies, and updates `progress`.
    /// Only the driver calls it.
    public func endTurn() {
        beginWork()
        handshakes.endTurn(of: self)
        var index = 0
        // By index: a body may register another one.
        while index < turnEndBodies.count {
            turnEndBodies[index]()
            index += 1
        }
        progress.recordTurn(taking: workBegan.take().map { Self.runningNow() - $0 } ?? .zero)
    }

    private func startHeartbeat() {
        let interval = Self.heartbeatInterval
        var expected = Self.runningNow() + interval
        let progress = progress
        schedule(after: interval, repeating: interval) {
            let now = Self.runningNow()
            progress.recordDelay(now - expected)
            expected = now + interval
        }
    }
}
