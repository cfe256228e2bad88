// Measures the CPU time and duration of serving one page of a list, across the threads that work on it.

import EventLoop
import KVBase

struct PageTimer: Sendable {
    private let clock: @Sendable () -> Nanoseconds
    private var start: (cpuTime: Nanoseconds, at: Instant)
    private var call = CommandCosts.Call(name: "(scan)", cpuTime: .zero, duration: .zero)

    /// Starts the timer. `clock` reads the CPU time of the calling thread.
    init(_ clock: @escaping @Sendable () -> Nanoseconds) {
        self.clock = clock
        start = (clock(), EventLoop.monotonicNow())
    }

    /// Adds the time since the start or `resume`. Call it on the thread that started or resumed the timer.
    mutating func pause() {
        call.cpuTime = call.cpuTime + (clock() - start.cpuTime)
        call.duration = call.duration + (EventLoop.monotonicNow() - start.at)
    }

    mutating func resume() { start = (clock(), EventLoop.monotonicNow()) }

    func finish(sentBytes: Int) -> CommandCosts.Call {
        var timer = self
        timer.pause()
        var call = timer.call
        call.cpuTime = call.cpuTime + FrameTimer.sendTime(ofBytes: sentBytes)
        return call
    }
}
