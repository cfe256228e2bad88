// What to suggest for a command that does not exist.

import SettingsCore

enum CommandHints {
    /// Terms that operators know from other systems, and the commands that do the job here.
    private static let hints: [(terms: [String], text: String)] = [
        (
            ["cordon", "node cordon"],
            """
            to place no replicas on a node: kvctl node weight NODE 0
            to prepare it for a restart: kvctl node maintenance NODE --for 30m
            """
        ),
        (
            ["uncordon", "node uncordon", "recommission", "node recommission"],
            "to use a node again: kvctl node weight NODE 10, and after a drain: kvctl node drain NODE --end"
        ),
        (
            ["node status", "node show", "node get"],
            "for all nodes: kvctl nodes\nfor one node: kvctl node describe NODE"
        ),
        (
            ["pitr", "rpo", "snapshot", "table restore", "data-backup restore"],
            """
            for point-in-time recovery: kvctl restore-table TABLE --at TIME --as NEW
            for the available recovery points: kvctl data-backup list
            for the backup lag (RPO): kvctl data-backup status
            """
        ),
        (
            ["mtls", "tls", "auth", "security enable"],
            """
            to enable mTLS: kvctl security accept, then kvctl security require
            for the current mode: kvctl security status
            """
        ),
        (
            ["rollback", "downgrade", "upgrade rollback", "ops rollback"],
            """
            to roll back an upgrade that is not finalized: kvctl cluster rollback
            to do that by hand: kvctl upgrade hold, then install the previous version
            to undo an operation: kvctl ops reverse ID
            to recover earlier data: kvctl restore-table TABLE --at TIME --as NEW
            """
        ),
        (
            ["node add", "node create", "router add"],
            """
            to add it to a cluster: edit cluster.yaml, then kvctl cluster apply
            to add it to a playground: kvctl playground add
            """
        ),
        (["cas"], "for compare-and-set: kvctl put TABLE KEY VALUE --if SEQUENCER"),
    ]

    /// For each noun, the commands that act on it but are outside its family. A list, because the
    /// word alone would mislead: `user del` must not suggest deleting a record.
    static let related: [String: [String]] = [
        "cluster": [
            "status", "health", "doctor", "wait", "events", "top", "rebalance", "verify",
            "restore", "recover", "version",
        ],
        "group": ["replace", "rebalance"],
        "node": ["replace", "rebalance"],
        "record": ["get", "put", "del", "list"],
        "replica": ["replace", "verify"],
        "shard": ["shards", "split", "move", "merge"],
        "table": ["shards", "split", "move", "merge", "import", "export", "verify", "heat"],
    ]

    /// Verbs that different families use for the same job.
    private static let synonyms = [
        ["create", "add", "new"], ["drop", "remove", "delete", "del", "rm"],
        ["describe", "show", "get", "info", "status"], ["list", "ls"],
    ]

    /// The error for `words`: an unknown first word, or a family and an unknown verb.
    static func unknown(_ words: [String], among commands: [Command]) -> Failure {
        let isFamily = words.count > 1 && commands.contains { $0.path[0] == words[0] }
        let meant = meant(by: words, among: commands.map(\.name))
        let path = Array(words.prefix(isFamily || meant != nil ? 2 : 1))
        let help = (["kvctl"] + words.prefix(isFamily ? 1 : 0) + ["--help"]).joined(separator: " ")
        let hint = hint(path, meant: meant, commands)
        return Failure(
            .usage, "unknown command '\(path.joined(separator: " "))'\(hint)\nsee: \(help)")
    }

    /// The command for a noun and a verb in either order, of which the noun may be a plural and the
    /// verb a synonym.
    private static func meant(by words: [String], among names: [String]) -> String? {
        guard words.count > 1 else { return nil }
        let (first, second) = (words[0].lowercased(), words[1].lowercased())
        for (word, verb) in [(first, second), (second, first)] {
            let verbs = [verb] + (synonyms.first { $0.contains(verb) } ?? [])
            for noun in [word, word.hasSuffix("s") ? String(word.dropLast()) : word] {
                if related[noun]?.contains(verb) == true { return verb }
                if noun == "shard", verbs.contains("list") { return "shards" }
                if let name = verbs.map({ "\(noun) \($0)" }).first(where: names.contains) {
                    return name
                }
            }
        }
        return nil
    }

    private static func hint(_ path: [String], meant: String?, _ commands: [Command]) -> String {
        let term = path.joined(separator: " ").lowercased()
        if let hint = hints.first(where: { $0.terms.contains(term) }) { return "\n" + hint.text }
        if let meant { return "; did you mean kvctl \(meant)?" }
        let withFamily = commands.filter { $0.path.dropFirst().first == term }.map(\.name)
        if !withFamily.isEmpty { return "; did you mean \(withFamily.joined(separator: " or "))?" }
        let siblings = commands.filter { $0.path.starts(with: path.dropLast()) }
            .compactMap { $0.path.dropFirst(path.count - 1).first }
        return Suggestion.text(for: path[path.count - 1], in: siblings)
    }
}
