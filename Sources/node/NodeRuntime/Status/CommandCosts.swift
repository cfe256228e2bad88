import KVBase
import LeaderCommands
import NodeCore
import TelemetryCore

/// The calls and CPU time of each command, in the current period and the previous one.
struct CommandCosts {
    struct Call {
        /// The command's name, with the hex digest for a script. It is never client text, so JSON needs no escapes.
        var name: String
        var outcome = CommandRun.Outcome.succeeded
        var cpuTime: Nanoseconds
        /// The time that the command ran, excluding waits in the queue and for replication.
        var duration: Nanoseconds
    }

    /// The kinds of work whose CPU time cannot be attributed to a single command.
    enum SharedWork {
        case requests, replication
    }

    struct Line: Sendable {
        let name: String
        var calls: UInt64 = 0
        var errors: UInt64 = 0
        var aborts: UInt64 = 0
        var cpuTime = Nanoseconds.zero
        /// The durations of the calls, in microseconds.
        var durations = LatencyHistogram()

        var json: String {
            "{\"name\":\"\(name)\",\"calls\":\(calls),\"errors\":\(errors),\"aborts\":\(aborts)"
                + ",\"cpu_ns\":\(cpuTime.count),\"p99_us\":\(durations.percentile(perMille: 990) ?? 0)}"
        }

        mutating func add(_ call: Call) {
            calls += 1
            errors += call.outcome == .failed ? 1 : 0
            aborts += call.outcome == .aborted ? 1 : 0
            cpuTime = cpuTime + call.cpuTime
            durations.add(call.duration.count / 1_000)
        }

        fileprivate func merged(with other: Line) -> Line {
            var sum = Line(
                name: name, calls: calls + other.calls, errors: errors + other.errors,
                aborts: aborts + other.aborts, cpuTime: cpuTime + other.cpuTime,
                durations: durations)
            sum.durations.merge(other.durations)
            return sum
        }
    }

    /// The most command names tracked per period. The limit is needed because an application that builds its scripts
    /// from data has a new name for each call.
    static let namesMax = 1_000

    private var current: [String: Line] = [:]
    private var previous: [String: Line] = [:]
    /// Cumulative CPU time by command. Scripts share one counter, so generated ones create no new metric series.
    private var cpuTimes = CPUCounters<String>()
    /// CPU time of shared work that is not in `cpuTimes` yet. Adding it per frame would cost 0.5 % of the CPU.
    private var shared = (requests: Nanoseconds.zero, replication: Nanoseconds.zero)

    mutating func add(_ time: Nanoseconds, for work: SharedWork) {
        switch work {
        case .requests: shared.requests = shared.requests + time
        case .replication: shared.replication = shared.replication + time
        }
    }

    /// Returns the cumulative CPU time of each command, and of shared work under the names `(requests)` and
    /// `(replication)`.
    mutating func counters() -> CPUCounters<String> {
        cpuTimes.add(exchange(&shared.requests, with: .zero), to: "(requests)")
        cpuTimes.add(exchange(&shared.replication, with: .zero), to: "(replication)")
        return cpuTimes
    }

    mutating func add(_ call: Call) {
        prepareLine(call.name, adding: call.cpuTime)
        current[call.name, default: Line(name: call.name)].add(call)
    }

    /// Adds the totals of several calls of one command to the current period.
    mutating func add(_ line: Line) {
        prepareLine(line.name, adding: line.cpuTime)
        current[line.name] = current[line.name]?.merged(with: line) ?? line
    }

    /// Adds `time` to the command's cumulative CPU time. If `name` is new and the period already has `namesMax` names,
    /// drops the half that used the least CPU.
    private mutating func prepareLine(_ name: String, adding time: Nanoseconds) {
        cpuTimes.add(time, to: String(name.prefix { $0 != " " }))
        if current.count >= Self.namesMax, current[name] == nil {
            for line in Self.sorted(current).dropFirst(Self.namesMax / 2) {
                current[line.name] = nil
            }
        }
    }

    /// Starts a new period.
    mutating func turn() {
        previous = exchange(&current, with: [:])
        cpuTimes.turn()
    }

    func costliest(_ count: Int) -> [Line] {
        Array(Self.sorted(current.merging(previous) { $0.merged(with: $1) }).prefix(count))
    }

    private static func sorted(_ lines: [String: Line]) -> [Line] {
        lines.values.sorted { ($1.cpuTime, $0.name) < ($0.cpuTime, $1.name) }
    }
}
