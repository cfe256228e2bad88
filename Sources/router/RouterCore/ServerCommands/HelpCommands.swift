import KVBase
import LeaderCommands
import RESP
import RedisCommands
import SecurityCore

extension CommandTable {
    static let commandCommands: [CommandDefinition] = [
        .init(
            name: "command", arity: -1, group: .server, access: .nothing,
            summary: "describe all supported commands"
        ) { session, command in
            guard command.count == 1 else { return session.pipeline.refuseSubcommand(command) }
            session.helpCommands.describe(commands)
        },
        .init(
            name: "command|count", arity: 2, group: .server, access: .nothing,
            summary: "return the number of supported commands"
        ) { session, _ in session.pipeline.reply { $0.integer(Int64(commands.count)) } },
        .init(
            name: "command|list", arity: -2, group: .server, access: .nothing,
            syntax: "[FILTERBY MODULE|ACLCAT|PATTERN text]",
            summary: "list the names of the supported commands"
        ) { $0.helpCommands.listCommands($1) },
        .init(
            name: "command|info", arity: -2, group: .server, access: .nothing,
            syntax: "[name [name ...]]",
            summary: "return the arity, flags and key positions of commands"
        ) { session, command in
            guard session.helpCommands.checkNames(command) else { return }
            session.helpCommands.describe(
                command.count == 2 ? commands : (2..<command.count).map { find(command[$0])?.spec })
        },
        .init(
            name: "command|docs", arity: -2, group: .server, access: .nothing,
            syntax: "[name [name ...]]",
            summary: "return command documentation, as shown by redis-cli"
        ) { $0.helpCommands.documentCommands($1) },
        .init(
            name: "command|getkeys", arity: -3, group: .server, access: .nothing,
            syntax: "command [argument [argument ...]]",
            summary: "extract the key and table names from a given command"
        ) { $0.helpCommands.findKeys($1, hasFlags: false) },
        .init(
            name: "command|getkeysandflags", arity: -3, group: .server, access: .nothing,
            syntax: "command [argument [argument ...]]",
            summary: "return the keys and tables of a command, with access flags"
        ) { $0.helpCommands.findKeys($1, hasFlags: true) },
        .init(
            name: "command|help", arity: 2, group: .server, access: .nothing,
            summary: "show this help"
        ) {
            $0.helpCommands.listSubcommands($1)
        },
        .init(
            name: "kv.help", arity: 1, group: .rangekeeper, access: .nothing,
            summary: "show this help"
        ) {
            session, _ in
            session.helpCommands.replyLines(
                specs.filter { $0.group == .rangekeeper }.map { "\($0.usage): \($0.summary)" })
        },
    ]
}

extension CommandSpec {
    fileprivate var usage: String {
        let name = name.uppercased().split(separator: "|").last!
        return syntax.isEmpty ? String(name) : "\(name) \(syntax)"
    }
}

/// Runs COMMAND, KV.HELP and the HELP subcommands, which describe the command table.
struct HelpCommands {
    let router: Router
    let pipeline: Pipeline

    // MARK: For programs

    /// Checks that COMMAND INFO or COMMAND DOCS names no more commands than exist. If it names more, replies with an
    /// error and returns false. Each name has a long reply, so thousands would delay other clients.
    fileprivate func checkNames(_ command: ParsedCommand) -> Bool {
        let (count, most) = (command.count - 2, CommandTable.specs.count)
        guard count > most else { return true }
        pipeline.reply(
            DatabaseError(
                .tooLarge, "\(count) command names given, but only \(most) commands exist"))
        return false
    }

    fileprivate func describe(_ specs: [CommandSpec?]) {
        pipeline.reply { writer in
            writer.array(count: specs.count)
            for spec in specs {
                if let spec { Self.write(spec, &writer) } else { writer.null() }
            }
        }
    }

    /// Writes a command's name, arity, flags, first key, last key, step, categories, tips, key specs and subcommands.
    private static func write(_ spec: CommandSpec, _ writer: inout RESPWriter) {
        writer.array(count: 10)
        writer.bulk(spec.name)
        writer.integer(Int64(spec.arity))
        var flags = [spec.isWrite ? "write" : "readonly"]
        if case .command(timeout: .some)? = CommandTable.find(spec.name)?.program {
            flags.append("blocking")
        }
        if spec.findKeys != nil { flags.append("movablekeys") }
        writer.set(count: flags.count)
        for flag in flags { writer.simple(flag) }
        writer.integer(Int64(spec.keyPosition))
        writer.integer(Int64(spec.lastKeyPosition ?? spec.keyPosition))
        writer.integer(spec.keyPosition > 0 ? Int64(spec.keyStep) : 0)
        writer.set(count: spec.categories.count)
        for category in spec.categories { writer.simple("@" + category) }
        for _ in 0..<2 { writer.array(count: 0) }
        let subcommands = CommandTable.subcommands(of: spec)
        writer.array(count: subcommands.count)
        for subcommand in subcommands { write(subcommand, &writer) }
    }

    fileprivate func listCommands(_ command: ParsedCommand) {
        guard let specs = filteredCommands(command) else { return }
        pipeline.reply { writer in
            writer.array(count: specs.count)
            for spec in specs { writer.bulk(spec.name) }
        }
    }

    /// Returns the commands that COMMAND LIST asks for; nil after an error reply.
    private func filteredCommands(_ command: ParsedCommand) -> [CommandSpec]? {
        if command.count == 2 { return CommandTable.specs }
        guard command.count == 5, command.argument(2, is: "FILTERBY") else {
            pipeline.reply(.syntax)
            return nil
        }
        if command.argument(3, is: "MODULE") { return [] }
        let wanted = Bytes(command.text(4).lowercased().utf8)
        if command.argument(3, is: "ACLCAT") {
            return CommandTable.specs.filter { spec in
                spec.categories.contains { Bytes($0.utf8) == wanted }
            }
        }
        guard command.argument(3, is: "PATTERN") else {
            pipeline.reply(.syntax)
            return nil
        }
        guard let pattern = pipeline.readPattern(wanted) else { return nil }
        return CommandTable.specs.filter { pattern.matches(Bytes($0.name.utf8)) }
    }

    /// For each permission, the flag by which COMMAND GETKEYSANDFLAGS reports that a command uses a key in that way.
    private static let flags: [(right: TablePermissions, name: String)] = [
        (.read, "access"), (.write, "update"), (.create, "insert"), (.drop, "delete"),
    ]

    fileprivate func findKeys(_ command: ParsedCommand, hasFlags: Bool) {
        func refuse(_ message: String) { pipeline.reply(DatabaseError(.invalidRequest, message)) }
        guard let spec = CommandTable.find(command, from: 2)?.spec else {
            return refuse("Invalid command specified")
        }
        guard spec.accepts(command.count - 2) else {
            return refuse("Invalid number of arguments specified for command")
        }
        let inner = command.dropFirst(2)
        let positions = spec.keyPositions(of: inner)
        guard !positions.isEmpty || spec.findKeys != nil else {
            return refuse("The command has no key arguments")
        }
        pipeline.reply { writer in
            writer.array(count: positions.count)
            for (number, position) in positions.enumerated() {
                if hasFlags { writer.array(count: 2) }
                writer.bulk(command[2 + position])
                guard hasFlags else { continue }
                let permissions = spec.permissions(onName: number, of: inner)
                let flags = Self.flags.filter { permissions.contains($0.right) }
                writer.set(count: 1 + flags.count)
                writer.simple(permissions == .read ? "RO" : "RW")
                for flag in flags { writer.simple(flag.name) }
            }
        }
    }

    // MARK: For people

    fileprivate func documentCommands(_ command: ParsedCommand) {
        guard checkNames(command) else { return }
        let specs =
            command.count == 2
            ? CommandTable.commands
            : (2..<command.count).compactMap { CommandTable.find(command[$0])?.spec }
        pipeline.reply { Self.write(docsOf: specs, &$0) }
    }

    /// Writes the reply to COMMAND DOCS. A command without arguments gets an empty argument list, since redis-cli
    /// prints `(null)` if the list is missing.
    private static func write(docsOf specs: [CommandSpec], _ writer: inout RESPWriter) {
        writer.map(pairs: specs.count)
        for spec in specs {
            let subcommands = CommandTable.subcommands(of: spec)
            writer.bulk(spec.name)
            writer.map(pairs: subcommands.isEmpty ? 3 : 4)
            writer.bulk("summary")
            writer.bulk(spec.summary)
            writer.bulk("group")
            writer.bulk(spec.group.rawValue)
            writer.bulk("arguments")
            writer.arguments(CommandArgument.parse(spec.syntax))
            if subcommands.isEmpty { continue }
            writer.bulk("subcommands")
            write(docsOf: subcommands, &writer)
        }
    }

    /// Runs the HELP subcommand of a command such as CLIENT.
    func listSubcommands(_ command: ParsedCommand) {
        let spec = CommandTable.find(command[0])!.spec
        replyLines(
            ["\(spec.name.uppercased()) <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
                + CommandTable.subcommands(of: spec).flatMap { [$0.usage, "    \($0.summary)"] })
    }

    fileprivate func replyLines(_ lines: [String]) {
        pipeline.reply { writer in
            writer.array(count: lines.count)
            for line in lines { writer.simple(line) }
        }
    }
}

extension ClientSession {
    var helpCommands: HelpCommands { HelpCommands(router: router, pipeline: pipeline) }
}
