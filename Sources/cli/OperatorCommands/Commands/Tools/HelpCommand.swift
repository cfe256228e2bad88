import AdminAPI

/// Prints the help, as text or as a JSON description of all commands.
enum HelpCommand {
    static let command = Command(
        path: ["help"], summary: "list commands, or show the help of one",
        details:
            "With -o json, prints every command with its arguments, flags and examples.",
        positionals: [
            Positional(name: "NOUN", isRequired: false),
            Positional(name: "VERB", isRequired: false),
        ],
        flags: [.toggle("all", "list every command, the global flags and the exit codes")],
        examples: ["help", "help --all", "help table create", "help -o json"],
        run: { (invocation) throws(Failure) in
            let (words, all) = (invocation.positionals, CommandCatalog.all)
            let found = all.filter { $0.path.starts(with: words) }
            guard !found.isEmpty else { throw CommandHints.unknown(words, among: all) }
            let json: JSONValue = [
                "commands": .array(found.map(\.json)),
                "flags": .array(Command.globalFlags.map(\.json)),
            ]
            return invocation.output.print(json) { _ in
                guard words.isEmpty else { return [HelpText.page(words)] }
                return [invocation.has("all") ? HelpText.fullList(all) : HelpText.overview]
            }
        })
}

extension Command {
    fileprivate var json: JSONValue {
        [
            "name": .string(name), "summary": .string(summary),
            "aliases": .texts(aliases),
            // Scripts read this key to skip former names.
            "replacedBy": .null,
            "arguments": .array(
                positionals.map { argument in
                    [
                        "name": .string(argument.name), "isRequired": .bool(argument.isRequired),
                        "kind": .string(argument.kind.rawValue),
                        "isRepeated": .bool(argument.isRepeated),
                    ]
                }),
            "flags": .array(flags.map(\.json)), "examples": .texts(examples),
        ]
    }
}

extension Flag {
    fileprivate var json: JSONValue {
        [
            "name": .string(name), "short": short.map { .string(String($0)) } ?? .null,
            "value": .text(value),
            "choices": .texts(choices), "summary": .string(help),
            "replacedBy": .null,
        ]
    }
}
