// Measures the CPU time of frames of requests, in a sample of the event loop's turns.

import KVBase
import NodeCore

struct FrameTimer {
    private static let sentBytesPerNanosecond: UInt64 = 2

    /// Estimates the CPU time to send `bytes`, which cannot be measured because the socket sends many responses at
    /// once.
    static func sendTime(ofBytes bytes: Int) -> Nanoseconds {
        Nanoseconds(UInt64(bytes) / sentBytesPerNanosecond)
    }

    /// The start of a measurement: the thread's CPU time, and the total time that had been charged separately until
    /// then.
    struct Start {
        fileprivate let cpuTime: Nanoseconds
        fileprivate let timed: Nanoseconds
    }

    private let clock: () -> Nanoseconds
    private var sampler: TurnSampler
    private var overhead = FrameOverhead()
    private var timed = Nanoseconds.zero
    /// The CPU clock and the `otherWork` counter of `endTurn` at the start of the current turn, or nil if the turn is
    /// not sampled.
    private var turn: (start: Start, otherWork: UInt64)?
    private var framesInTurn: UInt64 = 0

    /// Creates a timer whose `clock` reads the CPU time of the event loop's thread. `seed` determines which turns are
    /// sampled.
    init(seed: UInt64, clock: @escaping () -> Nanoseconds) {
        self.clock = clock
        sampler = TurnSampler(seed: seed)
    }

    /// Returns the factor that extrapolates the measured time of a batch of `bytes` request bytes to the batches that
    /// are not sampled, or nil if the batch is not to be timed.
    func scale(forBytes bytes: Int) -> UInt64? { sampler.scale(forBytes: bytes) }

    func start() -> Start { Start(cpuTime: clock(), timed: timed) }

    /// Excludes `time`, which was charged separately, from the measurements that are in progress.
    mutating func exclude(_ time: Nanoseconds) { timed = timed + time }

    func elapsed(since start: Start) -> Nanoseconds {
        clock() - start.cpuTime - (timed - start.timed)
    }

    /// Returns the CPU time to charge for `frames` request frames: the `execution` time of their requests, plus
    /// estimates for sending `sentBytes` and for the overhead of each frame.
    mutating func finish(execution: Nanoseconds, frames: UInt64, sentBytes: Int) -> Nanoseconds {
        let time = execution + Self.sendTime(ofBytes: sentBytes)
        exclude(time)
        framesInTurn += frames
        return time + Nanoseconds(overhead.time.count * frames)
    }

    /// Updates the estimated overhead per frame if the turn was sampled and only served requests, and decides whether
    /// to sample the next turn. Call it after the responses were sent. `otherWork` is a counter that rises in each turn
    /// with other work, such as replication.
    mutating func endTurn(otherWork: UInt64, now: Instant) {
        if let turn, turn.otherWork == otherWork, framesInTurn > 0 {
            let remainder = elapsed(since: turn.start)
            overhead.observe(remainder, frames: framesInTurn)
        }
        framesInTurn = 0
        sampler.beginTurn(now: now)
        turn = sampler.isSampled ? (start(), otherWork) : nil
    }
}
