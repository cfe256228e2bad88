// The commands that the leader evaluates.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore

extension CommandTable {
    static let programCommands: [CommandDefinition] =
        LeaderCommands.native.map { CommandDefinition($0.spec, .command(timeout: $0.timeout)) }
        + ScriptCommands.evaluations.map {
            CommandDefinition($0, $0.name.hasPrefix("evalsha") ? .scriptByDigest : .script)
        }
        + container("xinfo", .stream, "inspect a stream")
        + container("xgroup", .stream, "manage the consumer groups of a stream")
        + container("script", .scripting, "manage stored Lua scripts") + [
            CommandDefinition(ScriptCommands.load, .scriptLoad),
            CommandDefinition(ScriptCommands.exists, .scriptExists),
            CommandDefinition(ScriptCommands.flush, .scriptFlush),
            CommandDefinition(
                name: "script|kill", arity: 2, group: .scripting, access: .nothing,
                summary: "end the long scripts of this user, or of all users if it is an admin"
            ) { session, command in
                let (router, connection) = (session.router, session.connection)
                // In Redis, no script runs beside a transaction.
                guard !session.transaction.isPlanning else {
                    return session.pipeline.reply { $0.write(.notBusy) }
                }
                let slot = session.pipeline.openSlot(CommandTable.find(command)!)
                router.killScripts(
                    of: connection.has(.admin) ? nil : connection.userName,
                    for: session.pipeline.destination(slot, 0))
            },
        ]
}

/// The kind of a command that the leader evaluates, which determines how the router prepares it for sending.
enum ProgramCommand: Sendable {
    case command(timeout: LeaderCommand.Timeout?)
    case script, scriptByDigest
    case scriptLoad, scriptExists, scriptFlush
}

extension CommandID {
    var program: ProgramCommand? {
        if case .program(let kind) = definition.body { kind } else { nil }
    }

    /// Whether this is a command on keys or hash fields that can also run within a program. Scans of keys cannot.
    var isAdaptable: Bool {
        guard case .store = definition.body else { return false }
        return traits.target == .fields || traits.target == .keys && traits.handler != .scan
    }

    /// Whether this is KEYS, SCAN or DBSIZE, which a leader evaluates within a transaction.
    var listsKeys: Bool { traits.handler == .scan && KeyListing.handles(definition.spec) }

    /// Whether the command names exactly one key, in argument 1.
    func hasOneKey(_ command: ParsedCommand) -> Bool {
        definition.spec.keyPosition == 1
            && (definition.spec.lastKeyPosition == nil || command.count == 2)
    }

    var isPublish: Bool { self == .publish || self == .shardPublish }
}
