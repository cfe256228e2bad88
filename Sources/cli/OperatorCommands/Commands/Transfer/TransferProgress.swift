// Shows the progress of an import or export, and stops it after Ctrl-C.

import KVBase
import OperatorClient
import Quantities

struct TransferProgress {

    private let verb: String
    private let isShown: Bool
    private let signals = SignalWatch()
    private let began = Deadline.now()
    /// Paces progress messages: frequent on a terminal, where each replaces the last, and rare otherwise.
    private var timer = IntervalTimer(Terminal.errorIsTTY ? .milliseconds(200) : .seconds(30))

    /// Creates a progress display whose messages begin with `verb`, such as `reads`. It prints only if `isShown`.
    init(_ verb: String, isShown: Bool = true) {
        self.verb = verb
        self.isShown = isShown
    }

    /// Updates the progress line, and throws after Ctrl-C. `bytes` is the amount transferred in this run, and `part` is
    /// the fraction done, if known.
    mutating func show(records: Int, bytes: Int, part: Double?) throws(Failure) {
        guard !signals.waitForStop(milliseconds: 0) else {
            end()
            throw Failure(.interrupted, "stopped")
        }
        guard isShown, timer.isDue() else { return }
        let seconds = Double(Deadline.now() - began) / 1e9
        var line = "\(verb): \(Quantity.grouped(records)) records, \(Quantity.bytes(bytes))"
        line += ", \(Quantity.bytes(Int(Double(bytes) / seconds)))/s"
        if let part, part > 0, part <= 1 {
            line += ", \(Int(part * 100)) %"
            line += ", \(Quantity.duration(seconds: seconds * (1 - part) / part)) left"
        }
        if Terminal.errorIsTTY { Terminal.redrawMessage(line) } else { Terminal.say(line) }
    }

    /// Erases the last message from the terminal.
    func end() {
        if isShown { ProgressLine.clear() }
    }
}

/// Limits periodic work in a loop, such as saving a checkpoint, to once per interval.
struct IntervalTimer {
    private let interval: Nanoseconds
    private var last = Deadline.now()

    init(_ interval: Nanoseconds) { self.interval = interval }

    /// Returns whether the interval has passed, and if so starts the next one.
    mutating func isDue(now: UInt64 = Deadline.now()) -> Bool {
        guard now - last >= interval.count else { return false }
        last = now
        return true
    }
}
