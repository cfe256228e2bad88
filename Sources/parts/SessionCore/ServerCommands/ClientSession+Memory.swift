// MEMORY: the size of a key or table, and the memory of the router.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import RouterCore
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    static let memoryCommands: [CommandDefinition] =
        container("memory", .server, "inspect memory and storage usage") + [
            CommandDefinition(
                name: "memory|usage", arity: -3, group: .server,
                access: .names(.read), keyPosition: 2,
                isBarrier: true, form: "key [SAMPLES count]",
                summary:
                    "return the size in bytes of a key and its value; for a table, an estimate"
                    + " from its first records",
                traits: CommandTraits(operationClass: .list, handler: .scan, usesRecords: true)
            ) { $0.measure($1) },
            CommandDefinition(
                name: "memory|stats", arity: 2, group: .server, access: .nothing,
                summary: "return the memory usage of this router"
            ) { session, _ in session.tellMemory() },
            CommandDefinition(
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
            CommandDefinition(
                name: "memory|malloc-stats", arity: 2, group: .server, access: .nothing,
                summary: "allocator statistics are not collected"
            ) { session, _ in
                session.reply { $0.bulk("Stats not supported for the current allocator") }
            },
            CommandDefinition(
                name: "memory|purge", arity: 2, group: .server, access: .nothing,
                summary: "accepted for Redis compatibility, but has no effect"
            ) { session, _ in session.reply { $0.ok() } },
        ]

    /// MEMORY USAGE of a key that is not a table in the map.
    static let keyMemoryUsage: CommandDefinition = {
        let spec = CommandSpec(
            name: "memory|usage", arity: -3, group: .server, access: .names(.read), keyPosition: 2,
            summary: "")
        let reply = ReplyFormat.parameterized { command in
            let keyBytes = command[2].count
            return { result, writer in
                guard let value = result.value else { return writer.null() }
                // A record begins with a flags byte, and its expiry time if it has one.
                let record = keyBytes + (result.deadline == .never ? 1 : 9) + value.count
                let pages = StoredValue(kind: result.kind, content: value).estimatedPageBytes
                writer.integer(Int64(record + pages))
            }
        }
        var definition = CommandDefinition(
            DataCommand(spec, .get(.content, GetRequest.subcommandKey), reply: reply))
        definition.traits.typeRules?.table = .reject
        return definition
    }()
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
        guard isTable(command[2]) else { return dispatcher.run(command, .keyMemoryUsage) }
        scans.estimateSize(of: command.bytes(2), samples: samples, CommandTable.find(command)!)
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
