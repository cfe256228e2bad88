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
            "for all nodes: kvctl node list\nfor one node: kvctl node describe NODE"
        ),
        (
            ["pitr", "rpo", "snapshot", "undrop", "table undrop"],
            """
            for point-in-time recovery: kvctl table restore TABLE --at TIME --as NEW
            for the available recovery points: kvctl backup points
            for the backup lag (RPO): kvctl backup status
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
            to recover earlier data: kvctl table restore TABLE --at TIME --as NEW
            """
        ),
        (
            ["node add", "node create", "router add"],
            """
            to add it to a cluster: edit cluster.yaml, then kvctl cluster apply
            to add it to a playground: kvctl playground add
            """
        ),
        (
            ["undo", "ops undo", "unsplit", "shard unsplit", "table unsplit"],
            "to undo an operation: kvctl ops reverse ID\nto join two shards: kvctl shard merge SHARD"
        ),
        (["throttle", "ops throttle"], "to slow copies down: kvctl config set copy.rate SIZE"),
        (["clients", "client list"], "for the load of each client: kvctl load who"),
        (["join-token list"], "for the unused tokens: kvctl certs list"),
        (["cas"], "for compare-and-set: kvctl record put TABLE KEY VALUE --if SEQUENCER"),
    ]

    /// For each noun (the first word of a command), related commands that start with another noun, for help and hints.
    /// They are listed by hand, because matching verbs would mislead: `user del` must not suggest deleting a record.
    static let related: [String: [String]] = [
        "backup": ["table restore", "keys restore", "metadata restore"],
        "cluster": ["load top", "table verify", "backup restore", "metadata recover", "version"],
        "group": ["node replace", "cluster rebalance"],
        "node": ["cluster rebalance"],
        "replica": ["node replace", "table verify"],
        "table": ["shard list", "shard split", "shard move", "shard merge", "load heat"],
    ]

    /// Groups of verbs with the same meaning, used to suggest the verb that a noun actually has.
    private static let synonyms = [
        ["create", "add", "new"], ["drop", "remove", "delete", "del", "rm"],
        ["describe", "show", "get", "info", "status"], ["list", "ls"],
    ]

    /// Returns the usage error for the unknown command `words`, with a suggestion if there is one. Either the first
    /// word is unknown, or it is a known noun followed by an unknown verb.
    static func unknown(_ words: [String], among commands: [Command]) -> Failure {
        let isFamily = commands.contains { $0.path[0] == words[0] }
        let help = isFamily ? "kvctl \(words[0]) --help" : "kvctl --help"
        let name = words.prefix(2).prefix { !$0.hasPrefix("-") }.joined(separator: " ")
        // A noun that was also a command, such as `config`, is not that command if a verb follows.
        for former in isFamily ? [name] : [name, words[0]] {
            guard let advice = FormerNames.advice(for: former) else { continue }
            return Failure(.usage, "unknown command '\(former)'\(advice)\nsee: \(help)")
        }
        let meant = meant(by: words, among: commands)
        let path = Array(words.prefix(isFamily || meant != nil ? 2 : 1))
        let hint = hint(path, meant: meant, commands)
        return Failure(
            .usage, "unknown command '\(path.joined(separator: " "))'\(hint)\nsee: \(help)")
    }

    /// Returns the name of the command that the user probably meant by `words`, or nil if none matches. Accepts the
    /// noun and verb in either order, a plural noun, and a synonym of the verb.
    private static func meant(by words: [String], among commands: [Command]) -> String? {
        guard words.count > 1 else { return nil }
        let (first, second) = (words[0].lowercased(), words[1].lowercased())
        for (word, verb) in [(first, second), (second, first)] {
            let verbs = [verb] + (synonyms.first { $0.contains(verb) } ?? [])
            let singular = word.hasSuffix("s") ? String(word.dropLast()) : word
            let nouns = [word, singular]
            for path in verbs.flatMap({ verb in nouns.map { [$0, verb] } }) {
                if let own = commands.first(where: { $0.path == path }) { return own.name }
            }
            // A verb that was once a command, as in `table shards`, stands for its successor.
            let successor =
                FormerNames.successors[verb]?.first ?? commands.first { $0.path == [verb] }?.name
            for noun in nouns {
                let other = related[noun]?.first { $0 == successor || $0.hasSuffix(" " + verb) }
                if let other { return other }
                if let successor, successor.hasPrefix(noun + " ") { return successor }
            }
        }
        return nil
    }

    private static func hint(_ path: [String], meant: String?, _ commands: [Command]) -> String {
        let term = path.joined(separator: " ").lowercased()
        if let hint = hints.first(where: { $0.terms.contains(term) }) { return "\n" + hint.text }
        if let meant { return "; did you mean kvctl \(meant)?" }
        let withNoun = commands.filter { $0.isListed && $0.path.dropFirst().first == term }
        if !withNoun.isEmpty {
            return "; did you mean \(withNoun.map(\.name).joined(separator: " or "))?"
        }
        return spellingHint(path, commands)
    }

    /// Returns a "did you mean" hint if the last word of `path` is misspelled; else "".
    private static func spellingHint(_ path: [String], _ commands: [Command]) -> String {
        let (index, noun) = (path.count - 1, path.dropLast())
        let siblings = commands.filter { $0.path.count > index && $0.path.starts(with: noun) }
        guard let word = Suggestion.match(for: path[index], in: siblings.map { $0.path[index] })
        else { return "" }
        return "; did you mean \(word)?"
    }
}
