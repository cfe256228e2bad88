// The definitions of the EVAL and SCRIPT commands, which routers and leaders share.

import KVBase
import RESP
import RedisCommands
import SecurityCore

public enum ScriptCommands {
    /// The specs of EVAL, EVALSHA and their _RO forms. Routers send the source of each script with the program.
    public static let evaluations: [CommandSpec] = [
        evaluation("eval", "script", [.read, .write], summary: "run a Lua script atomically"),
        evaluation("eval_ro", "script", .read, summary: "run a Lua script that does not write"),
        evaluation("evalsha", "sha1", [.read, .write], summary: "run a Lua script by its digest"),
        evaluation(
            "evalsha_ro", "sha1", .read, summary: "run a read-only Lua script by its digest"),
    ]

    public static let load = subcommand(
        "load", arity: 3, .nothing, syntax: "script",
        summary: "store a script in the selected database; returns its digest")
    public static let exists = subcommand(
        "exists", arity: -3, .nothing, syntax: "sha1 [sha1 ...]",
        summary: "return 1 for each script that EVALSHA would find, otherwise 0")
    public static let flush = subcommand(
        "flush", arity: -2, .everywhere(.write), syntax: "[ASYNC|SYNC]",
        summary: "delete the stored scripts of the selected database")

    /// Returns the internal command with which routers fetch the source of a stored script. Clients cannot send it.
    public static func lookup(_ digest: Bytes) -> [Bytes] {
        [Bytes("SCRIPT".utf8), Bytes("SOURCE".utf8), digest]
    }

    /// The positions of the keys that an EVAL command declares. Throws if `numkeys` is invalid.
    public static func keys(of command: ParsedCommand) throws(DatabaseError) -> Range<Int> {
        guard let count = command.integer(2) else {
            throw DatabaseError(.invalidRequest, "value is not an integer or out of range")
        }
        guard count >= 0 else {
            throw DatabaseError(.invalidRequest, "Number of keys can't be negative")
        }
        guard count <= command.count - 3 else {
            throw DatabaseError(
                .invalidRequest, "Number of keys can't be greater than number of args")
        }
        return 3..<3 + Int(count)
    }

    /// Converts a hexadecimal SHA-1 argument to lower case; nil unless it has 40 bytes. The digits are not validated.
    public static func digest(_ argument: UnsafeRawBufferPointer) -> Bytes? {
        argument.count == 40 ? argument.map { 65...70 ~= $0 ? $0 + 32 : $0 } : nil
    }

    public static func text(ofDigest digest: Bytes) -> Bytes { HexText.ascii(digest) }

    private static func evaluation(
        _ name: String, _ first: String, _ permissions: TablePermissions, summary: String
    ) -> CommandSpec {
        var spec = CommandSpec(
            name: name, arity: -3, group: .scripting, access: .names(permissions),
            syntax: "\(first) numkeys [key [key ...]] [arg [arg ...]]", summary: summary)
        spec.findKeys = { (try? keys(of: $0)).map(Array.init) ?? [] }
        return spec
    }

    private static func subcommand(
        _ name: String, arity: Int, _ access: CommandAccess, syntax: String, summary: String
    ) -> CommandSpec {
        CommandSpec(
            name: "script|\(name)", arity: arity, group: .scripting, access: access, syntax: syntax,
            summary: summary)
    }
}
