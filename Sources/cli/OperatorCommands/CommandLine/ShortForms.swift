/// Adds the one-word names of the most frequent commands, which are declared as `NOUN VERB`.
enum ShortForms {
    /// The short form of each command that has one, by its full name.
    private static let names = [
        "cluster status": "status", "cluster doctor": "doctor", "shard split": "split",
        "node replace": "replace",
    ]

    /// Returns one `Command` for each name of the `declared` commands.
    static func expand(_ declared: [Command]) -> [Command] {
        declared.flatMap { command -> [Command] in
            guard let name = names[command.name] else { return [command] }
            var (full, short) = (command, command)
            full.aliases = [name]
            (short.path, short.aliases, short.isShortForm) = ([name], [command.name], true)
            short.examples = command.examples.map {
                $0.replacing(command.name, with: name, maxReplacements: 1)
            }
            return [full, short]
        }
    }
}
