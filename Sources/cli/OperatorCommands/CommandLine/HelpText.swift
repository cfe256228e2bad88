// The text behind `--help`.

import SettingsCore

enum HelpText {
    static let heading = """
        kvctl - operate a Rangekeeper cluster

        usage: kvctl NOUN VERB [ARGUMENTS] [FLAGS]
        """

    /// Lists every command, for `help --all`. scripts/manpage.py parses this layout.
    static func fullList(_ commands: [Command]) -> String {
        """
        \(heading)

        \(list(commands.filter(\.isListed).sorted { $0.path[0] < $1.path[0] }))

        Global flags:
        \(list(Command.globalFlags))

        The cluster is selected by --dir, --controllers, KVCTL_CONTROLLERS or the context saved by
        kvctl user login.
        The client certificate comes from --identity, KVCTL_IDENTITY or the context.
        Data goes to standard output, messages to standard error.
        Exit codes: 0 ok, 1 failure, 2 usage, 3 unreachable, 4 unauthenticated, 5 unhealthy,
        6 timeout, 7 refused by a precondition, 78 data written by a newer version, 130 interrupted.

        Examples:
          kvctl playground up --dir /tmp/rk --detach
          kvctl status --dir /tmp/rk
          kvctl NOUN VERB --help
        """
    }

    /// The help of a noun or a command.
    static func page(_ words: [String]) -> String {
        if let command = CommandCatalog.all.first(where: { $0.path == words }) {
            return of(command)
        }
        return family(words[0], CommandCatalog.all.filter { $0.path[0] == words[0] })
    }

    private static func family(_ name: String, _ commands: [Command]) -> String {
        let related = CommandHints.related[name].map {
            HelpLayout.wrap("Related commands: " + $0.joined(separator: ", ")) + "\n"
        }
        return """
            usage: kvctl \(name) VERB [ARGUMENTS] [FLAGS]

            \(list(commands))

            \(related ?? "")see: kvctl \(name) VERB --help
            """
    }

    private static func of(_ command: Command) -> String {
        var sections = ["kvctl \(command.name) - \(command.summary)"]
        sections.append("usage: kvctl \(command.synopsis) [FLAGS]")
        if !command.details.isEmpty { sections.append(HelpLayout.wrap(command.details)) }
        if !command.aliases.isEmpty {
            sections.append("Also available as: " + command.aliases.joined(separator: ", "))
        }
        if !command.flags.isEmpty { sections.append("Flags:\n" + list(command.flags)) }
        sections.append("Global flags:\n" + list(Command.globalFlags))
        let examples = command.examples.map(example)
        sections.append("Examples:\n" + examples.joined(separator: "\n"))
        return sections.joined(separator: "\n\n")
    }

    /// Formats an example for help. A long one continues on further lines, each of which starts with a flag.
    private static func example(_ example: String) -> String {
        let line = "  kvctl " + example
        guard line.count > HelpLayout.width else { return line }
        let parts = line.split(separator: " --").enumerated().map { $0 > 0 ? "--\($1)" : "\($1)" }
        return HelpLayout.fill(parts, columns: HelpLayout.width - 8)
            .joined(separator: " \\\n      ")
    }

    private static func list(_ commands: [Command]) -> String {
        pairs(
            commands.map { command in
                (
                    command.synopsis,
                    command.summary + command.aliases.map { " (short: \($0))" }.joined()
                )
            })
    }

    private static func list(_ flags: [Flag]) -> String {
        pairs(
            flags.map { flag in
                let short = flag.short.map { "-\($0), " } ?? ""
                let value = flag.value.map { " " + $0 } ?? ""
                return ("\(short)--\(flag.name)\(value)", flag.help)
            })
    }

    /// Lays out names and texts in two columns. After an overlong name, the text starts a new line.
    private static func pairs(_ pairs: [(String, String)]) -> String {
        let width = pairs.map(\.0.count).filter { $0 <= 32 }.max() ?? 32
        let lineBreak = "\n" + String(repeating: " ", count: width + 4)
        return pairs.map { name, text in
            let gap =
                name.count > width
                ? lineBreak : String(repeating: " ", count: width - name.count + 2)
            let lines = HelpLayout.fill(
                HelpLayout.words(text), columns: HelpLayout.width - width - 4)
            return "  " + name + gap + lines.joined(separator: lineBreak)
        }.joined(separator: "\n")
    }
}
