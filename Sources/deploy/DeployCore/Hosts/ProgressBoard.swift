// The lines that describe the running and finished steps of each host.

import KVBase

public struct ProgressBoard: Sendable {
    private struct Step {
        let id: Int
        let host: String
        let title: String
        let isLogged: Bool
        let began: Instant
        var nextLog: Instant
        var detail = ""
    }

    /// Without a terminal, a logged step that is still running is printed after this delay, and then every
    /// `logInterval`.
    private static let firstLogDelay = Nanoseconds.seconds(2)
    private static let logInterval = Nanoseconds.seconds(30)

    private let isTerminal: Bool
    private let hostWidth: Int
    private var steps: [Step] = []
    private var lastID = 0
    private var unprinted: [String] = []
    private var shown: [String] = []

    public init(hosts: [String], isTerminal: Bool) {
        self.isTerminal = isTerminal
        hostWidth = hosts.map(\.count).max() ?? 0
    }

    /// Starts to display a step, and returns the ID to pass to `end`.
    public mutating func begin(_ host: String, _ title: String, isLogged: Bool, now: Instant) -> Int
    {
        lastID += 1
        steps.append(
            Step(
                id: lastID, host: host, title: title, isLogged: isLogged, began: now,
                nextLog: now + (isLogged ? Self.firstLogDelay : Self.logInterval)))
        return lastID
    }

    public mutating func update(_ host: String, detail: String) {
        if let index = steps.lastIndex(where: { $0.host == host }) { steps[index].detail = detail }
    }

    public mutating func end(_ id: Int, succeeded: Bool, now: Instant) {
        guard let index = steps.firstIndex(where: { $0.id == id }) else { return }
        var step = steps.remove(at: index)
        step.detail = succeeded ? "done" : "failed"
        if step.isLogged { unprinted.append(line(step, now: now)) }
    }

    public mutating func record(_ line: String) { unprinted.append(line) }

    /// Returns the lines to print once (`finished`) and the running steps to redraw on a terminal (`live`), or nil if
    /// nothing has changed since the previous call.
    public mutating func nextFrame(now: Instant) -> (finished: [String], live: [String])? {
        var live: [String] = []
        if isTerminal {
            live = steps.sorted { ($0.host, $0.id) < ($1.host, $1.id) }.map { line($0, now: now) }
        } else {
            for index in steps.indices where steps[index].nextLog <= now {
                steps[index].nextLog = now + Self.logInterval
                unprinted.append(line(steps[index], now: now))
            }
        }
        guard !unprinted.isEmpty || live != shown else { return nil }
        defer { (unprinted, shown) = ([], live) }
        return (unprinted, live)
    }

    private func line(_ step: Step, now: Instant) -> String {
        let padding = String(repeating: " ", count: max(hostWidth - step.host.count, 0))
        let seconds = (now - step.began).count / 1_000_000_000
        let detail = step.detail.isEmpty ? " ..." : ": \(step.detail)"
        return "\(step.host)\(padding)  \(step.title)\(detail)"
            + (seconds > 0 ? " (\(seconds) s)" : "")
    }
}
