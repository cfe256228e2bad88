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

    /// A reading of the clock, and the work that had been timed until then.
    struct Start {
        fileprivate let cpuTime: Nanoseconds
        fileprivate let timed: Nanoseconds
    }

    private let clock: () -> Nanoseconds
    private var sampler: TurnSampler
    private var overhead = FrameOverhead()
    private var timed = Nanoseconds.zero
    /// The clock and the replication counter at the start of the current turn, or nil if it is not sampled.
    private var turn: (start: Start, otherWork: UInt64)?
    private var framesInTurn: UInt64 = 0

    /// `clock` reads the CPU time of the loop's thread.
    init(seed: UInt64, clock: @escaping () -> Nanoseconds) {
        self.clock = clock
        sampler = TurnSampler(seed: seed)
    }

    /// The factor by which to multiply the measured time of a batch of this size, or nil if it is not to be timed.
    func scale(forBytes bytes: Int) -> UInt64? { sampler.scale(forBytes: bytes) }

    func start() -> Start { Start(cpuTime: clock(), timed: timed) }

    /// Leaves out work that was timed and charged separately.
    mutating func exclude(_ time: Nanoseconds) { timed = timed + time }

    func elapsed(since start: Start) -> Nanoseconds {
        clock() - start.cpuTime - (timed - start.timed)
    }

    /// Returns the whole cost of `frames` frames whose requests took `execution`.
    mutating func finish(execution: Nanoseconds, frames: UInt64, sentBytes: Int) -> Nanoseconds {
        let time = execution + Self.sendTime(ofBytes: sentBytes)
        exclude(time)
        framesInTurn += frames
        return time + Nanoseconds(overhead.time.count * frames)
    }

    /// Call after the responses were sent. `otherWork` is a counter that rises in each turn with replication.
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
