// Spreads out background writes, so that a sync of the log never queues behind a large one.

import Glibc
import Synchronization
import Threads

/// Rate-limits background writes. A writer syncs after every `stepBytes`, and then pauses in
/// proportion to the time that the sync took. The event loop sets the limit, and any number of
/// threads obey it. Initially there is none.
///
/// It really sleeps, by the real clock, so a simulation must never set a limit.
public final class WriteRateLimiter: Sendable {
    /// The minimum write rate. Steps grow and pauses shrink on a slow device, so that syncs and
    /// pauses alone never hold a writer below it.
    private static let bytesPerSecondMin = Double(48 << 20)
    private static let grownStepBytesMax = 4 << 20
    /// The longest pause that a sync's duration can cause; `cpuPauseMax` is the same for CPU time. A paused writer
    /// notices a new limit after their sum at the latest.
    private static let pauseMax = Duration.milliseconds(20)
    private static let cpuPauseMax = Duration.milliseconds(50)

    private struct Limit {
        var stepBytes: Int
        var restPercent: Int
        var expiry: ContinuousClock.Instant
    }

    private struct State {
        var limit: Limit?
        var lastSync = Duration.zero
        var syncCount = 0

        var validLimit: Limit? { limit.flatMap { .now < $0.expiry ? $0 : nil } }
    }

    private let state = Mutex(State())

    public init() {}

    /// Sets the limit: writers sync after every `stepBytes`, and then pause for up to `restPercent` percent of the time
    /// that the sync took. The limit expires after `lifetime` unless it is set again, because the event loop may itself
    /// be waiting for a limited writer.
    public func set(stepBytes: Int, restPercent: Int, lifetime: Duration = .milliseconds(250)) {
        precondition(stepBytes > 0 && restPercent >= 0)
        let limit = Limit(stepBytes: stepBytes, restPercent: restPercent, expiry: .now + lifetime)
        state.withLock { $0.limit = limit }
    }

    /// Removes the limit, so that writers run at full speed until the next `set`.
    public func clear() { state.withLock { $0.limit = nil } }

    /// How many bytes a writer should write before its next sync; nil if no limit is in effect.
    public var stepBytes: Int? {
        state.withLock { state in
            guard let limit = state.validLimit else { return nil }
            let needed = Int(state.lastSync / .seconds(1) * Self.bytesPerSecondMin)
            return max(limit.stepBytes, min(needed, Self.grownStepBytesMax))
        }
    }

    /// The number of syncs that have been rate-limited.
    public var syncCount: Int { state.withLock { $0.syncCount } }

    /// Sleeps for the pause that the limit requires after the calling writer has synced `bytes` in `duration`. A
    /// background writer also passes the CPU time of the step, and pauses in proportion to it, regardless of the
    /// minimum rate. A worker that has a budget of its own pauses for that instead.
    public func rest(
        afterSyncing bytes: Int, in duration: Duration, computing cpuTime: Duration = .zero
    ) {
        let rest = recordSync(of: bytes, in: duration, computing: cpuTime)
        guard rest > .zero else { return }
        if let pacer = WorkerThread.pacer { return pacer.pace(at: .stepUnderLock) }
        usleep(useconds_t(rest / .microseconds(1)))
    }

    /// Records a sync, and returns the pause that must follow it.
    func recordSync(of bytes: Int, in duration: Duration, computing cpuTime: Duration = .zero)
        -> Duration
    {
        state.withLock { state in
            guard let limit = state.validLimit else { return .zero }
            state.lastSync = duration
            state.syncCount += 1
            let allowed = Duration.seconds(Double(bytes) / Self.bytesPerSecondMin) - duration
            return max(.zero, min(duration * limit.restPercent / 100, allowed, Self.pauseMax))
                + min(cpuTime * limit.restPercent / 100, Self.cpuPauseMax)
        }
    }
}
