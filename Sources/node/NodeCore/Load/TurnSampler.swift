import KVBase

/// Chooses the event loop turns to time. Reading the CPU clock is a system call, so a busy loop times a random sample.
public struct TurnSampler: Sendable {
    private static let period = Nanoseconds.milliseconds(100)
    private static let samplesPerPeriod: UInt64 = 50
    /// Frames of at least this size are always timed: sampling would miss or overrate them, and the overhead is small.
    private static let largeFrameBytes = 16 << 10

    private var generator: SeededRandom
    private var periodStart = Instant.origin
    private var turns: UInt64 = 0
    private var interval: UInt64 = 1
    public private(set) var isSampled = false

    public init(seed: UInt64) { generator = SeededRandom(seed: seed) }

    public mutating func beginTurn(now: Instant) {
        turns += 1
        let elapsed = now - periodStart
        if elapsed >= Self.period {
            interval = 1 + turns * Self.period.count / elapsed.count / Self.samplesPerPeriod
            (periodStart, turns) = (now, 0)
        }
        isSampled = generator.chance(1, in: interval)
    }

    /// Returns the factor by which to multiply the measured time of a batch of this size, or nil if it is not to be
    /// timed.
    public func scale(forBytes bytes: Int) -> UInt64? {
        bytes >= Self.largeFrameBytes ? 1 : isSampled ? interval : nil
    }
}

/// The CPU time that a frame costs besides executing its requests: waking up, receiving and sending.
public struct FrameOverhead: Sendable {
    /// The number of turns that the moving average in `time` roughly covers.
    private static let memory: UInt64 = 32
    /// A timer may have run in the same turn, so one turn counts as at most this multiple of the average.
    private static let outlierFactor: UInt64 = 3

    public private(set) var time = Nanoseconds.microseconds(10)

    public init() {}

    /// Updates the average overhead per frame from a turn without replication. `remainder` is the turn's CPU time
    /// outside the timed work, and `frames` the number of frames that it handled.
    public mutating func observe(_ remainder: Nanoseconds, frames: UInt64) {
        guard frames > 0, remainder > .zero else { return }
        let sample = min(remainder.count / frames, Self.outlierFactor * max(time.count, 1_000))
        time = Nanoseconds((time.count * (Self.memory - 1) + sample) / Self.memory)
    }
}
