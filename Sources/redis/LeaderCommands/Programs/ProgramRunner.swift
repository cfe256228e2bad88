// Evaluates a program on a host's records. Changes nothing: the host logs the effects.

import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

public struct ProgramRunner {
    public struct Output: Sendable {
        public var result = ProgramResult()
        public var effects: [ProgramEffect] = []
        /// The first key of each command that was run, for load accounting.
        public var keys: [Bytes] = []
        /// The commands that were evaluated, in order, including those that were rolled back.
        public var runs: [CommandRun] = []
        /// The keys that the last command waits for, if the program ended as `blocked`.
        public var wait: Wait?
        /// Whether the program saw a record as expired although the group time in the log has not reached its expiry.
        /// The result must then be logged, or a later leader with a slower clock would revive the record.
        public var hasUnloggedExpiry = false
    }

    /// A pipeline ends early once its replies or its writes reach this many bytes, or it has run for `pipelineTimeMax`.
    private static let pipelineBytesMax = 256 << 10
    private static let pipelineTimeMax = Nanoseconds.milliseconds(4)

    private static let lacksPagedHash = DatabaseError(
        .refused, "no hash of the transaction has pages")

    private let program: Program
    private let host: any ProgramHost
    private let workspace: Workspace
    private let evaluation: Evaluation
    private let scripts: ScriptRunner
    private let engine: any ScriptEngine
    private var output = Output()
    private var runs: [CommandRun] = []
    private var replyBytes = 0
    /// The storage engine's error, if a read has failed.
    private var fault: DatabaseError?

    /// Evaluates a program, and returns its result and writes. Nil if it must run again later, because it yielded or read
    /// possibly outdated records before any command was complete. Throws errors of the storage engine.
    public static func run(
        _ program: Program, on host: any ProgramHost, scripts engine: any ScriptEngine
    ) throws(DatabaseError) -> Output? {
        var runner = ProgramRunner(program, host, engine)
        if program.isTransaction { try runner.runTransaction() } else { try runner.runPipeline() }
        if let fault = runner.fault { throw fault }
        if host.isObstructed, runner.output.result.replies.isEmpty { return nil }
        runner.output.runs = runner.runs
        runner.output.effects = runner.workspace.changes
        runner.output.hasUnloggedExpiry = runner.workspace.hasUnloggedExpiry
        return runner.output
    }

    private init(_ program: Program, _ host: any ProgramHost, _ engine: any ScriptEngine) {
        self.program = program
        self.host = host
        self.engine = engine
        workspace = Workspace(
            host, droppedTable: program.droppedTable, tableNames: program.tableNames,
            sequencerPlaceholder: program.sequencerPlaceholder)
        evaluation = Evaluation(
            store: workspace, version: program.version,
            largeHashes: program.largeHashes, isDivisible: !program.isTransaction)
        scripts = ScriptRunner(engine, program, host, workspace)
        if host.allowsLargeReplies { host.budget.replyBytesMax = TransferSize.bytesMax }
        evaluation.replyBytesMax = host.budget.replyBytesMax
        evaluation.sequencerPlaceholder = program.sequencerPlaceholder
        evaluation.isRetry = program.isRetry
    }

    private mutating func runPipeline() throws(DatabaseError) {
        try CommandReader.forEach(in: program) { command in
            if overtakesBlockedClient(command) { return false }
            let start = workspace.beginUnit()
            var (reply, error) = evaluate(command)
            let retryBytes = evaluation.wait?.retry?.reduce(0) { $0 + $1.count + 4 } ?? 0
            // Only replies can be fetched in pieces, so the retry arguments must fit a frame.
            if retryBytes > Limits.programBytesMax {
                workspace.fail(.replyTooLarge(limit: Limits.programBytesMax))
            }
            checkLimits(replyBytes: reply.count + retryBytes)
            if workspace.failure != nil || host.isObstructed {
                workspace.rollBack(to: start)
                abortRuns(from: runs.count - 1)
                scripts.discardMessages()
                guard let failure = workspace.failure, !stops(after: failure) else { return false }
                (reply, error) = (RESPWriter.encode(failure), failure)
            } else if let wait = evaluation.wait {
                output.result.ending = .blocked(retry: wait.retry ?? [])
                output.wait = wait
            }
            // The router may send the command again in parts, which later commands must not overtake.
            if let error, error.code == .tooLarge,
                program.largeHashes == .versioned || program.stopsAtSizeLimit
            {
                output.result.ending = .failed(error)
                return false
            }
            replyBytes += scripts.messageBytes
            output.result.messages += scripts.takeMessages()
            append(reply, to: command)
            return output.wait == nil && replyBytes < Self.pipelineBytesMax
                && workspace.changedBytes < Self.pipelineBytesMax
                && host.elapsed < Self.pipelineTimeMax
        }
    }

    /// Whether a pipeline's next command could take an element that an earlier one has added for a blocked client. The
    /// program then ends, so that this client is woken while the program commits, before the router sends the rest.
    private func overtakesBlockedClient(_ command: ParsedCommand) -> Bool {
        guard workspace.changedBytes > 0, let spec = LeaderCommands.find(command)?.spec,
            spec.access == .takes || spec.access == .moves, spec.accepts(command.count)
        else { return false }
        return spec.keyPositions(of: command).contains {
            workspace.hasChanged(command.bytes($0)) && host.isAwaited(command.bytes($0))
        }
    }

    private mutating func runTransaction() throws(DatabaseError) {
        let start = workspace.beginUnit()
        var isUnchanged = true
        for watched in program.watched {
            // Checks that the shard holds the key.
            _ = try? workspace.valueOrClaim(of: watched.key)
            if workspace.failure != nil { break }
            do {
                if try !host.isUnchanged(watched) { isUnchanged = false }
            } catch {
                workspace.fail(error)
            }
        }
        if workspace.failure == nil {
            guard isUnchanged else {
                output.result.ending = .conflict
                return
            }
            try CommandReader.forEach(in: program) { command in
                let hasCondition = RecordCommands.hasCondition(command)
                if hasCondition, evaluation.transactionStart == nil {
                    evaluation.transactionStart = Workspace(
                        host, droppedTable: program.droppedTable, tableNames: program.tableNames)
                }
                let (reply, error) = evaluate(command)
                if let error,
                    hasCondition || error.code == .tooLarge && abortsTransaction(tooLarge: command)
                {
                    workspace.fail(error)
                }
                append(reply, to: command)
                checkSize(replyBytes: replyBytes)
                // A command with invalid arguments reaches no record, and would never look at the clock.
                try? workspace.budget.reserve(0)
                return workspace.failure == nil
            }
        }
        if program.requiresPagedHash, !workspace.hasFoundPagedHash, !evaluation.hasGrownHash {
            workspace.fail(Self.lacksPagedHash)
        }
        checkLimits(replyBytes: replyBytes)
        guard workspace.failure != nil || host.isObstructed else {
            output.result.messages = scripts.takeMessages()
            return
        }
        workspace.rollBack(to: start)
        abortRuns(from: 0)
        output = Output()
        if let error = workspace.failure, !stops(after: error) {
            output.result.ending = error.code == .conditionFailed ? .conflict : .failed(error)
        }
    }

    /// Whether a command that has exceeded a size limit fails its whole transaction. A read of a hash does for a
    /// router of release 0.5, which then sends the transaction as a plan and builds the replies itself.
    private func abortsTransaction(tooLarge command: ParsedCommand) -> Bool {
        if command.argument(0, is: "KV.PUT") { return program.abortsOnOverflow }
        guard let spec = LeaderCommands.find(command)?.spec, spec.group == .hash else {
            return false
        }
        return spec.isWrite ? program.abortsOnOverflow : program.stopsAtSizeLimit
    }

    private func checkSize(replyBytes: Int) {
        let total = replyBytes + scripts.messageBytes
        guard total > Limits.programBytesMax else { return }
        let (budget, limit) = (workspace.budget, workspace.budget.replyBytesMax)
        if total > limit {
            workspace.fail(
                DatabaseError(
                    .tooLarge,
                    "reply too large: at most \(limit >> 20) MiB are returned at once; nothing was"
                        + " applied"))
        } else if scripts.messageBytes > ReplyTransfer.messageBytesMax {
            workspace.fail(.messagesTooLarge)
        } else {
            // This also makes the event loop yield, since only workers cut replies into pieces.
            try? budget.reserve(total)
            budget.endCommand()
        }
    }

    private func checkLimits(replyBytes: Int) {
        checkSize(replyBytes: replyBytes)
        if workspace.hasGrown, let lack = host.lackOfSpace {
            workspace.fail(DatabaseError(lack.code, lack.message))
        }
    }

    /// Returns true if `error` ends the program without a reply to the current command, and false if the client gets
    /// the error. Records a storage fault in `fault`, and an unknown table name in the result's ending.
    private mutating func stops(after error: DatabaseError) -> Bool {
        if error.fault != nil { fault = error }
        if host.isObstructed || fault != nil { return true }
        guard let table = error.table else { return false }
        output.result.ending = .claimed(table)
        return true
    }

    private mutating func append(_ reply: Bytes, to command: ParsedCommand) {
        replyBytes += reply.count + 4
        output.result.replies.append(reply)
        if program.stopsAtSizeLimit, let hash = evaluation.largeHash {
            output.result.largeHashes.append(hash)
        }
        if let obstacle = scripts.takeShardingObstacle() {
            output.result.shardingObstacles.append(obstacle)
        }
        output.keys.append(Self.firstKey(of: command) ?? ReservedKey.script([]))
    }

    private static func firstKey(of command: ParsedCommand) -> Bytes? {
        guard let spec = LeaderCommands.findIncludingRecords(command)?.spec else {
            guard command.count > 3, !command.argument(0, is: "SCRIPT") else { return nil }
            return (try? ScriptCommands.keys(of: command))?.first.map(command.bytes)
        }
        return spec.accepts(command.count) ? spec.firstKey(of: command) : nil
    }

    private mutating func evaluate(_ command: ParsedCommand) -> (
        reply: Bytes, error: DatabaseError?
    ) {
        (evaluation.wait, evaluation.largeHash) = (nil, nil)
        let (began, definition) = (host.elapsed, LeaderCommands.findIncludingRecords(command))
        if !program.isTransaction, program.largeHashes != .paged {
            // The router reads a larger hash of database 0 in parts, like a table.
            evaluation.replyBytesMax =
                definition?.spec.group == .hash
                ? Limits.programBytesMax : workspace.budget.replyBytesMax
        }
        let result =
            definition.map { evaluation.run($0, command, in: workspace) }
            ?? (reply: scripts.evaluate(command), error: nil)
        let isError = result.reply.first == UInt8(ascii: "-")
        runs.append(
            CommandRun(
                name: definition?.spec.name ?? scripts.name(of: command),
                outcome: isError ? .failed : .succeeded,
                duration: host.elapsed - began,
                isScript: definition == nil && KeyListing.find(command) == nil))
        return result
    }

    /// Marks `runs[first...]` as aborted or failed, or removes them from the statistics if their commands will be sent
    /// again.
    private mutating func abortRuns(from first: Int) {
        guard let failure = workspace.failure, failure.table == nil,
            failure != Self.lacksPagedHash, !host.isObstructed
        else { return runs.removeSubrange(first...) }
        let isLimit =
            failure != Workspace.otherShard && failure != ProgramBudget.killed
            && failure.code != .conditionFailed && failure.code != .wrongKind
            && failure.code != host.lackOfSpace?.code
        for index in first..<runs.count { runs[index].outcome = isLimit ? .aborted : .failed }
    }
}

extension Evaluation {
    /// Runs a command and returns its reply. A command that fails changes nothing.
    func run(_ definition: LeaderCommand, _ command: ParsedCommand, in workspace: Workspace)
        -> (reply: Bytes, error: DatabaseError?)
    {
        let (start, pageMisses) = (workspace.savepoint, workspace.pageMisses.distinct)
        reservedReplyBytes = 0
        defer { workspace.endCommand(begunAt: start) }
        do throws(DatabaseError) {
            guard definition.spec.accepts(command.count) else {
                throw .wrongArity(definition.spec.name)
            }
            try definition.run(command, self)
            return (reply.take(), nil)
        } catch {
            workspace.rollBack(to: start)
            _ = reply.take()
            wait = nil
            if workspace.pageMisses.distinct > pageMisses {
                // Ask for the pages of all keys now, or each key would cost an evaluation of its own.
                let positions = Array(definition.spec.keyPositions(of: command))
                for position in positions where positions.count > 1 {
                    workspace.expectPages(of: command.bytes(position))
                }
            }
            return (RESPWriter.encode(error), error)
        }
    }
}

extension RESPWriter {
    static func encode(_ error: DatabaseError) -> Bytes { encode { $0.error(error) } }

    static func encode(_ version: RESPVersion = .two, _ body: (inout RESPWriter) -> Void) -> Bytes {
        var writer = RESPWriter(version: version)
        body(&writer)
        return writer.take()
    }
}

extension CommandReader {
    /// Calls `body` with each command of `program`, until it returns false.
    fileprivate static func forEach(in program: Program, _ body: (ParsedCommand) -> Bool)
        throws(DatabaseError)
    {
        var reader = CommandReader()
        var (isValid, continues) = (true, true)
        func read(_ commands: Bytes) throws(DatabaseError) {
            try commands.withRawBytes { (bytes) throws(DatabaseError) in
                try reader.receive(bytes) { command in
                    if case .command(let command) = command {
                        continues = body(command)
                    } else {
                        (isValid, continues) = (false, false)
                    }
                    return continues
                }
            }
        }
        try read(program.commands)
        for piece in program.pieces where continues { try read(piece) }
        guard isValid else {
            throw DatabaseError(.malformed, "protocol error: a program has an oversized command")
        }
    }
}
