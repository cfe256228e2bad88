// Calls, times and errors by command, for INFO commandstats.

import KVBase

struct CommandStatistics {
    enum Outcome {
        case succeeded, failed
        /// Refused before it ran, which does not count as a call.
        case rejected
    }

    struct Totals {
        var calls: UInt64 = 0
        var time = Nanoseconds.zero
        var rejected: UInt64 = 0
        var failed: UInt64 = 0

        fileprivate mutating func add(_ other: Totals) {
            calls += other.calls
            time.count &+= other.time.count
            rejected += other.rejected
            failed += other.failed
        }
    }

    /// The totals, indexed by command ID.
    private var totals = [Totals](repeating: Totals(), count: CommandTable.idCount)

    mutating func record(_ id: CommandID, _ outcome: Outcome, took time: Nanoseconds) {
        totals[Int(id.rawValue)].add(
            outcome == .rejected
                ? Totals(rejected: 1)
                : Totals(calls: 1, time: time, failed: outcome == .failed ? 1 : 0))
    }

    /// The totals of a command that clients can name, including the internal forms in which it runs.
    subscript(id: CommandID) -> Totals {
        CommandTable.forms(of: id).reduce(into: Totals()) { $0.add(totals[Int($1.rawValue)]) }
    }
}
