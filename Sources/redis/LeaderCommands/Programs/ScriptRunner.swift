// Runs the scripts of one program, and checks each command that they call.

import KVBase
import PubSubCore
import RESP
import RedisCommands
import SecurityCore
import ShardCore

final class ScriptRunner {
    /// Identifies a command as EVAL, EVAL_RO, EVALSHA or EVALSHA_RO.
    private struct Form {
        let isReadOnly: Bool
        let hasDigest: Bool

        init?(_ command: ParsedCommand) {
            guard command.count >= 3 else { return nil }
            hasDigest = command.argument(0, is: "EVALSHA") || command.argument(0, is: "EVALSHA_RO")
            isReadOnly = command.argument(0, is: hasDigest ? "EVALSHA_RO" : "EVAL_RO")
            guard hasDigest || isReadOnly || command.argument(0, is: "EVAL") else { return nil }
        }
    }

    /// The restrictions on all commands that one script calls.
    private struct Scope {
        var isReadOnly: Bool
        /// The hash slot of the script's first declared key; nil if it declares no key.
        var slot: UInt16?
    }

    private static let guessesPerMissingPage = 8

    private let engine: any ScriptEngine
    private let program: Program
    private let host: any ProgramHost
    private let workspace: Workspace
    private lazy var permissions = program.rules.map(CompiledPermissions.init)
    private lazy var channelPermissions =
        program.channelRules.map(CompiledPermissions.init) ?? permissions
    private var slots = ScriptSlots()
    private lazy var evaluation = Evaluation(
        store: workspace, version: .two, largeHashes: program.largeHashes)
    private lazy var listing = KeyListing(host, workspace, permissions: permissions)
    private var messages: [Publication] = []
    /// The bytes of the messages that scripts have published since the last `takeMessages` or `discardMessages`.
    private(set) var messageBytes = 0

    init(
        _ engine: any ScriptEngine, _ program: Program, _ host: any ProgramHost,
        _ workspace: Workspace
    ) {
        self.engine = engine
        self.program = program
        self.host = host
        self.workspace = workspace
    }

    func takeMessages() -> [Publication] {
        defer { discardMessages() }
        return messages
    }

    func takeShardingObstacle() -> ShardingObstacle? { slots.takeObstacle() }

    func discardMessages() { (messages, messageBytes) = ([], 0) }

    /// Runs a command that is not a `LeaderCommand`, and returns its reply: EVAL in any form, SCRIPT, KEYS, SCAN or
    /// DBSIZE.
    func evaluate(_ command: ParsedCommand) -> Bytes {
        do throws(DatabaseError) {
            if let form = Form(command) { return try run(command, form) }
            if let definition = KeyListing.find(command) {
                return list(definition, command, program.version, isForScript: false)
            }
            guard command.argument(0, is: "SCRIPT"), command.count >= 2 else {
                throw DatabaseError(
                    .invalidRequest,
                    "the node does not know the command '\(command.text(0).prefix(64))'")
            }
            var reply = RESPWriter(version: program.version)
            try ScriptStore(workspace: workspace, engine: engine, user: program.user).run(
                command, into: &reply)
            return reply.take()
        } catch {
            return RESPWriter.encode(error)
        }
    }

    /// Returns the name under which statistics count a command that `evaluate` runs. A script's name is `script` and
    /// its digest.
    func name(of command: ParsedCommand) -> String {
        guard let form = Form(command) else {
            return KeyListing.find(command)?.spec.name ?? "script"
        }
        if !form.hasDigest {
            let digest = ScriptCommands.text(ofDigest: engine.sha1(command[1]))
            return "script \(String(decoding: digest, as: UTF8.self))"
        }
        return program.scripts.source(of: command[1]) == nil
            ? "script" : "script \(command.text(1))"
    }

    private func run(_ command: ParsedCommand, _ form: Form) throws(DatabaseError) -> Bytes {
        guard form.hasDigest else {
            return try run(command[1], command, isReadOnly: form.isReadOnly)
        }
        guard let source = program.scripts.source(of: command[1]) else {
            throw DatabaseError(.malformed, "protocol error: a program lacks one of its scripts")
        }
        return try source.withRawBytes { (source) throws(DatabaseError) in
            try run(source, command, isReadOnly: form.isReadOnly)
        }
    }

    private func run(_ source: UnsafeRawBufferPointer, _ command: ParsedCommand, isReadOnly: Bool)
        throws(DatabaseError) -> Bytes
    {
        let keys = try ScriptCommands.keys(of: command)
        let scope = Scope(
            isReadOnly: isReadOnly || engine.declaresNoWrites(source),
            slot: keys.first.map { HashSlot.of(command[$0]) })
        if program.reportsShardingObstacles { slots.begin(command, keys: keys) }
        let outcome = engine.run(
            source, keys: keys.map { command[$0] },
            arguments: (keys.upperBound..<command.count).map { command[$0] },
            version: program.version, seed: host.nextRandom(), within: host.budget
        ) { encoded, version in
            let reply = call(encoded, version, scope)
            return workspace.failure == nil ? reply : nil
        }
        switch outcome {
        case .reply(let reply): return reply
        case .exceeded(let limit): throw exceeded(limit)
        case .aborted: throw exceeded("the script was aborted")
        }
    }

    private func exceeded(_ limit: String) -> DatabaseError {
        workspace.fail(DatabaseError(.refused, "\(limit); nothing was applied"))
    }

    // MARK: Calls

    private func call(_ encoded: UnsafeRawBufferPointer, _ version: RESPVersion, _ scope: Scope)
        -> Bytes
    {
        var reply: Bytes?
        var reader = CommandReader()
        try? reader.receive(encoded) { command in
            if case .command(let command) = command { reply = call(command, version, scope) }
            return true
        }
        return reply
            ?? RESPWriter.encode(
                DatabaseError(.tooLarge, "the script calls a command that exceeds a size limit"))
    }

    private func call(_ command: ParsedCommand, _ version: RESPVersion, _ scope: Scope) -> Bytes {
        guard let definition = LeaderCommands.find(command) else {
            slots.observeKeyless(command)
            return KeyListing.find(command).map { list($0, command, version, isForScript: true) }
                ?? callKeyless(command, version, scope)
        }
        if definition.spec.accepts(command.count),
            let refusal = refusal(of: command, definition.spec, scope)
        {
            return refusal
        }
        (evaluation.reply.version, evaluation.repliesToScript) = (version, true)
        let missesBefore = workspace.pageMisses.all
        let (reply, error) = evaluation.run(definition, command, in: workspace)
        guard error != nil, workspace.pageMisses.all > missesBefore, mayGuess else { return reply }
        // This evaluation will be discarded. An error would end the script, and hide the other pages that it needs.
        return workspace.withoutPagedValues {
            evaluation.run(definition, command, in: workspace).reply
        }
    }

    private func list(
        _ definition: DataCommand, _ command: ParsedCommand, _ version: RESPVersion,
        isForScript: Bool
    )
        -> Bytes
    {
        (evaluation.reply.version, evaluation.repliesToScript) = (version, isForScript)
        (evaluation.reservedReplyBytes, evaluation.replyBytesMax) = (0, host.budget.replyBytesMax)
        defer { workspace.budget.endCommand() }
        do {
            try listing.run(definition, command, evaluation)
            return evaluation.reply.take()
        } catch {
            _ = evaluation.reply.take()
            return RESPWriter.encode(error)
        }
    }

    /// Whether a script may continue with a made-up reply after reading a page that is not available yet, to discover
    /// the other pages that it needs. Such replies can make it loop, so it must keep finding new pages.
    private var mayGuess: Bool {
        workspace.pageMisses.all <= Self.guessesPerMissingPage * workspace.pageMisses.distinct
    }

    private func refusal(of command: ParsedCommand, _ spec: CommandSpec, _ scope: Scope) -> Bytes? {
        if scope.isReadOnly, spec.isWrite { return Self.isReadOnly }
        slots.observe(command, spec)
        let usesSlots = host.partitioning.usesSlots
        guard usesSlots || permissions != nil else { return nil }
        for (number, position) in spec.keyPositions(of: command).enumerated() {
            if usesSlots, HashSlot.of(command[position]) != scope.slot {
                return RESPWriter.encode {
                    $0.error(
                        "CROSSSLOT",
                        "in a sharded database, a script can use only keys with the hash tag of"
                            + " its declared keys")
                }
            }
            if let refusal = refusal(
                spec.permissions(onName: number, of: command), command[position])
            {
                return refusal
            }
        }
        return nil
    }

    private func refusal(_ rights: TablePermissions, _ key: UnsafeRawBufferPointer) -> Bytes? {
        guard permissions?.cover(rights, on: key) == false else { return nil }
        return RESPWriter.encode { $0.missingPermissions(rights, on: key) }
    }

    private static let isReadOnly = RESPWriter.encode(
        DatabaseError(.refused, "Write commands are not allowed from read-only scripts."))

    private func callKeyless(_ command: ParsedCommand, _ version: RESPVersion, _ scope: Scope)
        -> Bytes
    {
        let isSharded = command.argument(0, is: "SPUBLISH")
        if isSharded || command.argument(0, is: "PUBLISH"), command.count == 3 {
            if scope.isReadOnly { return Self.isReadOnly }
            guard channelPermissions?.cover(.write, on: command[1]) != false else {
                return RESPWriter.encode { $0.missingPermissions(.write, on: command[1]) }
            }
            let message = Publication(
                channel: command.bytes(1), message: command.bytes(2), isSharded: isSharded)
            do { try HubRequest.publish(message).checkSizes() } catch {
                return RESPWriter.encode(error)
            }
            messages.append(message)
            messageBytes += command.byteCount + 16
            // Fails the workspace before the messages take much memory.
            if messageBytes > Limits.programBytesMax { workspace.fail(.messagesTooLarge) }
            // The receivers are not known until the commit.
            return RESPWriter.encode { $0.integer(0) }
        }
        return RESPWriter.encode(version) { reply in
            if command.argument(0, is: "TIME"), command.count == 1 {
                reply.array(count: 2)
                reply.bulk("\(workspace.now.milliseconds / 1_000)")
                reply.bulk("\(workspace.now.milliseconds % 1_000 * 1_000)")
            } else if command.argument(0, is: "PING"), command.count == 1 {
                reply.simple("PONG")
            } else if command.argument(0, is: "PING") || command.argument(0, is: "ECHO"),
                command.count == 2
            {
                reply.bulk(command[1])
            } else {
                reply.error(
                    "ERR",
                    "Unknown Redis command called from script: '\(command.text(0).prefix(64))';"
                        + " scripts can call commands on keys, KEYS, SCAN, DBSIZE, PUBLISH, TIME,"
                        + " PING and ECHO")
            }
        }
    }
}
