// The other names of commands and flags: four short forms, and the former names.

/// Adds short forms and former names to the commands, which are declared as `NOUN VERB`. A former name permanently
/// keeps its behaviour, exit codes and JSON, and completion still offers it, but help, messages and the manual never
/// show it.
enum Spellings {
    /// The short form of each command that has one, by its full name.
    private static let shortForms = [
        "cluster status": "status", "cluster doctor": "doctor", "shard split": "split",
        "node replace": "replace",
    ]

    private struct FormerName: Sendable {
        let name: String
        let current: String
        /// Adjusts the current command to behave as it did under the former name.
        let adapt: @Sendable (inout Command) -> Void

        init(
            _ name: String, _ current: String,
            _ adapt: @escaping @Sendable (inout Command) -> Void = { _ in }
        ) {
            (self.name, self.current, self.adapt) = (name, current, adapt)
        }
    }

    /// The command names of earlier releases, each with its current name. Entries are never removed, because scripts
    /// may use them.
    private static let formerNames: [FormerName] = [
        .init("apply", "ops apply"),
        .init("audit", "audit list"),
        .init("certs", "certs list"),
        .init("certs authority", "certs ca"),
        .init("config", "config list"),
        .init("data-backup status", "backup status", limitToData),
        .init("data-backup now", "backup now", limitToData),
        .init("data-backup list", "backup points"),
        .init("data-backup verify", "backup verify", limitToData),
        .init("data-backup drill", "backup drill"),
        .init("data-backup keep", "backup keep"),
        .init("data-backup kit", "backup kit", limitToData),
        .init("data-backup key", "backup key"),
        .init("del", "record delete"),
        .init("drain", "node drain"),
        .init("events", "cluster events"),
        .init("export", "table export"),
        .init("get", "record get"),
        .init("group revive", "group unsafe-recover"),
        .init("groups", "group list"),
        .init("health", "cluster health"),
        .init("heat", "load heat"),
        .init("import", "table import", FileCommands.addDatabaseImport),
        .init("join-token", "join-token create", CertificateCommands.addTokenRevocation),
        .init("list", "record list"),
        .init("login", "user login"),
        .init("merge", "shard merge"),
        .init("move", "shard move"),
        .init("nodes", "node list"),
        .init("put", "record put"),
        .init("rebalance", "cluster rebalance"),
        .init("recover", "metadata recover"),
        .init("restore", "metadata restore", MetadataRestoreCommands.addClusterRestore),
        .init("restore-table", "table restore"),
        .init("routers", "router list"),
        .init("runbook", "debug runbook"),
        .init("security open", "security disable"),
        .init("shards", "shard list"),
        .init("slow", "load slow"),
        .init("story", "cluster events"),
        .init("top", "load top"),
        .init("transfer", "group transfer-leader"),
        .init("upgrade finish", "upgrade finalize"),
        .init("verify", "table verify"),
        .init("wait", "cluster wait"),
        .init("whatif", "cluster whatif"),
        .init("who", "load who"),
        .init("why", "cluster why"),
    ]

    /// The renamed flags, by the command's current name. Each inner dictionary maps a flag's current name to its former
    /// name.
    private static let formerFlags = [
        "certs rotate": ["new-root-secret": "new-seal"],
        "cluster events": ["search": "words"],
        "join-token create": ["ttl": "for", "revoke": "end"],
        "table create": ["if-not-exists": "if-missing"],
        "table export": ["ttl": "deadline"],
        "table import": ["ttl": "deadline", "restart": "anew", "checkpoint": "note"],
        "user password": ["keep-old": "beside", "revoke-old": "end-old"],
    ]

    /// Returns the current name of a noun that may have been renamed.
    static func currentNoun(_ noun: String) -> String { noun == "data-backup" ? "backup" : noun }

    /// The former names of the command that is now called `current`.
    static func formerSpellings(of current: String) -> [String] {
        formerNames.filter { $0.current == current }.map(\.name)
    }

    /// Returns one `Command` for each name of the `declared` commands: full names, short forms and, last, former names.
    /// Also adds the former names of their flags.
    static func expand(_ declared: [Command]) -> [Command] {
        let current = declared.flatMap { command -> [Command] in
            guard let name = shortForms[command.name] else { return [command] }
            var (full, short) = (command, renamed(command, to: name))
            full.aliases = [name]
            short.isShortForm = true
            return [full, short]
        }
        let former = formerNames.map { former in
            guard let successor = declared.first(where: { $0.name == former.current }) else {
                preconditionFailure("'\(former.name)' stands for a command that does not exist")
            }
            var command = renamed(successor, to: former.name)
            command.replacedBy = former.current
            former.adapt(&command)
            return command
        }
        return (current + former).map(addingFormerFlags)
    }

    private static func renamed(_ declared: Command, to name: String) -> Command {
        var command = declared
        command.path = name.split(separator: " ").map(String.init)
        command.examples = declared.examples.map {
            $0.replacing(declared.name, with: name, maxReplacements: 1)
        }
        command.aliases = [declared.name]
        return command
    }

    private static func addingFormerFlags(_ original: Command) -> Command {
        guard let names = formerFlags[original.currentName] else { return original }
        var command = original
        command.flags = original.flags.flatMap { flag -> [Flag] in
            guard let name = names[flag.name] else { return [flag] }
            var former = flag
            (former.name, former.short, former.replacedBy) = (name, nil, flag.name)
            former.help = "same as --\(flag.name)"
            return [flag, former]
        }
        return command
    }

    private static func limitToData(_ command: inout Command) {
        command.flags.removeAll { $0.name == BackupScope.flag.name }
        command.impliedFlags[BackupScope.flag.name] = BackupScope.Coverage.data.rawValue
    }
}
