// A router's response history: recent statistics, and the last day's delays and errors.
//
// Sampled periodically from the metric counters, so it adds no cost per request.

import KVBase
import Metrics
import RouterCore

struct ResponseHistory: Sendable {
    /// The interval that one entry of `troubles` covers, in milliseconds.
    static let step: UInt64 = 300_000
    static let stepsMax: UInt64 = 288

    struct Counts: Equatable, Sendable {
        var commands: UInt64 = 0
        /// Commands that failed through no fault of their client.
        var errors: UInt64 = 0
        var slow: UInt64 = 0
        /// The number of commands in each bucket of a `DurationHistogram`.
        var durations = [UInt64](repeating: 0, count: DurationHistogram.boundCount + 1)

        static func - (left: Counts, earlier: Counts) -> Counts {
            Counts(
                commands: left.commands &- earlier.commands, errors: left.errors &- earlier.errors,
                slow: left.slow &- earlier.slow,
                durations: zip(left.durations, earlier.durations).map { $0 &- $1 })
        }
    }

    struct Trouble: Equatable, Sendable {
        /// The start of the five-minute interval, in milliseconds since 1970.
        var at: UInt64
        var slow: UInt64
        var errors: UInt64
    }

    /// The totals since the router started. `newer` and `older` are their values at the last two calls of `turn`.
    private var sum = Counts()
    private var newer = Counts()
    private var older = Counts()
    /// The five-minute intervals of the last day that had slow or failed commands, oldest first.
    private(set) var troubles: [Trouble] = []
    /// The time that `troubles` covers.
    private(set) var troublesSpan = Nanoseconds.zero

    /// The counts of the current and the previous reporting period, that is, since the second to last `turn`.
    var recent: Counts { sum - older }

    /// Records the totals since the start, which was `uptime` ago. `clock` is in milliseconds since 1970.
    mutating func record(_ counts: Counts, uptime: Nanoseconds, clock: UInt64) {
        let (added, at) = (counts - sum, clock / Self.step * Self.step)
        sum = counts
        troublesSpan = min(uptime, .milliseconds(Self.step * Self.stepsMax))
        // Also remove entries that a wrong clock has dated in the future.
        troubles.removeAll { $0.at > at || at - $0.at >= Self.step * Self.stepsMax }
        guard added.slow > 0 || added.errors > 0 else { return }
        if troubles.last?.at != at { troubles.append(Trouble(at: at, slow: 0, errors: 0)) }
        troubles[troubles.count - 1].slow += added.slow
        troubles[troubles.count - 1].errors += added.errors
    }

    /// Starts a new reporting period, which drops the older of the two periods in `recent`.
    mutating func turn() { (older, newer) = (newer, sum) }
}

extension ResponseHistory.Counts {
    init(_ statistics: RouterStatistics, _ histograms: [DurationHistogram]) {
        self.init(commands: statistics.commandCount)
        for operation in OperationClass.allCases {
            slow += statistics.slowCount(operation)
            for result in [CommandResult.unknown, .unavailable, .overloaded, .failed] {
                errors += statistics[operation, result]
            }
        }
        for histogram in histograms {
            durations = zip(durations, histogram.snapshot().buckets).map { $0 &+ $1 }
        }
    }
}
