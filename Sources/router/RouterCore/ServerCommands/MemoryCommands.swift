import CollectionCore
import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    static let memoryCommands: [CommandDefinition] =
        container("memory", .server, "inspect memory and storage usage") + [
            CommandDefinition(
                name: "memory|usage", arity: -3, group: .server,
                access: .names(.read), keyPosition: 2,
                isBarrier: true, syntax: "key [SAMPLES count]",
                summary:
                    "return the size in bytes of a key and its value; for a table, an estimate"
                    + " from its first records",
                traits: CommandTraits(operationClass: .list, handler: .scan, usesRecords: true)
            ) { $0.memoryCommands.measure($1) },
            CommandDefinition(
                name: "memory|stats", arity: 2, group: .server, access: .nothing,
                summary: "return the memory usage of this router"
            ) { session, _ in session.memoryCommands.reportMemory() },
            CommandDefinition(
                name: "memory|doctor", arity: 2, group: .server, access: .nothing,
                summary: "return advice on memory and storage"
            ) { session, _ in
                session.pipeline.reply {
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
                session.pipeline.reply { $0.bulk("Stats not supported for the current allocator") }
            },
            CommandDefinition(
                name: "memory|purge", arity: 2, group: .server, access: .nothing,
                summary: "accepted for Redis compatibility, but has no effect"
            ) { session, _ in session.pipeline.reply { $0.ok() } },
        ]

    /// The internal form of MEMORY USAGE that estimates a key's size from its own record. It is used while the map
    /// lacks the selected database, so that no leader can be asked.
    static let keyMemoryUsage: CommandDefinition = {
        let spec = CommandSpec(
            name: "memory|usage", arity: -3, group: .server, access: .names(.read), keyPosition: 2,
            summary: "")
        let reply = ReplyFormat.parameterized { command in
            let keyBytes = command[2].count
            return { result, writer in
                guard let content = result.value else { return writer.null() }
                let value = StoredValue(
                    kind: result.kind, deadline: result.deadline, content: content)
                writer.integer(Int64(keyBytes + value.recordBytes + value.estimatedPageBytes))
            }
        }
        var definition = CommandDefinition(
            DataCommand(spec, .get(.content, GetRequest.subcommandKey), reply: reply))
        definition.traits.typeRules?.table = .reject
        return definition
    }()
}

/// Runs MEMORY, which reports the size of a key or table, and the memory of the router.
final class MemoryCommands {
    private let router: Router
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let scans: ScanExecutor
    private let standalone: StandaloneProgram
    private let dispatcher: CommandDispatcher

    init(
        _ keyspace: Keyspace, _ pipeline: Pipeline, _ scans: ScanExecutor,
        _ standalone: StandaloneProgram, _ dispatcher: CommandDispatcher
    ) {
        router = pipeline.router
        (self.keyspace, self.pipeline, self.scans) = (keyspace, pipeline, scans)
        (self.standalone, self.dispatcher) = (standalone, dispatcher)
    }

    fileprivate func measure(_ command: ParsedCommand) {
        // A table's samples travel to the router, so it takes as few as Redis does.
        var samples = keyspace.isTable(command[2]) ? 5 : SizeSampling.defaultCount
        if command.count > 3 {
            guard command.count == 5, command.argument(3, is: "SAMPLES"),
                let wanted = command.integer(4), wanted >= 0
            else { return pipeline.reply(.syntax) }
            samples = wanted == 0 ? .max : Int(wanted)
        }
        let id = CommandTable.find(command)!
        if keyspace.isTable(command[2]) {
            scans.estimateSize(of: command.bytes(2), samples: samples, id)
        } else if keyspace.keyRoute(command[2]) != nil {
            measureAtLeader(command, id, samples: samples)
        } else {
            dispatcher.run(command, .keyMemoryUsage) { _ in }
        }
    }

    private func measureAtLeader(_ command: ParsedCommand, _ id: CommandID, samples: Int) {
        pipeline.postpone(command, .working)
        let slot = pipeline.openSlot(id)
        let request = StandaloneProgram.Request(
            command: KeySize.measure(command.bytes(2), samples: samples),
            database: keyspace.database,
            isWrite: false)
        let subject = SlowLog.Subject(key: command.bytes(2))
        standalone.run(request, slot: slot) { [unowned self] result in
            switch result {
            // The reply is in RESP2, whose null differs from that of RESP3.
            case .success(let reply) where (try? RESPReply(parsing: reply)) == .null:
                pipeline.complete(slot, as: id.traits.operationClass, about: subject) { $0.null() }
            case .success(let reply):
                pipeline.finish(slot, with: reply, about: subject)
            case .failure(var error):
                if error.code == .unknownOutcome { error.code = .unavailable }
                pipeline.complete(slot, as: id.traits.operationClass, error, about: subject)
            }
        }
    }

    fileprivate func reportMemory() {
        let usage = router.host.processUsage
        let facts = [
            ("peak.allocated", Int64(usage.peakBytes)),
            ("total.allocated", Int64(usage.residentBytes)),
            ("clients.normal", Int64(router.clients.unreadBytes)),
            ("keys.count", Int64(router.core.map.clientTables.count)),
        ]
        pipeline.reply { writer in
            writer.map(pairs: facts.count)
            for (name, value) in facts {
                writer.bulk(name)
                writer.integer(value)
            }
        }
    }
}
