// Commands over all keys.

import KVBase
import RESP

enum KeyspaceCommands {
    static let all: [DataCommand] = [
        DataCommand(
            spec(
                "scan", arity: -2, syntax: "cursor [MATCH pattern] [COUNT n] [TYPE type]",
                summary: "iterate over key and table names; returns one page and the next cursor"),
            .scan { (command) throws(DatabaseError) in
                try .page(command, cursorAt: 1, isOfKeys: true)
            }),
        DataCommand(
            spec(
                "keys", arity: 2, syntax: "pattern",
                summary: "list the names of keys and tables that match a pattern"),
            .scan { (command) throws(DatabaseError) in
                let pattern = try GlobPattern(validating: command.bytes(1))
                return ScanRequest(selection: .matching(pattern), reply: .keys)
            }),
        DataCommand(
            spec(
                "dbsize", arity: 1, group: .server,
                summary: "return the number of keys and tables (counted by scanning them)"),
            .scan { _ in ScanRequest(selection: .count, reply: .count) }),
        DataCommand(
            spec("randomkey", arity: 1, summary: "return a random key or table name, or nil"),
            .scan { _ in
                ScanRequest(selection: .sample(count: 1, hasValues: false), reply: .keyOrNull)
            }),
    ]

    private static func spec(
        _ name: String, arity: Int, group: CommandGroup = .generic, syntax: String = "",
        summary: String
    ) -> CommandSpec {
        CommandSpec(
            name: name, arity: arity, group: group, access: .allNames, isBarrier: true,
            syntax: syntax,
            summary: summary)
    }
}
