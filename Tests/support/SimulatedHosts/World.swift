// Virtual time, and the processes and network that live in it.

import KVBase
import SimulationKit

/// One simulation, on one thread. Its seed decides everything that happens in it.
public final class World {
    /// The true time. Each process reads its own clocks instead.
    public private(set) var now = Instant.origin
    public var random: SeededRandom
    /// A fingerprint of the times of all events, the sizes of all packets and whatever was recorded.
    public private(set) var digest: UInt64 = 0
    public private(set) var eventCount = 0
    public private(set) var processes: [SimulatedProcess] = []
    public private(set) lazy var network = SimulatedNetwork(world: self, random: networkRandom)
    private let networkRandom: SeededRandom
    private var events = EventHeap<Event>()

    private struct Event {
        let body: () -> Void
    }

    public init(seed: UInt64) {
        var random = SeededRandom(seed: seed)
        networkRandom = random.fork()
        self.random = random
    }

    public var milliseconds: UInt64 { now.nanoseconds / 1_000_000 }

    /// A process on a machine of its own, not yet started.
    public func addProcess(name: String) -> SimulatedProcess {
        let process = SimulatedProcess(world: self, name: name, index: processes.count)
        processes.append(process)
        return process
    }

    public func record(_ word: UInt64) { digest = SeededRandom.mix(digest ^ word &+ 1) }

    /// An event that belongs to no process. Events of the same instant run in the order of scheduling.
    public func schedule(after delay: Nanoseconds, _ body: @escaping () -> Void) {
        schedule(at: now + delay, body)
    }

    public func schedule(at time: Instant, _ body: @escaping () -> Void) {
        events.push(Event(body: body), at: max(time, now).nanoseconds)
    }

    /// Runs the next event; false if none is due by `deadline`.
    @discardableResult
    public func step(until deadline: Instant = .distantFuture) -> Bool {
        guard let next = events.nextTime, next <= deadline.nanoseconds, let event = events.pop()
        else { return false }
        now = Instant(nanoseconds: event.time)
        eventCount += 1
        record(event.time)
        event.payload.body()
        return true
    }

    public func run(for duration: Nanoseconds) { _ = run(timeout: duration) { false } }

    /// Checks `isDone` first and after every event. False if the time ran out.
    public func run(timeout: Nanoseconds, until isDone: () -> Bool) -> Bool {
        let deadline = now + timeout
        while !isDone() {
            guard step(until: deadline) else {
                now = max(now, deadline)
                return false
            }
        }
        return true
    }

    /// Crashes all processes and drops all events. Without it, the world is never freed.
    public func shutDown() {
        for process in processes { process.crash() }
        network.shutDown()
        processes = []
        while events.pop() != nil {}
    }
}

extension SeededRandom {
    mutating func duration(upTo limit: Nanoseconds) -> Nanoseconds {
        Nanoseconds(below(limit.count + 1))
    }
}
