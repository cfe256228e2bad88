// The subcommands of OBJECT.

import RESP
import SecurityCore
import ValueCore

public enum ObjectCommands {
    public static let all: [DataCommand] = [
        object(
            "encoding", .content,
            summary: "return a key's encoding: listpack for a small hash, hashtable for a "
                + "sharded one (a table), int, embstr or raw for a string; nil when it is missing"
        ) { $1.bulk(encoding(of: $0)) },
        object(
            "refcount", .metadata,
            summary: "return a key's reference count: always 1, or nil if the key does not exist"
        ) { $1.integer(1) },
        object(
            "idletime", .metadata,
            summary: "return a key's idle time: always 0, because access times are not tracked"
        ) { $1.integer(0) },
        object("freq", .metadata, summary: "not supported: access frequency is not tracked") {
            $1.error(
                "ERR", "An LFU maxmemory policy is not selected, access frequency not tracked.")
        },
    ]

    /// Defines a subcommand of OBJECT. `reply` formats an existing value; a missing key gets nil.
    private static func object(
        _ name: String, _ projection: Projection, summary: String,
        reply: @escaping @Sendable (StoredValue, inout RESPWriter) -> Void
    ) -> DataCommand {
        DataCommand(
            CommandSpec(
                name: "object|\(name)", arity: 3, group: .generic, access: .names(.read),
                keyPosition: 2, syntax: "key", summary: summary),
            .get(projection, GetRequest.subcommandKey),
            reply: .one { result, writer in
                if let value = result.stored { reply(value, &writer) } else { writer.null() }
            })
    }

    /// The encoding that Redis would use.
    private static func encoding(of value: StoredValue) -> String {
        switch value.kind {
        case .table, .pagedHash, .page: "hashtable"
        case .hash: "listpack"
        case .list: value.pageOwner == 0 ? "listpack" : "quicklist"
        case .set: value.pageOwner == 0 ? "listpack" : "hashtable"
        case .sortedSet: value.pageOwner == 0 ? "listpack" : "skiplist"
        case .stream: "stream"
        case .string where Int64(canonical: value.content) != nil: "int"
        case .string: value.content.count <= 44 ? "embstr" : "raw"
        }
    }
}
