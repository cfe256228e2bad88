import KVBase
import Synchronization

/// Counters of one loop, written by its thread once per turn and readable from every thread.
public final class LoopProgress: Sendable {
    private let turnCount = Atomic<UInt64>(0)
    private let busyCount = Atomic<UInt64>(0)
    private let delayMax = Atomic<UInt64>(0)

    init() {}

    /// The number of loop iterations so far. A loop that is not stuck iterates at least every
    /// `EventLoop.heartbeatInterval`, even with nothing to do.
    public var turns: UInt64 { turnCount.load(ordering: .relaxed) }

    /// Nanoseconds that the loop spent in callbacks rather than waiting.
    public var busyNanoseconds: UInt64 { busyCount.load(ordering: .relaxed) }

    /// Returns the longest delay of the loop's heartbeat timer since the last call, and resets it. The delay shows how
    /// long a request may have had to wait for the loop.
    public func takeDelayMax() -> Nanoseconds {
        Nanoseconds(delayMax.exchange(0, ordering: .relaxed))
    }

    func recordTurn(taking time: Nanoseconds) {
        turnCount.store(turnCount.load(ordering: .relaxed) &+ 1, ordering: .relaxed)
        busyCount.store(busyNanoseconds &+ time.count, ordering: .relaxed)
    }

    func recordDelay(_ delay: Nanoseconds) { delayMax.max(delay.count, ordering: .relaxed) }
}
