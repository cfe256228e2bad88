// `cluster events` and `cluster why`: what happened, and why.

import AdminAPI
import KVBase
import Quantities

/// Shows the event log and the controller's decisions.
enum EventCommands {
    static let commands: [Command] = [
        Command(
            path: ["cluster", "events"],
            summary: "event log: decisions, commands, leader changes, findings and alerts",
            details: """
                Lists the controller's decisions, commands and their effects, leader changes, daemons that
                joined or left, findings and alerts. Times are local. An operation is one entry; --steps
                shows each step. --compare shows the net change, without changes that were undone.
                """,
            positionals: QuerySubject.positionals,
            flags: [
                QueryWindow.sinceFlag, .option("until", "TIME", "end time, exclusive"),
                .option("limit", "N", "show the last N entries; default: 50, or all with --since"),
                .option(
                    "kind", "KIND",
                    "change (by people), command, operation, decision, leaders, daemon, finding, relief, alert"
                ),
                .toggle("steps", "show each step of an operation"),
                .option("search", "WORDS", "only entries that have all these words"),
                .option(
                    "compare", "TIME", "show what differs between TIME and now"),
            ],
            examples: [
                "cluster events --since yesterday --dir /tmp/rk",
                "cluster events table orders --dir /tmp/rk",
                "cluster events node node-2 --since 03:00 --until 04:00 --dir /tmp/rk",
                "cluster events group 1 --since 7d --dir /tmp/rk -o json",
                "cluster events --kind change --since yesterday --dir /tmp/rk",
                "cluster events --search 'anna split.rate' --dir /tmp/rk",
                "cluster events --compare 'yesterday 18:00' --dir /tmp/rk",
            ],
            run: events),
        Command(
            path: ["cluster", "why"],
            summary: "show the controller's decisions and refusals, with reasons",
            positionals: QuerySubject.positionals,
            flags: [
                .option("limit", "N", "show the last N entries; default: 50, or all with --since"),
                QueryWindow.sinceFlag,
            ],
            examples: [
                "cluster why --dir /tmp/rk", "cluster why node node-2 --dir /tmp/rk",
                "cluster why group 1 --dir /tmp/rk",
                "cluster why table orders --since 2h --dir /tmp/rk",
                "cluster why shard 3 --dir /tmp/rk",
                "cluster why op 7 --dir /tmp/rk -o json",
            ],
            run: why),
    ]

    private static func events(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let span = try QueryWindow(invocation, limitMax: 5_000)
        if let time = try invocation.pastTime("compare") {
            return try compare(API.CompareState(since: time, limit: span.limit), invocation)
        }
        let request = API.ListEvents(
            since: span.since, until: span.until, limit: span.limit,
            kind: invocation.string("kind"), words: invocation.string("search"),
            steps: invocation.has("steps") ? true : nil)
        return try invocation.output.show(
            QuerySubject.restrict(request, invocation), from: Cluster(invocation)
        ) { events, palette in
            if events.omitted > 0 {
                Terminal.say(
                    "\(Quantity.grouped(events.omitted)) earlier entries omitted: see --limit")
            }
            return EventReport.lines(events.entries, palette, ifNone: emptyMessage(invocation))
        }
    }

    /// Returns the message for an empty result. It names the filters, which may have hidden events.
    private static func emptyMessage(_ invocation: Invocation) -> String {
        let subject = invocation.positionals.joined(separator: " ")
        let conditions = [
            invocation.string("kind").map { "of the kind \($0)" },
            subject.isEmpty ? nil : "about \(TextTable.plain(subject))",
            invocation.has("search") ? "with these words" : nil,
        ].compactMap(\.self)
        let said = conditions.isEmpty ? ["nothing happened"] : ["no entry"] + conditions
        let time = invocation.has("since") || invocation.has("until") ? ["in that time"] : []
        return (said + time).joined(separator: " ")
    }

    private static func compare(
        _ request: API.CompareState, _ invocation: Invocation
    ) throws(Failure) -> ExitCode {
        try invocation.reject(
            ["since", "until", "kind", "steps", "search"], "cannot be combined with --compare")
        return try invocation.output.show(
            QuerySubject.restrict(request, invocation), from: Cluster(invocation)
        ) { comparison, palette in
            if comparison.omitted > 0 {
                Terminal.say(
                    "\(Quantity.grouped(comparison.omitted)) more differences omitted: see --limit")
            }
            return EventReport.differences(comparison, palette)
        }
    }

    private static func why(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let span = try QueryWindow(invocation, limitMax: 1_000)
        let request = API.ListDecisions(since: span.since, until: span.until, limit: span.limit)
        return try invocation.output.show(
            QuerySubject.restrict(request, invocation), from: Cluster(invocation)
        ) {
            OperationReport.decisions($0.decisions, $1)
        }
    }
}

/// Formats the event log, with a heading for each day that shows its date and time zone.
enum EventReport {
    static func lines(
        _ entries: [TimelineEntryView], _ palette: Palette, ifNone: String = "nothing happened"
    ) -> [String] {
        guard !entries.isEmpty else { return [ifNone] }
        var lines: [String] = []
        var day = ""
        for entry in entries {
            let time = LocalTime(milliseconds: Int(clamping: entry.at))
            if time.day != day {
                day = time.day
                lines.append(palette.strong(day))
            }
            lines.append("\(time.clock)  \(words(entry, palette))")
        }
        return lines
    }

    static func differences(_ comparison: ComparisonView, _ palette: Palette) -> [String] {
        var lines: [String] = []
        if let limit = comparison.limit {
            lines.append(palette.warning("the event log does not go back that far: \(limit)"))
        }
        let time = LocalTime(milliseconds: Int(clamping: comparison.since))
        let differences = comparison.differences
        lines.append(
            "compared with \(time.clock) on \(time.day)"
                + (differences.isEmpty ? ": nothing differs" : ""))
        guard !differences.isEmpty else { return lines }
        let table = palette.table(differences, ["WHAT", "THEN", "NOW", "CHANGED"]) { one in
            let cells = [one.what, one.then, one.now].map { TextTable.plain($0) }
            return cells.map { $0.isEmpty ? "-" : $0 } + [OperationReport.time(one.at)]
        }
        return lines + table
    }

    private static func words(_ entry: TimelineEntryView, _ palette: Palette) -> String {
        var text = TextTable.plain(entry.text)
        switch entry.kind {
        case "finding", "alert": text = palette.warning(text)
        case "relief": text = palette.good(text)
        default: break
        }
        if let until = entry.until, until > entry.at, until - entry.at >= 1_000 {
            text += " (\(Quantity.duration(seconds: Double(until - entry.at) / 1_000)))"
        }
        guard let command = entry.command else { return text }
        let who = command.proven.value ?? command.caller
        let requested =
            ([command.verb.split(separator: ".").joined(separator: " ")] + arguments(of: command))
            .joined(separator: " ")
        // The command's own result is shown only if it caused no events.
        if text.isEmpty { text = TextTable.plain(command.text) }
        // The text of a refusal already states the outcome.
        let isRefusal =
            entry.events.first.map { $0.type == "refused" } ?? FrozenText.isRefusal(text)
        if command.knownOutcome != .done, command.knownOutcome != .refused || !isRefusal {
            text = text.isEmpty ? command.outcome : "\(command.outcome): \(text)"
        }
        let result = command.knownOutcome == .done ? text : palette.warning(text)
        return TextTable.plain("\(who): \(requested)") + (result.isEmpty ? "" : "; \(result)")
    }

    /// Formats the arguments of a command like `name=orders`, and shortens very long values.
    private static func arguments(of command: AuditedCommandView) -> [String] {
        let text = command.arguments
        guard case .object(let fields) = JSONValue(parsing: Array(text.utf8)) else {
            return [TextTable.shortened(text)]
        }
        return fields.sorted { $0.key < $1.key }.map { key, value in
            "\(key)=\(TextTable.shortened(value.string ?? value.encoded(pretty: false)))"
        }
    }
}
