// Operations and decisions as lines of text.

import ControllerCore
import Glibc
import Quantities

enum OperationReport {
    static func list(_ operations: [OperationView], _ palette: Palette) -> [String] {
        guard !operations.isEmpty else { return ["no operations"] }
        let columns: [TextTable.Column] = [
            .number("ID"), "KIND", "WHAT", "STEP", .number("DONE"), "BY", "STARTED", "NOTE",
        ]
        return palette.table(operations, columns) { entry in
            let note = entry.finished ? entry.outcome : entry.note
            let isProposed = entry.knownStep == .proposed
            return [
                String(entry.id), kind(entry), subject(entry), step(entry, palette),
                isProposed || isOver(entry) ? "-" : "\(entry.percent) %",
                entry.origin,
                time(entry.startedAt), isProposed ? entry.reason : note,
            ]
        }
    }

    /// Returns whether the operation ended without success, so that its progress is meaningless.
    private static func isOver(_ entry: OperationView) -> Bool {
        entry.finished && entry.knownStep != .done
    }

    static func details(_ entry: OperationView, _ palette: Palette) -> [String] {
        let id = entry.id
        var lines = [
            "operation \(id): "
                + [kind(entry), subject(entry)].filter { !$0.isEmpty }.joined(separator: " "),
            "  step     \(step(entry, palette))"
                + (isOver(entry) ? "" : " (\(entry.percent) %)"),
            entry.origin == "operator"
                ? "  reason   \(entry.reason)" : "  reason   \(entry.origin): \(entry.reason)",
            "  started  \(time(entry.startedAt))",
        ]
        if let end = entry.endedAt { lines.append("  ended    \(time(end))") }
        if let method = entry.work?.method { lines.append(PlanReport.line(method)) }
        if let total = entry.bytesTotal, total > 0 || (entry.bytesDone ?? 0) > 0 {
            let done = entry.bytesDone
            var line = "  copied   \(Quantity.bytes(done))"
            if total > 0, done != total { line += " of \(Quantity.bytes(total))" }
            if let records = entry.recordsDone { line += ", \(Quantity.grouped(records)) records" }
            if let lag = entry.lag { line += ", \(Quantity.count(lag)) entries behind" }
            if entry.throttled == true, !entry.paused {
                line += ", throttled for clients or a repair"
            }
            lines.append(line)
        }
        if let copyRate = copyRate(entry) {
            lines.append("  rate     \(copyRate.rate), \(copyRate.left)")
        }
        if !entry.note.isEmpty {
            let isBackup = ["backup", "verifyBackup", "backupData", "verifyData"]
                .contains(entry.kind)
            lines.append("  \(isBackup ? "now  " : "waits")    \(entry.note)")
        }
        if !entry.outcome.isEmpty {
            lines.append((entry.finished ? "  outcome  " : "  so far   ") + entry.outcome)
        }
        if let findings = entry.findings { lines += DataFindingsReport.lines(findings) }
        if let copy = entry.formerCopy {
            lines.append("  source   " + formerCopy(copy))
        }
        if entry.knownStep == .proposed {
            lines.append("  to start kvctl ops apply \(id); to discard: kvctl ops cancel \(id)")
        }
        return lines
    }

    /// Returns the operation's copy rate and remaining time as text, such as `80.0 MiB/s` and `14 s left`. Returns nil
    /// if it reports no rate.
    static func copyRate(_ entry: OperationView) -> (rate: String, left: String)? {
        guard let rate = entry.bytesPerSecond.value else { return nil }
        let left = entry.secondsLeft.value.map {
            "\(Quantity.duration(seconds: Double($0))) left"
        }
        return ("\(Quantity.bytes(rate))/s", left ?? "time left unknown")
    }

    /// Describes when the source group deletes its old copy of a moved shard, such as `group 1 keeps its copy for 42 s
    /// more`.
    private static func formerCopy(_ copy: FormerCopyView) -> String {
        let (group, note) = (copy.group, copy.note)
        if !note.isEmpty { return "group \(group) still has its copy: \(note)" }
        let left = Int(copy.until / 1_000) - Glibc.time(nil)
        return left > 0
            ? "group \(group) keeps its copy for \(Quantity.duration(seconds: Double(left))) more"
            : "group \(group) deletes its copy now"
    }

    /// What an operation works on: `group 1: node-2 to node-4`, `shard 3 of stocks: from group 1 to 2`.
    static func subject(_ entry: OperationView) -> String {
        if entry.kind == "rebalance" { return "the cluster" }
        if ["backup", "restore"].contains(entry.kind) { return "the metadata" }
        if entry.kind == "verifyBackup" { return "the backup" }
        if let verification = entry.verification { return verification.table ?? "(all)" }
        if let tables = entry.tables { return tables.joined(separator: " and ") }
        if let nodes = entry.nodes { return nodes.joined(separator: ", ") }
        if let restore = entry.restore {
            let at = Int(clamping: restore.at)
            return restore.table + (at > 0 ? " of \(Clock.text(at))" : "")
                + (restore.name.map { " as \($0)" } ?? "")
        }
        guard let work = entry.work else {
            let nodeNames = [entry.from, entry.to].compactMap { $0 }
                .joined(separator: " to ")
            guard let group = entry.group else { return nodeNames }
            return "group \(group)" + (nodeNames.isEmpty ? "" : ": \(nodeNames)")
        }
        var text = "shard \(work.shard) of \(work.table)"
        if let cut = work.cut { text += " at \(TextTable.shortened(cut))" }
        if let neighbour = work.neighbour { text += " with \(neighbour)" }
        if var target = work.target {
            var source = work.source
            // A rollback exchanges source and target, but the text shows the requested direction.
            if work.turned { swap(&source, &target) }
            let what =
                entry.kind == "move"
                ? "" : work.moving.map { "shard \($0) " } ?? "upper half "
            text += ": \(what)from group \(source) to \(target)"
        }
        return text
    }

    private static func kind(_ entry: OperationView) -> String {
        OperationRecord.Kind.displayName(for: entry.kind)
    }

    /// Returns the operation's step as colored text.
    private static func step(_ entry: OperationView, _ palette: Palette) -> String {
        switch entry.knownStep {
        case .done: palette.good("done")
        case .failed: palette.bad("failed")
        default: palette.warning(words(entry))
        }
    }

    /// Returns the operation's step as text, prefixed with `paused` or `rolling back` if that applies.
    static func words(_ entry: OperationView) -> String {
        let step = OperationRecord.Step.displayName(for: entry.step)
        if entry.finished { return step }
        if entry.paused { return "paused, \(step)" }
        let isRollback = entry.cancelled || entry.work?.turned == true
        return isRollback ? "rolling back, \(step)" : step
    }

    static func decisions(_ entries: [DecisionView], _ palette: Palette) -> [String] {
        guard !entries.isEmpty else { return ["no decisions"] }
        return entries.map { "\(time($0.at))  \(TextTable.plain($0.text))" }
    }

    /// Formats the output of `doctor`: the verdict, then each finding with its advice.
    static func findings(_ examination: DoctorView, _ palette: Palette) -> [String] {
        let findings = examination.findings
        let notices = findings.count { $0.severity == "notice" }
        // A dead host is one finding, with a line for each of its daemons.
        let hostDown = "RK008"
        let parts = findings.count { $0.causedBy == hostDown && $0.severity != "notice" }
        let counts = [(findings.count - notices - parts, "finding"), (notices, "notice")]
            .filter { $0.0 > 0 }.map { Quantity.of($0.0, $0.1) }
        var lines = [
            StatusReport.state(
                examination.health, verdict: examination.verdict, isWhole: examination.isWhole,
                palette) + ": "
                + (counts.isEmpty ? "nothing to do" : counts.joined(separator: ", "))
        ]
        for finding in findings {
            let severity = finding.severity
            let colored =
                severity == "critical"
                ? palette.bad(severity)
                : severity == "warning" ? palette.warning(severity) : severity
            lines.append(
                "\(finding.code) \(colored): \(TextTable.plain(finding.text))")
            guard finding.causedBy != hostDown else {
                lines[lines.count - 1] += " (see \(hostDown))"
                continue
            }
            lines.append("      \(TextTable.plain(finding.advice))")
            var notes = finding.runbook.isEmpty ? [] : ["see \(finding.runbook)"]
            if let since = finding.since, severity != "notice" {
                notes.append("since \(time(since))")
            }
            if let cause = finding.causedBy { notes.append("likely cause: \(cause)") }
            if !notes.isEmpty { lines.append("      " + notes.joined(separator: "; ")) }
        }
        // On a single machine this is not a finding. Without running nodes it is not known.
        if examination.hasDataBackup == false, examination.knownVerdict == .healthy,
            !findings.contains(where: { $0.code == "RK068" })
        {
            lines.append(
                "note: records are not backed up; to enable backups, set backup.destination")
        }
        return lines
    }

    /// Formats Unix milliseconds as local date and time. Nil and 0 become `-`.
    static func time(_ milliseconds: (some BinaryInteger)?) -> String {
        guard let milliseconds, milliseconds > 0 else { return "-" }
        let time = LocalTime(milliseconds: Int(clamping: milliseconds))
        return time.day.prefix { $0 != "," } + " " + time.clock
    }
}
