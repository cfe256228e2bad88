// Decisions and commands with the times at which they can have happened. Each was dated by the controller that acted then,
// whose clock may have been wrong; their order is sure.

import ControllerCore

struct Annals {
    /// By so many milliseconds clocks that are kept may differ.
    private static let tolerance: UInt64 = 60_000
    /// A step back of more is taken for a clock that was never set, not for one before it that was fast.
    private static let leadMax: UInt64 = 30 * 86_400_000

    /// In the order of their logs.
    let decisions: [Decision]
    let commands: [AuditedCommandView]

    /// `now`: the wall clock, which is trusted.
    init(_ dated: some Collection<Decision>, _ commands: [AuditedCommandView], now: UInt64) {
        // Those about leaders are dated back on purpose.
        decisions = Self.inOrder(Array(dated), by: \.at, now: now) { $0.kind != .leaders }
        // No other command need follow one of a fast clock, but decisions do.
        var ofCommand: [UInt64: UInt64] = [:]
        var ended: UInt64 = 0
        for (old, new) in zip(dated, decisions) where new.at < old.at {
            ended = new.at
            if old.kind != .relief, ofCommand[old.cause] == nil { ofCommand[old.cause] = new.at }
        }
        var (commands, last) = (commands, UInt64(0))
        for (place, command) in commands.enumerated() {
            let isAhead = command.at > now + Self.tolerance
            let latest = ofCommand[command.number] ?? (isAhead ? max(ended, last) : .max)
            last = min(command.at, latest == 0 ? now : latest)
            commands[place].at = last
        }
        self.commands = Self.inOrder(commands, by: \.at, now: now) { _ in true }
    }

    /// Nothing has happened later than now, or than what follows it in its log and `isPunctual`.
    private static func inOrder<Entry>(
        _ log: [Entry], by time: WritableKeyPath<Entry, UInt64>, now: UInt64,
        isPunctual: (Entry) -> Bool
    ) -> [Entry] {
        var times = log.map { $0[keyPath: time] }
        var before: UInt64 = 0
        for place in times.indices where times[place] <= now {
            if times[place] + leadMax < before { times[place] = before }
            before = times[place]
        }
        var (log, next) = (log, now)
        for place in log.indices.reversed() {
            let at = min(next, times[place])
            log[place][keyPath: time] = at
            if isPunctual(log[place]) { next = at }
        }
        return log
    }
}

extension ClusterViews {
    func annals(_ commands: [AuditedCommandView] = []) -> Annals {
        Annals(controller.storedDecisions, commands, now: wallClock)
    }
}
