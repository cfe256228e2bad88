// Shows the progress of an import or export, and stops it after Ctrl-C.

import OperatorClient
import Quantities

struct TransferProgress {
    /// The time between two messages, in nanoseconds. It is short on a terminal, where each replaces the last.
    private static let interval: UInt64 = Terminal.errorIsTTY ? 200_000_000 : 30_000_000_000

    private let verb: String
    private let isShown: Bool
    private let signals = SignalWatch()
    private let began = Deadline.now()
    private var shownAt = Deadline.now()

    /// `verb` begins each message, such as `reads`.
    init(_ verb: String, isShown: Bool = true) {
        self.verb = verb
        self.isShown = isShown
    }

    /// Call it often: it throws after Ctrl-C. `bytes` counts this run, and `part` is the fraction done, if known.
    mutating func show(records: Int, bytes: Int, part: Double?) throws(Failure) {
        guard !signals.waitForStop(milliseconds: 0) else {
            end()
            throw Failure(.interrupted, "stopped")
        }
        let now = Deadline.now()
        guard isShown, now - shownAt >= Self.interval else { return }
        shownAt = now
        let seconds = Double(now - began) / 1e9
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
