import KVBase
import RESP
import RedisCommands

/// An index into the command table. Reply slots store it as their `kind`.
struct CommandID: Equatable {
    /// The ID of a reply slot whose reply the router writes itself, without a response from a node.
    static let other = CommandID(rawValue: 0)
    static let keyMemoryUsage = CommandID(rawValue: 1)
    /// The internal command that reads a stored script that the router's cache lacks.
    static let scriptLookup = CommandID(rawValue: 2)

    let rawValue: UInt16

    /// The definition, read in place: a copy would retain each string and closure on every request.
    var definition: CommandDefinition {
        unsafeAddress { UnsafePointer(CommandTable.definitions.baseAddress! + Int(rawValue)) }
    }
    var traits: CommandTraits { definition.traits }
    /// A copy of the specification. Per-request code uses `definition.spec`, which copies nothing.
    var spec: CommandSpec { definition.spec }
}

enum CommandTable {
    /// The internal commands, which clients cannot name, in the order of the constants in `CommandID`.
    private static let unlisted = [
        placeholder(CommandTraits()),
        keyMemoryUsage,
        placeholder(CommandTraits(handler: .program)),
    ]

    private static let listed: [CommandDefinition] = [
        DataCommand.topLevel.map(CommandDefinition.init), tableCommands, transactionCommands,
        connectionCommands, DatabaseCommands.definitions, clientCommands, userCommands,
        commandCommands, infoCommands,
        settingsCommands, container("object", .generic, "inspect how a value is stored"),
        ObjectCommands.all.map(CommandDefinition.init), memoryCommands, latencyCommands,
        topologyCommands, pubSubCommands, programCommands,
    ].flatMap { $0 }

    /// All definitions by ID. The buffer is immutable and never freed, so reading it needs no reference counting.
    fileprivate nonisolated(unsafe) static let definitions:
        UnsafeMutableBufferPointer<CommandDefinition> = {
            var all = unlisted + listed
            for index in all.indices {
                let start = UInt16(all.count)
                all += all[index].variants.map { CommandDefinition($0.command) }
                all[index].variantIDs = start..<UInt16(all.count)
            }
            let buffer = UnsafeMutableBufferPointer<CommandDefinition>.allocate(capacity: all.count)
            _ = buffer.initialize(fromContentsOf: all)
            return buffer
        }()

    static let ids = listed.indices.map { CommandID(rawValue: UInt16(unlisted.count + $0)) }
    /// The number of command IDs, including those of internal commands.
    static var idCount: Int { definitions.count }
    static let specs = listed.map(\.spec)
    static let commands = specs.filter { !$0.isSubcommand }

    private static let commandIndex = CommandIndex(ids.filter { !$0.spec.isSubcommand })
    private static let subcommandIndex = CommandIndex(ids.filter { $0.spec.isSubcommand })

    /// The subcommands, by the name of their parent command.
    private static let subcommands = Dictionary(grouping: specs.filter(\.isSubcommand)) {
        String($0.name.prefix { $0 != "|" })
    }

    static func find(_ name: UnsafeRawBufferPointer) -> CommandID? {
        commandIndex[name] ?? subcommandIndex[name]
    }

    static func find(_ name: String) -> CommandID? { Bytes(name.utf8).withUnsafeBytes { find($0) } }

    /// Returns the ID of the command whose name is argument `start`, or of its subcommand if the next argument names
    /// one. Returns nil for an unknown command.
    static func find(_ command: ParsedCommand, from start: Int = 0) -> CommandID? {
        guard let id = commandIndex[command[start]] else { return nil }
        // Commands on keys have no subcommands.
        guard id.definition.spec.keyPosition == 0, id.traits.handler != .program,
            start + 1 < command.count,
            command[start + 1].count <= CommandIndex.nameBytesMax
        else { return id }
        return find("\(id.spec.name)|\(command.text(start + 1))") ?? id
    }

    /// Returns all IDs under which a command can run: its own, its variants', and the internal form of MEMORY USAGE.
    static func forms(of id: CommandID) -> [CommandID] {
        let isMemoryUsage = id.definition.spec.name == keyMemoryUsage.spec.name
        return [id] + id.definition.variantIDs.map(CommandID.init)
            + (isMemoryUsage ? [.keyMemoryUsage] : [])
    }

    static func subcommands(of spec: CommandSpec) -> [CommandSpec] { subcommands[spec.name] ?? [] }

    /// Returns the definitions of a command that has only subcommands, such as CLIENT, and of its HELP subcommand.
    static func container(_ name: String, _ group: CommandGroup, _ summary: String)
        -> [CommandDefinition]
    {
        [
            CommandDefinition(
                name: name, arity: -2, group: group, access: .nothing, summary: summary
            ) { $0.pipeline.refuseSubcommand($1) },
            CommandDefinition(
                name: "\(name)|help", arity: 2, group: group, access: .nothing,
                summary: "show this help"
            ) { $0.helpCommands.listSubcommands($1) },
        ]
    }

    private static func placeholder(_ traits: CommandTraits) -> CommandDefinition {
        CommandDefinition(
            name: "", arity: 0, group: .server, access: .nothing, summary: "", traits: traits
        ) { _, _ in
            preconditionFailure("internal error: a placeholder is not a command")
        }
    }
}
