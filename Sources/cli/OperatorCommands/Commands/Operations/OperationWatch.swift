// Waiting for an operation's end, with a progress bar.

import Glibc
import OperatorClient
import Quantities

/// Polls an operation until it has ended. Polling has no effect, so it can stop at any time.
struct OperationWatch {
    /// The shortest and longest pause between polls. The pause grows by 1 ms per poll, so that the end of a short
    /// operation is noticed quickly.
    private static let intervalMilliseconds = 25...200
    /// How long to keep polling while no controller responds, as during a restart.
    private static let absenceSecondsMax = 60.0
    private static let barWidth = 20
    /// The minimum width of the progress bar, in terminal columns. The bar is omitted if there is less room.
    private static let barWidthMin = 3

    let cluster: Cluster
    let id: UInt32

    init(_ cluster: Cluster, _ id: UInt32) {
        self.cluster = cluster
        self.id = id
    }

    /// Waits for the operation to end, and returns it. Ctrl-C stops the wait, not the operation.
    func run() throws(Failure) -> APIReply<OperationView> {
        let signals = SignalWatch()
        var lastWords = ""
        var lastCause = ""
        var absentSince: UInt64?
        var interval = Self.intervalMilliseconds.lowerBound
        while true {
            let now = Deadline.now()
            do throws(Failure) {
                guard let reply = try cluster.call(API.ShowOperation(operation: id)).started else {
                    throw Failure(
                        .failure, "the controller's response does not contain operation \(id)")
                }
                let operation = reply.body
                absentSince = nil
                let words = OperationReport.words(operation) + (operation.draining ?? "")
                if operation.finished {
                    ProgressLine.clear()
                    return reply
                }
                // An operation pauses by itself only while it is verifying.
                let isStopped =
                    operation.paused && operation.knownStep == .verifying
                let cause = isStopped ? operation.outcome : ""
                if !cause.isEmpty, cause != lastCause { reportPause(cause) }
                lastCause = cause
                if Terminal.errorIsTTY {
                    Terminal.redrawMessage(line(operation))
                } else if words != lastWords {
                    Terminal.say(line(operation))
                }
                lastWords = words
            } catch {
                guard error.isTransient else { throw error }
                let since = absentSince ?? now
                absentSince = since
                guard Double(now - since) / 1e9 < Self.absenceSecondsMax else { throw error }
                ProgressLine.show("operation \(id): waiting for a controller")
            }
            interval = min(interval + 1, Self.intervalMilliseconds.upperBound)
            if signals.waitForStop(milliseconds: interval) {
                ProgressLine.clear()
                throw Failure(
                    .interrupted,
                    "operation \(id) is still running; to follow it: kvctl ops watch \(id)")
            }
        }
    }

    private func reportPause(_ cause: String) {
        ProgressLine.clear()
        Terminal.say("operation \(id) is paused: \(cause)")
        Terminal.say("it needs operator action: see kvctl doctor")
    }

    /// Returns a line such as `operation 7: copying [#####.....] 52 %  1.2 GiB of 2.3 GiB`. On a
    /// narrow terminal the bar shrinks first, and then the end of the line is cut.
    private func line(_ operation: OperationView) -> String {
        let head = "operation \(id): \(OperationReport.words(operation)) "
        var line = "\(operation.percent) %"
        if let done = operation.bytesDone, let total = operation.bytesTotal,
            total > 0
        {
            line += "  \(Quantity.bytes(done)) of \(Quantity.bytes(total))"
            if Terminal.errorIsTTY, let text = copyRate(operation, isCopied: done >= total) {
                line += ", " + text
            }
        }
        if !operation.note.isEmpty { line += "  (\(operation.note))" }
        var freeColumns = Self.barWidth
        if Terminal.errorIsTTY {
            let taken = TextTable.width(head + line) + "[] ".count
            freeColumns = min(freeColumns, Terminal.messageColumns - taken)
        }
        return head
            + (freeColumns < Self.barWidthMin ? "" : bar(operation.percent, width: freeColumns))
            + line
    }

    private func bar(_ percent: Int, width: Int) -> String {
        let filled = max(0, min(width, percent * width / 100))
        return "[" + String(repeating: "#", count: filled)
            + String(repeating: ".", count: width - filled) + "] "
    }

    /// Returns the progress line's text for the copy rate and time left, or a substitute such as `paused` or
    /// `throttled`. Otherwise returns nil if the current step copies nothing or `isCopied` is true.
    private func copyRate(_ operation: OperationView, isCopied: Bool) -> String? {
        if operation.paused { return "paused" }
        let copies = [.copying, .catchingUp, .moving].contains(operation.knownStep)
        guard copies, !isCopied else { return nil }
        let isThrottled = operation.throttled == true
        guard let copyRate = OperationReport.copyRate(operation) else {
            return isThrottled ? "throttled" : "time left unknown"
        }
        return "\(copyRate.rate), \(copyRate.left)" + (isThrottled ? ", throttled" : "")
    }
}
