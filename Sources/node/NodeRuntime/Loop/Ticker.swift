import EventLoop
import KVBase
import NodeCore

/// Runs the node's tick as rarely as its `TickSchedule` allows, so that an idle node uses little CPU time.
final class Ticker {
    private let loop: EventLoop
    @exclusivity(unchecked) private var schedule: TickSchedule
    private var timer: LoopTimer?

    init(_ loop: EventLoop, pauseMin: Nanoseconds) {
        (self.loop, schedule) = (loop, TickSchedule(pauseMin: pauseMin))
    }

    /// Starts calling `tick` repeatedly on the event loop. `tick` returns the time at which it next has work.
    func start(_ tick: @escaping () -> Instant) {
        timer = loop.schedule(after: .zero, repeating: TickSchedule.pauseMax) { [unowned self] in
            schedule.begin(at: loop.now)
            let nextWork = tick()
            timer?.restart(after: schedule.end(work: nextWork) - loop.now)
        }
    }

    /// Brings the next tick forward to about `time`, unless it comes sooner anyway.
    func expectWork(at time: Instant) {
        if let next = schedule.hurry(for: time) { timer?.restart(after: next - loop.now) }
    }
}
