import KVBase

/// Measures the CPU time of evaluations on the event loop. Reading the thread's CPU clock takes a system call, which
/// would add a tenth to a short command. A brief evaluation has hardly waited, so its duration counts instead.
struct EvaluationTimer {
    /// The longest evaluation that is measured by its duration, and the longest time for which a reading of the CPU clock
    /// is extrapolated. It therefore bounds the error of a measurement.
    static let brief = Nanoseconds.microseconds(50)

    private let cpuClock: @Sendable () -> Nanoseconds
    /// The last reading of the CPU clock, and the time at which it was taken.
    private var reading: (cpuTime: Nanoseconds, time: Nanoseconds)?
    private var began = Nanoseconds.zero

    init(cpuClock: @escaping @Sendable () -> Nanoseconds) { self.cpuClock = cpuClock }

    /// Starts a measurement. `time` is a reading of the monotonic clock, here and in `stop`.
    mutating func start(at time: Nanoseconds) {
        began = time
        if let reading, time - reading.time <= Self.brief { return }
        reading = (cpuClock(), time)
    }

    /// Returns the CPU time since `start`. It is zero if the thread has no CPU clock, as in a simulation.
    mutating func stop(at time: Nanoseconds) -> Nanoseconds {
        guard let last = reading, last.cpuTime > .zero else { return .zero }
        guard time - began > Self.brief else { return time - began }
        let cpuTime = cpuClock()
        reading = (cpuTime, time)
        return cpuTime - min(cpuTime, last.cpuTime + (began - last.time))
    }
}
