// Additional names of commands and flags. A released name is never removed: a better one is added here.

enum Aliases {
    /// The alias for each declared name.
    private static let commands = [
        "certs authority": "certs ca",
        "config list": "config",
        "drain": "node drain",
        "group revive": "group unsafe-recover",
        "groups": "group list",
        "nodes": "node list",
        "routers": "router list",
        "security open": "security disable",
        "story": "events",
        "transfer": "group transfer-leader",
        "upgrade finish": "upgrade finalize",
    ]

    /// For each command, the alias for each declared flag name.
    private static let flags = [
        "certs rotate": ["new-seal": "new-root-secret"],
        "export": ["deadline": "ttl"],
        "import": ["deadline": "ttl", "anew": "restart", "note": "checkpoint"],
        "join-token": ["for": "ttl", "end": "revoke"],
        "story": ["words": "search"],
        "table create": ["if-missing": "if-not-exists"],
        "user password": ["beside": "keep-old", "end-old": "revoke-old"],
    ]

    /// `declared` under each of its names. Parsing, help and completion then treat all names alike.
    static func expand(_ declared: Command) -> [Command] {
        var command = declared
        command.flags = declared.flags.flatMap { expand($0, as: flags[declared.name]?[$0.name]) }
        guard let name = commands[declared.name] else { return [command] }
        var alias = command
        alias.path = name.split(separator: " ").map(String.init)
        alias.examples = declared.examples.map {
            $0.replacing(declared.name, with: name, maxReplacements: 1)
        }
        alias.aliases = [declared.name]
        command.aliases = [name]
        return [alias, command]
    }

    private static func expand(_ declared: Flag, as name: String?) -> [Flag] {
        guard let name else { return [declared] }
        var (alias, flag) = (declared, declared)
        (alias.name, alias.short, alias.declaredName) = (name, nil, declared.name)
        flag.replacedBy = name
        flag.help = "same as --\(name)"
        return [alias, flag]
    }
}
