// OBJECT and MEMORY: what tools ask about single tables, and about the room that things take.

import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore

extension CommandTable {
    static let objectCommands: [CommandSpec] =
        container("object", .generic, "inspect how a value is stored") + [
            CommandSpec(
                id: .objectEncoding, name: "object|encoding", arity: 3, group: .generic,
                access: .names(.read),
                keyPosition: 2, form: "key",
                summary:
                    "return a key's encoding: listpack for a small hash, hashtable for a "
                    + "sharded one (a table), int, embstr or raw for a string; nil when it is "
                    + "missing"
            ) { $0.look($1, .objectEncoding, 2..<3) },
            CommandSpec(
                id: .objectRefcount, name: "object|refcount", arity: 3, group: .generic,
                access: .names(.read),
                keyPosition: 2, form: "key",
                summary:
                    "return a key's reference count: always 1, or nil if the key does not exist"
            ) { $0.look($1, .objectRefcount, 2..<3, .withoutValue) },
            CommandSpec(
                id: .objectIdletime, name: "object|idletime", arity: 3, group: .generic,
                access: .names(.read),
                keyPosition: 2, form: "key",
                summary: "return a key's idle time: always 0, because access times are not tracked"
            ) { $0.look($1, .objectIdletime, 2..<3, .withoutValue) },
            CommandSpec(
                id: .objectFreq, name: "object|freq", arity: 3, group: .generic,
                access: .names(.read), keyPosition: 2,
                form: "key", summary: "not supported: access frequency is not tracked"
            ) { $0.look($1, .objectFreq, 2..<3, .withoutValue) },
        ]
        + container("memory", .server, "inspect memory and storage usage") + [
            CommandSpec(
                id: .memoryUsage, name: "memory|usage", arity: -3, group: .server,
                access: .names(.read), keyPosition: 2,
                isBarrier: true, form: "key [SAMPLES count]",
                summary:
                    "return the size in bytes of a key and its value; for a table, an estimate"
                    + " from its first records"
            ) { $0.measure($1) },
            CommandSpec(
                name: "memory|stats", arity: 2, group: .server, access: .nothing,
                summary: "return the memory usage of this router"
            ) { session, _ in session.tellMemory() },
            CommandSpec(
                name: "memory|doctor", arity: 2, group: .server, access: .nothing,
                summary: "return advice on memory and storage"
            ) { session, _ in
                session.reply {
                    $0.bulk(
                        "Values are stored on the nodes' disks, not in this router's memory:"
                            + " run kvctl doctor to diagnose storage problems.\n"
                    )
                }
            },
            CommandSpec(
                name: "memory|malloc-stats", arity: 2, group: .server, access: .nothing,
                summary: "allocator statistics are not collected"
            ) { session, _ in
                session.reply { $0.bulk("Stats not supported for the current allocator") }
            },
            CommandSpec(
                name: "memory|purge", arity: 2, group: .server, access: .nothing,
                summary: "accepted for Redis compatibility, but has no effect"
            ) { session, _ in session.reply { $0.ok() } },
        ]
}

extension ClientSession {
    fileprivate func measure(_ command: ParsedCommand) {
        var samples = 5
        if command.count > 3 {
            guard command.count == 5, command.argument(3, is: "SAMPLES"),
                let wanted = command.integer(4), wanted >= 0
            else { return refuseSyntax() }
            samples = wanted == 0 ? .max : Int(wanted)
        }
        guard router.core.map.clientTable(named: command[2]) != nil else {
            return look(command, .keyMemory, 2..<3)
        }
        var query = ListWalk.Query(table: command.bytes(2))
        query.limit = min(samples, Limits.listPageMax)
        begin(.memoryUsage, query)
    }

    fileprivate func tellMemory() {
        let usage = router.host.processUsage
        let facts = [
            ("peak.allocated", Int64(usage.peakBytes)),
            ("total.allocated", Int64(usage.residentBytes)),
            ("clients.normal", Int64(router.clients.unreadBytes)),
            ("keys.count", Int64(router.core.map.clientTables.count)),
        ]
        reply { writer in
            writer.map(pairs: facts.count)
            for (name, value) in facts {
                writer.bulk(name)
                writer.integer(value)
            }
        }
    }
}
