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
            to roll back an upgrade that is not finalized: kvctl upgrade hold, then install the previous version
            to undo an operation: kvctl ops reverse ID
            to recover earlier data: kvctl restore-table TABLE --at TIME --as NEW
            """
        ),
        (["cas"], "for compare-and-set: kvctl put TABLE KEY VALUE --if SEQUENCER"),
    ]

    /// The error for `words`: an unknown first word, or a family and an unknown verb.
    static func unknown(_ words: [String], among commands: [Command]) -> Failure {
        let isFamily = words.count > 1 && commands.contains { $0.path[0] == words[0] }
        let path = Array(words.prefix(isFamily ? 2 : 1))
        let help = (["kvctl"] + path.dropLast() + ["--help"]).joined(separator: " ")
        return Failure(
            .usage,
            "unknown command '\(path.joined(separator: " "))'\(hint(path, commands))\nsee: \(help)")
    }

    private static func hint(_ path: [String], _ commands: [Command]) -> String {
        let term = path.joined(separator: " ").lowercased()
        if let hint = hints.first(where: { $0.terms.contains(term) }) { return "\n" + hint.text }
        let withFamily = commands.filter { $0.path.dropFirst().first == term }.map(\.name)
        if !withFamily.isEmpty { return "; did you mean \(withFamily.joined(separator: " or "))?" }
        let siblings = commands.filter { $0.path.starts(with: path.dropLast()) }
            .compactMap { $0.path.dropFirst(path.count - 1).first }
        return Suggestion.text(for: path[path.count - 1], in: siblings)
    }
}
