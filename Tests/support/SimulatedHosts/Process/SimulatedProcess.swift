// A process that can be started, paused and killed.

import EventLoop
import KVBase
import Threads

/// One program on its own machine. The object, its address and its clocks outlive restarts.
public final class SimulatedProcess {
    public enum Exit: Sendable {
        /// By `EventLoop.stop`; the loop has closed its connections.
        case stopped
        case crashed
    }

    public let world: World
    public let name: String
    /// Its IP address.
    public let host: String
    public let clock: SimulatedClock
    /// How often it has been started.
    public private(set) var incarnation = 0
    /// A job of a worker thread takes up to this long.
    public var workerDelayMax = Nanoseconds.milliseconds(2)
    /// Models a contended CPU: the loop waits up to this long after every turn, so most turns have many events.
    public var turnDelayMax = Nanoseconds.zero
    let index: Int
    var random: SeededRandom
    private var current: (scheduler: Scheduler, loop: EventLoop)?
    private var exitHandlers: [(Exit) -> Void] = []
    private var stalls: [(prefix: String, end: Instant)] = []

    init(world: World, name: String, index: Int) {
        self.world = world
        self.name = name
        self.index = index
        host = "10.0.\(index / 250).\(index % 250 + 1)"
        random = world.random.fork()
        clock = SimulatedClock(
            world: world, uptime: .seconds(3_600) + world.random.duration(upTo: .seconds(86_400)))
    }

    public func address(port: UInt16) -> SocketAddress { SocketAddress(host: host, port: port) }

    public var isRunning: Bool { current?.scheduler.isAlive ?? false }
    public var isPaused: Bool { current?.scheduler.isPaused ?? false }

    /// Use it only in the process's own events, or within `perform`.
    public var loop: EventLoop {
        guard let current else { preconditionFailure("\(name) is not running") }
        return current.loop
    }

    // MARK: Lifecycle

    /// Runs `main` with a new event loop. If it throws, the process crashes.
    @discardableResult
    public func start<Value, Failure: Error>(
        _ main: (EventLoop) throws(Failure) -> Value
    ) throws(Failure) -> Value {
        precondition(current == nil, "\(name) is already running")
        incarnation += 1
        let scheduler = Scheduler(process: self)
        let driver = SimulatedLoop(scheduler: scheduler)
        let loop = EventLoop(driver: driver)
        current = (scheduler, loop)
        scheduler.endTurn = { [self] in
            loop.endTurn()
            if driver.isStopping, scheduler.isAlive { exit(.stopped) }
        }
        do {
            return try perform { () throws(Failure) in try main(loop) }
        } catch {
            crash()
            throw error
        }
    }

    /// Runs `handler` once, when this incarnation ends. After a crash its loop, connections and workers
    /// ignore all calls, so the handler can close things just to free them.
    public func onExit(_ handler: @escaping (Exit) -> Void) { exitHandlers.append(handler) }

    /// SIGKILL. Within an event of this process, the rest of that event runs but sends and schedules nothing.
    public func crash() { current?.scheduler.kill { [self] in exit(.crashed) } }

    /// SIGSTOP. Its clocks go on, and its kernel still accepts connections and buffers bytes.
    public func pause() { current?.scheduler.isPaused = true }

    /// Pauses it together with its clocks, as a hypervisor can, so that it cannot tell that time has passed.
    public func pauseWithClocks() {
        guard isRunning else { return }
        pause()
        clock.stop()
    }

    public func resume() {
        clock.resume()
        current?.scheduler.isPaused = false
    }

    private func exit(_ exit: Exit) {
        clock.resume()
        current?.loop.close()
        for handler in exchange(&exitHandlers, with: []) { handler(exit) }
        current?.scheduler.kill {}
        stalls = []
        _ = exchange(&current, with: nil)
    }

    // MARK: Running code

    /// Runs `body` now, like a callback of the loop: the turn ends in a later event.
    @discardableResult
    public func perform<Value, Failure: Error>(
        _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        guard let scheduler = current?.scheduler else { return try inspect(body) }
        scheduler.requestTurn()
        return try scheduler.enter(body)
    }

    /// Runs `body` with this process's clocks, but causes no turn: for reading its state.
    public func inspect<Value, Failure: Error>(
        _ body: () throws(Failure) -> Value
    ) throws(Failure) -> Value {
        try Host.run(on: self, body)
    }

    /// An event off the loop, such as a disk completion. A pause holds it and an exit drops it.
    public func schedule(after delay: Nanoseconds, _ body: @escaping () -> Void) {
        current?.scheduler.schedule(after: delay, on: .background, body)
    }

    /// Makes the current loop callback take `duration` longer. Does nothing off the loop.
    public func spend(_ duration: Nanoseconds) {
        if current?.scheduler.isOnLoop == true { clock.spend(duration) }
    }

    /// Worker threads whose name begins with `prefix` finish no job for `duration`, or until the exit.
    public func stallWorkers(prefix: String, for duration: Nanoseconds) {
        stalls.removeAll { $0.end <= world.now || $0.prefix == prefix }
        stalls.append((prefix, world.now + duration))
    }

    func isStalled(worker name: String) -> Bool {
        stalls.contains { world.now < $0.end && name.hasPrefix($0.prefix) }
    }
}

extension SimulatedProcess: VirtualHost {
    public func nanoseconds(on kind: Host.Clock) -> UInt64 {
        kind == .wall ? clock.wall : clock.monotonic.nanoseconds
    }

    public func randomSeed() -> UInt64 { random.next() }

    public func makeWorker(name: String) -> any VirtualWorker {
        guard let current else { preconditionFailure("\(self.name) is not running") }
        return SimulatedWorker(name: name, scheduler: current.scheduler)
    }
}
