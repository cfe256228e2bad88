// How long requests take on this node, and where the time of slow ones went.

import KVBase
import NodeCore

/// A request that was answered in this turn.
struct CompletedRequest {
    var waiter: Waiter
    var result: RequestResult

    /// Whether metrics count both requests alike, as they do most requests of one frame.
    func isLike(_ other: CompletedRequest) -> Bool {
        waiter.received == other.waiter.received && waiter.kind == other.waiter.kind
            && result == other.result
    }
}

/// The times at which a write passed each stage, for the log of slow requests.
struct WriteStages {
    var group: GroupID
    /// When the write's entry was given to the Raft core.
    var proposed: Instant
    var committed: Instant
    /// When applying the write's batch began.
    var applying: Instant
    var applied: Instant
}

/// The duration above which a request counts as slow.
struct SlowBound {
    /// The bound, or zero if no request counts as slow.
    var duration: Nanoseconds

    func isPassed(by took: Nanoseconds) -> Bool { duration > .zero && took > duration }
}

struct RequestTimes {
    /// The most slow writes per turn whose stages are logged. The others are logged without stages.
    private static let stagesMax = 64

    var slowBound: SlowBound
    private(set) var answered: [CompletedRequest] = []
    /// The runs of consecutive entries of `answered` that metrics count alike.
    private(set) var runs: [Range<Int>] = []
    /// The requests answered and the writes applied since the last call of `takeClientWork`.
    private var clientWork = 0
    /// The stages of slow writes, from applying to the end of the turn.
    private var stages: [(waiter: Waiter, stages: WriteStages)] = []
    /// When the last turn ended, and how long the loop had been busy by then.
    private(set) var turnEnd = Instant.origin
    private var busyBefore: UInt64 = 0
    private var slowestMicroseconds: UInt32 = 0

    init(slowAfter: Nanoseconds) { slowBound = SlowBound(duration: slowAfter) }

    /// Counts work for clients that is no answer of a leader: a quorum request, or an applied batch of writes.
    mutating func recordClientWork() { clientWork += 1 }

    mutating func takeClientWork() -> Int { exchange(&clientWork, with: 0) }

    // MARK: The turn

    /// Returns the earliest time at which a request that is read now can have arrived, as `Instant.microseconds`. The
    /// request may have waited while the event loop was busy with its last turn. `busyNanoseconds` is the loop's
    /// cumulative busy time.
    func arrival(at now: Instant, busyNanoseconds: UInt64) -> UInt32 {
        let busy = Nanoseconds(busyNanoseconds) - Nanoseconds(busyBefore)
        let waited = now - turnEnd <= busy ? busy : .zero
        return now.microseconds &- UInt32(truncatingIfNeeded: waited.count / 1_000)
    }

    mutating func record(_ waiter: Waiter, _ result: RequestResult, count: Int = 1) {
        let request = CompletedRequest(waiter: waiter, result: result)
        let first =
            answered.last?.isLike(request) == true ? runs.removeLast().lowerBound : answered.count
        for _ in 0..<count { answered.append(request) }
        runs.append(first..<answered.count)
    }

    /// Records the end of a turn, just before its responses are sent.
    mutating func endTurn(at now: Instant, busyNanoseconds: UInt64) {
        turnEnd = now
        busyBefore = busyNanoseconds
        for run in runs {
            let took = now.microseconds &- answered[run.lowerBound].waiter.received
            slowestMicroseconds = max(slowestMicroseconds, took)
        }
        clientWork += answered.count
    }

    mutating func forgetTurn() {
        answered.removeAll(keepingCapacity: true)
        runs.removeAll(keepingCapacity: true)
        stages.removeAll(keepingCapacity: true)
    }

    // MARK: Slow requests

    /// Returns the highest request latency since the previous call, and resets it.
    mutating func takeSlowest() -> Nanoseconds {
        defer { slowestMicroseconds = 0 }
        return .microseconds(UInt64(slowestMicroseconds))
    }

    mutating func keep(_ stages: WriteStages, of waiter: Waiter) {
        if self.stages.count < Self.stagesMax { self.stages.append((waiter, stages)) }
    }

    func stages(of waiter: Waiter) -> WriteStages? {
        stages.first {
            $0.waiter.token == waiter.token && $0.waiter.slot == waiter.slot
                && $0.waiter.generation == waiter.generation
        }?.stages
    }
}

extension Instant {
    /// The time in microseconds, truncated to 32 bits like `Waiter.received`.
    var microseconds: UInt32 { UInt32(truncatingIfNeeded: nanoseconds / 1_000) }
}

extension Waiter {
    /// Returns the time since the request arrived at this node.
    func age(at now: Instant) -> Nanoseconds { .microseconds(UInt64(now.microseconds &- received)) }
}
