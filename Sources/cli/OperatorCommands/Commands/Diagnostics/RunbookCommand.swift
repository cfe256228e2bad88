// `debug runbook`: the runbook of a finding or an alert, with the output of its diagnostic commands.

import AdminAPI
import BuildInfo
import FoundationEssentials
import OperatorClient
import Quantities

/// Prints a runbook, and runs its read-only commands.
enum RunbookCommand {
    static let command = Command(
        path: ["debug", "runbook"],
        summary: "show the runbook for a finding or alert, and how urgent it is",
        details: """
            Fills in the runbook's commands with names from the current finding, or the name you
            give. Read-only diagnostic commands are run and their output is shown (not with
            -o json); nothing is changed. Completed steps are ticked, and the last line names
            the next step.
            """,
        positionals: [Positional(name: "CODE")] + QuerySubject.positionals,
        examples: [
            "debug runbook RK020 --dir /tmp/rk",
            "debug runbook KVNodeDown node node-2 --dir /tmp/rk",
            "debug runbook RK011 group 1 --dir /tmp/rk -o json",
        ],
        run: openRunbook)

    /// The only commands that a runbook may run, whatever the controller sends. `*` matches one word that is not a flag.
    private static let readOnlyCommands = [
        "status", "doctor", "node list", "group list", "table list", "controller list",
        "load top --once", "load who", "load slow", "cluster why", "cluster why --limit *",
        "cluster why node *", "cluster why group *", "cluster why shard *", "cluster why op *",
        "ops list", "ops list --open", "ops show *", "config get *", "audit list", "backup status",
        "backup status --scope data", "security status", "certs list", "metadata show",
    ]

    private static func openRunbook(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let request = try QuerySubject.restrict(
            API.ShowRunbook(name: invocation.positionals[0]), invocation, from: 1)
        let page: APIReply<RunbookView>
        do throws(Failure) {
            page = try Cluster(invocation).call(request)
        } catch {
            // Some runbooks cover exactly this outage.
            guard error.isTransient, !invocation.wantsJSON,
                let text = installedPage(invocation.positionals[0])
            else { throw error }
            Terminal.data(text)
            throw Failure(
                error.code,
                "\(error.message)\nshowing the locally installed runbook, without live diagnostics")
        }
        guard !invocation.wantsJSON else { return invocation.output.print(page.json, line: "") }
        let palette = Palette(invocation)
        for line in head(of: page.body, palette) { Terminal.data(line) }
        for block in page.blocks {
            switch (block.kind, block.step) {
            case ("heading", _): Terminal.data("\n" + palette.strong(block.text))
            case ("command", let step?): Terminal.data(line(of: step, block.text, palette))
            case ("command", nil): show(command: block, invocation, palette)
            default: Terminal.data(block.text)
            }
        }
        if let next = page.blocks.first(where: { $0.step?.state == "next" }) {
            let line = palette.strong(TextTable.plain(next.text))
            Terminal.data("\nnext step (check its conditions under Mitigation): \(line)")
        }
        return .ok
    }

    private static func installedPage(_ code: String) -> String? {
        guard let folder = ShippedFiles.binaries.flatMap(ShippedFiles.runbooks),
            let files = try? FileManager.default.contentsOfDirectory(atPath: folder),
            let file = files.first(where: { $0.lowercased() == code.lowercased() + ".md" })
        else { return nil }
        return FileManager.default.contents(atPath: "\(folder)/\(file)").map {
            String(decoding: $0, as: UTF8.self)
        }
    }

    private static func line(of step: StepView, _ command: String, _ palette: Palette) -> String {
        let line = TextTable.plain(command)
        return switch step.state {
        case "done": palette.good("[x] \(line)") + "  # done"
        case "running": "[.] \(line)  # under way: kvctl ops show \(step.operation ?? 0)"
        case "next": palette.strong("[ ] \(line)") + "  # next"
        case "needless": "[ ] \(line)  # not now: \(TextTable.plain(step.reason ?? "-"))"
        default: "[ ] \(line)"
        }
    }

    private static func head(of page: RunbookView, _ palette: Palette) -> [String] {
        let verdict = TextTable.plain(page.verdict)
        let colored =
            switch page.urgency {
            case "now": palette.bad(verdict)
            case "no": palette.good(verdict)
            default: palette.warning(verdict)
            }
        var lines = ["Action needed now? \(colored)"]
        if let first = page.first { lines.append("see first: kvctl debug runbook \(first)") }
        lines += ["", palette.strong(page.title)]
        for one in page.cases {
            lines.append(TextTable.plain(one.text))
            if let advice = one.advice {
                lines.append("      " + TextTable.plain(advice))
            }
        }
        if page.omitted > 0 {
            lines.append("and \(Quantity.grouped(page.omitted)) more")
        }
        return lines
    }

    /// Prints a command of the runbook, and runs it if it is read-only.
    private static func show(
        command block: RunbookView.Block, _ invocation: Invocation, _ palette: Palette
    ) {
        let line = TextTable.plain(block.text)
        let comment = block.comment.map { "  # \($0)" } ?? ""
        let words = block.words ?? []
        guard let command = Command.named(words, in: CommandCatalog.all), isReadOnly(words) else {
            return Terminal.data("(not run) \(line)\(comment)")
        }
        Terminal.data(palette.strong("$ \(line)") + comment)
        let flags = Command.globalFlags.flatMap { flag in
            invocation.strings(flag.name).map {
                "--\(flag.name)" + (flag.value == nil ? "" : "=\($0)")
            }
        }
        do throws(Failure) {
            _ = try command.run(
                try Invocation(command, Array(words.dropFirst(command.path.count)) + flags))
        } catch {
            // A failure is diagnostic output too.
            Terminal.data("kvctl: " + TextTable.plain(error.message))
        }
        Terminal.data("")
    }

    private static func isReadOnly(_ words: [String]) -> Bool {
        readOnlyCommands.contains { pattern in
            pattern.split(separator: " ").elementsEqual(words) { wanted, word in
                wanted == "*" ? !word.hasPrefix("-") : wanted == word
            }
        }
    }
}
