// A loop timer on a simulated clock.

import EventLoop
import KVBase

/// Like libuv's: never early by the process's own clock, and up to a millisecond late.
final class SimulatedTimer: ScheduledTimer {
    private static let resolution = Nanoseconds.milliseconds(1)

    private let scheduler: Scheduler
    private let interval: Nanoseconds?
    private var work: Scheduler.Work?
    private var deadline = Instant.origin

    init(
        scheduler: Scheduler, after delay: Nanoseconds, repeating interval: Nanoseconds?,
        _ body: @escaping () -> Void
    ) {
        self.scheduler = scheduler
        self.interval = interval.map { max($0, Self.resolution) }
        deadline = clock.monotonic + delay
        arm { self.fire(body) }
    }

    func restart(after delay: Nanoseconds) {
        precondition(interval != nil)
        guard let work, let action = scheduler.take(work) else { return }
        deadline = clock.monotonic + max(delay, Nanoseconds(1))
        arm(action)
    }

    func cancel() { if let work { scheduler.take(work) } }

    private var clock: SimulatedClock { scheduler.process.clock }

    private func arm(_ action: @escaping () -> Void) {
        // Timers of the same millisecond fire together, in the order in which they were set.
        let tick = Nanoseconds.milliseconds((deadline - .origin).millisecondsRoundedUp)
        let wait = deadline > clock.monotonic ? clock.time(until: .origin + tick) : .zero
        work = scheduler.schedule(after: wait + SimulatedLoop.latency, on: .loop, action)
    }

    private func fire(_ body: @escaping () -> Void) {
        // The clock may have been slowed down meanwhile.
        guard deadline <= clock.monotonic else { return arm { self.fire(body) } }
        if let interval {
            // libuv counts from the start of the current millisecond.
            let now = clock.monotonic.nanoseconds
            deadline = Instant(nanoseconds: now - now % Self.resolution.count) + interval
            arm { self.fire(body) }
        }
        body()
    }
}
