// How far a file is, for who watches, and whether they want it to go on.

import OperatorClient
import Quantities

struct TransferProgress {
    /// Nanoseconds between two messages: on a terminal, where the last one is written over, and elsewhere.
    private static let interval: UInt64 = Terminal.errorIsTTY ? 200_000_000 : 30_000_000_000

    private let verb: String
    private let isShown: Bool
    private let signals = SignalWatch()
    private let began = Deadline.now()
    private var shownAt = Deadline.now()

    /// `verb`: `reads`.
    init(_ verb: String, isShown: Bool = true) {
        self.verb = verb
        self.isShown = isShown
    }

    /// To be called often. `bytes`: those of this run; `part`: of the whole, from 0 to 1; nil when it is not known.
    /// Throws after Ctrl-C.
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

    /// Takes the last message from the terminal.
    func end() {
        if isShown { ProgressLine.clear() }
    }
}
