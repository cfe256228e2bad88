// An entry of the router's command table.

import KVBase
import RESP
import RedisCommands

struct CommandDefinition: Sendable {
    typealias Handler = @Sendable (ClientSession, ParsedCommand) -> Void

    enum Body {
        /// A `DataCommand`, which reads or writes keys or fields.
        case store(StoreOperation)
        /// A command that the leader of its keys' shard evaluates as a program.
        case program(ProgramCommand)
        /// A command about the connection, the router or the cluster.
        case session(Handler)
    }

    /// What happens to the command between MULTI and EXEC.
    enum AfterMulti {
        case queue, run
        /// The command fails with this message, without aborting the transaction.
        case reject(String)
    }

    let spec: CommandSpec
    let body: Body
    var traits: CommandTraits
    /// The command name that the slow log shows. An alias shows the name of the command that it stands for.
    let canonicalName: String
    private(set) var reply = ReplyFormat.ok
    private(set) var afterMulti = AfterMulti.queue
    private(set) var usageError: DatabaseError?
    private(set) var variants: [DataCommand.Variant] = []
    /// The raw command IDs that `CommandTable` has assigned to `variants`.
    var variantIDs: Range<UInt16> = 0..<0

    init(_ command: DataCommand) {
        spec = command.spec
        body = .store(command.operation)
        traits = CommandTraits(command)
        canonicalName = command.canonicalName
        reply = command.reply ?? .ok
        usageError = command.usageError
        variants = command.variants
    }

    init(_ spec: CommandSpec, _ kind: ProgramCommand) {
        self.spec = spec
        body = .program(kind)
        let isWrite = if case .scriptLoad = kind { true } else { spec.isWrite }
        traits = CommandTraits(
            operationClass: isWrite ? .put : .get, handler: .program, usesRecords: true)
        canonicalName = spec.name
    }

    /// Defines a command that the router handles itself, by calling `run`. See `CommandSpec` for the parameters.
    /// `traits` matter only if `run` opens a reply slot under the command's ID.
    init(
        name: String, arity: Int, group: CommandGroup, access: CommandAccess, keyPosition: Int = 0,
        lastKeyPosition: Int? = nil, isBarrier: Bool = false,
        isOpen: Bool = false, syntax: String = "", summary: String, afterMulti: AfterMulti = .queue,
        traits: CommandTraits = CommandTraits(),
        run: @escaping Handler
    ) {
        spec = CommandSpec(
            name: name, arity: arity, group: group, access: access, keyPosition: keyPosition,
            lastKeyPosition: lastKeyPosition,
            isBarrier: isBarrier, isOpen: isOpen, syntax: syntax, summary: summary)
        body = .session(run)
        self.traits = traits
        canonicalName = name
        self.afterMulti = afterMulti
    }
}
