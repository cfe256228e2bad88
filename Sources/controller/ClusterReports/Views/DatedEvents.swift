// Decisions and commands with bounds on their times. Their order is reliable, but the clock of the
// controller that dated them may have been wrong.

import AdminAPI
import ControllerCore

public struct DatedEvents {
    /// The most by which synchronized clocks are assumed to differ, in milliseconds.
    private static let tolerance: UInt64 = 60_000
    /// If a log's timestamps jump back by at most this many milliseconds, the clock that dated the preceding entries is
    /// assumed to have been fast.
    private static let smallStep: UInt64 = 3_600_000
    /// If a log's timestamps jump back to before its first entry, the clock that dated the preceding entries is assumed
    /// to have been fast only if the jump is at most this many milliseconds.
    private static let leadMax: UInt64 = 30 * 86_400_000

    /// The decisions and commands, each in the order of their log, with corrected times.
    public let decisions: [Decision]
    public let commands: [AuditedCommandView]

    /// Corrects the timestamps of the decisions `dated` and the audited `commands` where a controller's clock was
    /// wrong. `now` is the wall clock, in Unix milliseconds.
    init(_ dated: some Collection<Decision>, _ commands: [AuditedCommandView], now: UInt64) {
        decisions = Self.inOrder(Array(dated), by: \.at, now: now) {
            if case .leadersChanged = $0.event { true } else { false }
        }
        // A command dated by a wrong clock may be the last command, so its time is corrected from the decisions.
        var ofCommand: [UInt64: UInt64] = [:]
        var ended: UInt64?
        for (old, new) in zip(dated, decisions) where new.at != old.at {
            if new.at < old.at { ended = new.at }
            if old.kind != .relief, ofCommand[old.cause] == nil { ofCommand[old.cause] = new.at }
        }
        var (commands, last) = (commands, UInt64(0))
        for (index, command) in commands.enumerated() {
            if let at = ofCommand[command.number] {
                commands[index].at = at
            } else if let ended, command.at > now + Self.tolerance {
                commands[index].at = max(ended, last)
            }
            last = commands[index].at
        }
        self.commands = Self.inOrder(commands, by: \.at, now: now) { _ in false }
    }

    /// Makes the times of a log monotonic. Where time steps back, either the earlier clock was fast, which shows as a
    /// forward jump before it, or the later one is slow. Entries dated by the wrong clock get the time of the nearest
    /// correct entry. `isBackdated` identifies entries that are deliberately given an earlier time.
    private static func inOrder<Entry>(
        _ log: [Entry], by time: WritableKeyPath<Entry, UInt64>, now: UInt64,
        isBackdated: (Entry) -> Bool
    ) -> [Entry] {
        var log = log
        // The latest time up to each entry.
        var reached: [UInt64] = []
        for index in 0...log.count {
            let isEntry = index < log.count
            let (at, before) = (isEntry ? log[index][keyPath: time] : now, reached.last ?? 0)
            let step = before - min(before, at)
            if step == 0 || step <= smallStep && isEntry && isBackdated(log[index]) {
                reached.append(max(at, before))
                continue
            }
            let first = reached.lastIndex { $0 <= at }.map { $0 + 1 } ?? 0
            let gap = first == 0 ? leadMax : reached[first] - reached[first - 1]
            guard step <= max(gap, smallStep) else {
                if isEntry { log[index][keyPath: time] = before }
                reached.append(before)
                continue
            }
            for ahead in first..<index {
                log[ahead][keyPath: time] = min(log[ahead][keyPath: time], at)
                reached[ahead] = at
            }
            reached.append(at)
        }
        return log
    }
}

extension ClusterViews {
    func datedEvents(_ commands: [AuditedCommandView] = []) -> DatedEvents {
        DatedEvents(controller.storedDecisions, commands, now: wallClock)
    }
}
