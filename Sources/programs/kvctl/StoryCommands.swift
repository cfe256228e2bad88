// `story` and `why`: what happened, and why.

import OperatorClient

extension Command {
    static let sinceFlag = Flag.option(
        "since", "TIME", "start time: yesterday, 18:30, 2026-03-01, '2026-03-01 18:30', 2h (ago)")

    static let subjects = [
        Positional(name: "table|node|group|shard|op", isRequired: false),
        Positional(name: "NAME|ID", isRequired: false),
    ]

    static let storyCommands: [Command] = [
        Command(
            path: ["story"],
            summary: "event log: decisions, commands, leader changes, findings and alerts",
            details: """
                One list of decisions, of what people asked for and what that changed, of new leaders and
                the time without one, of daemons that came and went, and of findings. Times are those of
                this machine. An operation is one entry; --steps shows each of its steps.
                --compare shows what has come of it all: what was changed and changed back is left out.
                """,
            positionals: subjects,
            flags: [
                sinceFlag, .option("until", "TIME", "end time, exclusive"),
                .option("limit", "N", "show the last N entries; default: 50, or all with --since"),
                .option(
                    "kind", "KIND",
                    "change (by people), command, operation, decision, leaders, daemon, finding, relief, alert"
                ),
                .toggle("steps", "show each step of an operation"),
                .option("words", "WORDS", "only entries that have all these words"),
                .option(
                    "compare", "TIME", "show what differs between TIME and now"),
            ],
            examples: [
                "story --since yesterday --dir /tmp/rk", "story table orders --dir /tmp/rk",
                "story node node-2 --since 03:00 --until 04:00 --dir /tmp/rk",
                "story group 1 --since 7d --dir /tmp/rk -o json",
                "story --kind change --since yesterday --dir /tmp/rk",
                "story --words 'anna split.rate' --dir /tmp/rk",
                "story --compare 'yesterday 18:00' --dir /tmp/rk",
            ],
            run: story),
        Command(
            path: ["why"], summary: "decisions and refusals, with their reasons",
            positionals: subjects,
            flags: [
                .option("limit", "N", "show the last N entries; default: 50, or all with --since"),
                sinceFlag,
            ],
            examples: [
                "why --dir /tmp/rk", "why node node-2 --dir /tmp/rk", "why group 1 --dir /tmp/rk",
                "why table orders --since 2h --dir /tmp/rk", "why shard 3 --dir /tmp/rk",
                "why op 7 --dir /tmp/rk -o json",
            ],
            run: why),
        runbook,
    ]

    private static func story(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var arguments = try span(invocation, limitMax: 5_000)
        try name(subjectOf: invocation, in: &arguments)
        if let moment = try invocation.pastTime("compare") {
            return try compare(with: moment, arguments, invocation)
        }
        for flag in ["kind", "words"] {
            if let value = invocation.string(flag) { arguments[flag] = .string(value) }
        }
        if invocation.has("steps") { arguments["steps"] = true }
        return try show("story", .object(arguments), invocation) { story, palette in
            if invocation.has("words"), story["words"].string == nil {
                Terminal.say("the controller is too old for --words: showing all entries")
            }
            if let omitted = story["omitted"].int, omitted > 0 {
                Terminal.say("\(Quantity.grouped(omitted)) earlier entries omitted: see --limit")
            }
            let entries = story["entries"].elements
            return StoryReport.lines(entries, palette, ifNone: nothing(invocation))
        }
    }

    /// Much may have happened beside what was asked for.
    private static func nothing(_ invocation: Invocation) -> String {
        let subject = invocation.positionals.joined(separator: " ")
        let conditions = [
            invocation.string("kind").map { "of the kind \($0)" },
            subject.isEmpty ? nil : "about \(TextTable.plain(subject))",
            invocation.has("words") ? "with these words" : nil,
        ].compactMap(\.self)
        let said = conditions.isEmpty ? ["nothing happened"] : ["no entry"] + conditions
        let time = invocation.has("since") || invocation.has("until") ? ["in that time"] : []
        return (said + time).joined(separator: " ")
    }

    private static func compare(
        with moment: UInt64, _ arguments: [String: JSONValue], _ invocation: Invocation
    ) throws(Failure) -> ExitCode {
        if let other = ["since", "until", "kind", "steps", "words"].first(where: invocation.has) {
            throw invocation.usage("--\(other) cannot be combined with --compare")
        }
        var arguments = arguments
        arguments["since"] = .integer(Int64(moment))
        return try show("story.compare", .object(arguments), invocation) { comparison, palette in
            if let omitted = comparison["omitted"].int, omitted > 0 {
                Terminal.say("\(Quantity.grouped(omitted)) more differences omitted: see --limit")
            }
            return StoryReport.differences(comparison, palette)
        }
    }

    private static func why(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var arguments = try span(invocation, limitMax: 1_000)
        try name(subjectOf: invocation, in: &arguments)
        return try show("why", .object(arguments), invocation) {
            OperationReport.decisions($0["decisions"].elements, $1)
        }
    }

    /// `--since`, `--until` and `--limit`, as the controller takes them.
    static func span(
        _ invocation: Invocation, limitMax: Int
    ) throws(Failure) -> [String: JSONValue] {
        var arguments: [String: JSONValue] = [:]
        for flag in ["since", "until"] {
            if let time = try invocation.pastTime(flag) {
                arguments[flag] = .integer(Int64(time))
            }
        }
        if let since = arguments["since"]?.int, let until = arguments["until"]?.int, until < since {
            throw invocation.usage("--until must not be earlier than --since")
        }
        if let limit = try invocation.int("limit", in: 1...limitMax) {
            arguments["limit"] = .integer(Int64(limit))
        }
        return arguments
    }

    static func name(
        subjectOf invocation: Invocation, from place: Int = 0,
        in arguments: inout [String: JSONValue]
    ) throws(Failure) {
        let command = (invocation.command.path + invocation.positionals.prefix(place))
            .joined(separator: " ")
        switch (invocation.argument(place), invocation.argument(place + 1)) {
        case (nil, _): break
        case ("table", let name?): arguments["table"] = .string(name)
        case ("node", let name?): arguments["node"] = .string(name)
        case ("group", let id?): arguments["group"] = try number(id, "group", invocation)
        case ("shard", let id?): arguments["shard"] = try number(id, "shard", invocation)
        case ("op", let id?): arguments["operation"] = try number(id, "operation", invocation)
        default:
            throw invocation.usage(
                "expected \(command) table NAME, \(command) node NAME, \(command) group ID, \(command) shard ID "
                    + "or \(command) op ID")
        }
    }
}

/// The story as lines: each day with its time zone, then what happened on it.
enum StoryReport {
    static func lines(
        _ entries: [JSONValue], _ palette: Palette, ifNone: String = "nothing happened"
    ) -> [String] {
        guard !entries.isEmpty else { return [ifNone] }
        var lines: [String] = []
        var day = ""
        for entry in entries {
            let time = LocalTime(milliseconds: entry["at"].int ?? 0)
            if time.day != day {
                day = time.day
                lines.append(palette.strong(day))
            }
            lines.append("\(time.clock)  \(words(entry, palette))")
        }
        return lines
    }

    static func differences(_ comparison: JSONValue, _ palette: Palette) -> [String] {
        var lines: [String] = []
        if let limit = comparison["limit"].string {
            lines.append(palette.warning("the event log does not go back that far: \(limit)"))
        }
        let time = LocalTime(milliseconds: comparison["since"].int ?? 0)
        let differences = comparison["differences"].elements
        lines.append(
            "compared with \(time.clock) on \(time.day)"
                + (differences.isEmpty ? ": nothing differs" : ""))
        guard !differences.isEmpty else { return lines }
        var table = TextTable([.text("WHAT"), .text("THEN"), .text("NOW"), .text("CHANGED")])
        for one in differences {
            let cells = ["what", "then", "now"].map { TextTable.plain(one[$0].text) }
            table.add(cells.map { $0.isEmpty ? "-" : $0 } + [OperationReport.time(one["at"].int)])
        }
        return lines + table.lines(palette)
    }

    private static func words(_ entry: JSONValue, _ palette: Palette) -> String {
        var text = TextTable.plain(entry["text"].text)
        switch entry["kind"].text {
        case "finding", "alert": text = palette.warning(text)
        case "relief": text = palette.good(text)
        default: break
        }
        if let until = entry["until"].int, let at = entry["at"].int, until - at >= 1_000 {
            text += " (\(Quantity.duration(seconds: Double(until - at) / 1_000)))"
        }
        let command = entry["command"]
        guard let verb = command["verb"].string else { return text }
        let who = command["proven"].string ?? command["caller"].text
        let asked = ([verb.split(separator: ".").joined(separator: " ")] + arguments(of: command))
            .joined(separator: " ")
        let outcome = command["outcome"].text
        // What it changed says more than that it was done.
        if text.isEmpty { text = TextTable.plain(command["text"].text) }
        // The decision about a refusal begins with the word.
        if outcome != "done", !text.hasPrefix("\(outcome) ") {
            text = text.isEmpty ? outcome : "\(outcome): \(text)"
        }
        let answer = outcome == "done" ? text : palette.warning(text)
        return TextTable.plain("\(who): \(asked)") + (answer.isEmpty ? "" : "; \(answer)")
    }

    /// `name=orders`; very long ones are cut.
    private static func arguments(of command: JSONValue) -> [String] {
        let text = command["arguments"].text
        guard case .object(let fields) = JSONValue(parsing: Array(text.utf8)) else {
            return [TextTable.shortened(text)]
        }
        return fields.sorted { $0.key < $1.key }.map { key, value in
            "\(key)=\(TextTable.shortened(value.string ?? value.encoded(pretty: false)))"
        }
    }
}
