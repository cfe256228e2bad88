// What pipelines and transactions share when they run as programs: routing, claims of tables, and replies.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

struct ProgramSender: SessionComponent {
    struct State {
        /// The next program ignores this table's claim.
        fileprivate var droppedTable = TableID.none
    }

    /// What became of a claim that ended a program.
    enum Claim {
        case table
        /// The table is dropped. The program can be sent again.
        case dropped
        case unknown(DatabaseError)
    }

    /// That of every program's `Destination`.
    static let part = UInt32.max - 2
    private static let retryDelay = Nanoseconds.milliseconds(20)

    static let tooLarge = DatabaseError(
        .tooLarge,
        "command too large: a command or transaction on collections, or a script with its"
            + " arguments, can have at most \(Limits.programBytesMax >> 20) MiB")
    static let usesTable = DatabaseError(
        .wrongKind,
        "a key is a table, which collection commands, scripts and transactions with them cannot"
            + " use; hashes are not tables if their keys contain a colon, or in another database")
    static let invalidReplyCount = DatabaseError(
        .malformed, "protocol error: the replies of a program do not match its commands")

    let session: ClientSession

    // MARK: Requests

    /// Commands without a key go where the scripts are stored.
    func route(of key: Bytes?) -> ClusterMap.Route? {
        (key ?? ReservedKey.script([])).withUnsafeBytes { keyRoute($0) }
    }

    func program(of batch: ProgramBatch) -> Program {
        var program = Program(version: session.version)
        program.commands = batch.commands
        if batch.hasScript, !session.isFree { program.rules = session.account?.rules ?? [] }
        return program
    }

    /// `database`: nil for the selected one.
    func encode(_ program: consuming Program, for database: DatabaseID? = nil) throws(DatabaseError)
        -> Bytes
    {
        program.largeHashes = evaluation.largeHashes(in: database ?? session.database)
        program.droppedTable = session.programSenderState.droppedTable
        let encoded = program.encode()
        guard encoded.count <= Limits.programBytesMax + ProgramBatch.pipelineBytesMax else {
            throw Self.tooLarge
        }
        return encoded
    }

    func submit(
        _ program: consuming Program, isLogged: Bool, to route: ClusterMap.Route?,
        of database: DatabaseID? = nil, _ destination: Destination
    ) throws(DatabaseError) {
        guard let route else { throw ClientSession.lacksTableOfNames }
        let code: OperationCode = program.blocking != nil ? .wait : isLogged ? .execute : .query
        try encode(program, for: database).withUnsafeBytes {
            sender.submit(code, [], nil, route, .noBytes, $0, destination)
        }
    }

    func mayRetry(_ destination: Destination) -> Bool {
        router.now - replies[destination.slot].opened < router.core.tuning.requestDeadline
    }

    // MARK: Claims

    /// `completion` is not called once the destination's slot is gone.
    func resolveClaim(
        of table: TableID, for destination: Destination,
        _ completion: @escaping (ClientSession, Claim) -> Void
    ) {
        switch router.core.claimant(table) {
        case .table: completion(session, .table)
        case .gone where session.programSenderState.droppedTable == .none:
            session.programSenderState.droppedTable = table
            completion(session, .dropped)
        case .gone:
            // A program can ignore one claim only. The controller is about to release the others.
            schedule(after: Self.retryDelay, for: destination) { completion($0, .dropped) }
        case .unknown:
            router.ask(about: table) { [weak session] error in
                guard let session, session.isWaiting(for: destination) else { return }
                session.router.tick()
                if let error { return completion(session, .unknown(error)) }
                session.programSender.resolveClaim(of: table, for: destination, completion)
            }
        }
    }

    /// `body` is not called once the destination's slot is gone.
    func schedule(
        after delay: Nanoseconds, for destination: Destination,
        _ body: @escaping (ClientSession) -> Void
    ) {
        router.host.schedule(after: delay) { [weak session] in
            guard let session, session.isWaiting(for: destination) else { return }
            session.router.tick()
            body(session)
        }
    }

    /// Call when a program has ended for good.
    func forgetClaim() { session.programSenderState.droppedTable = .none }

    // MARK: Replies

    func publish(_ messages: [ProgramResult.Message]) {
        for message in messages {
            router.publish(message.payload, to: message.channel, isSharded: message.isSharded) {
                _ in
            }
        }
    }

    /// A node times a program as a whole, so the slow log shows that time for each of its commands. Otherwise the first
    /// would be blamed for a script that follows it.
    func shareExecutionTime(of destination: Destination, with slots: some Sequence<UInt32>) {
        let time = replies[destination.slot].executedMicros
        guard time > 0 else { return }
        for slot in slots where replies.contains(slot) { replies[slot].executedMicros = time }
    }

    /// `chargedSlot`: that of the command which was charged with the bytes of the whole program.
    func finish(_ command: QueuedCommand, with reply: Bytes, chargedSlot: UInt32?) {
        if let digest = command.lookup { return scripts.didLookUp(digest, reply, command.slot) }
        let uncharged = (command.slot == chargedSlot ? 1 : 0)..<1 + command.additionalKeyCount
        if !uncharged.isEmpty, let route = route(of: command.key) {
            for number in uncharged {
                session.charge(
                    route, isWrite: command.isWrite, 0,
                    Destination(session.client, command.slot, 0),
                    isAdditionalKey: number > 0)
            }
        }
        // A write has been applied, so its reply is sent in any case.
        guard session.admitsValue(of: reply.count) || command.isWrite else {
            return finish(command, .outputBufferFull)
        }
        finish(command.slot, with: reply, about: command.subject)
    }

    func finish(_ slot: UInt32, with reply: Bytes, about subject: SlowLog.Subject) {
        let isError = reply.first == UInt8(ascii: "-")
        session.count(
            commandID(slot).traits.operationClass, isError ? .invalidRequest : nil, slot: slot,
            about: subject)
        session.finish(slot) { writer in
            reply.withUnsafeBytes { writer.append(encoded: $0) }
        }
    }

    func finish(_ command: QueuedCommand, _ error: DatabaseError) {
        guard command.lookup == nil else { return scripts.lookUpDidFail(error, command.slot) }
        var error = error
        if error.code == .unknownOutcome, !command.isWrite { error.code = .unavailable }
        session.count(
            commandID(command.slot).traits.operationClass, error.code, slot: command.slot,
            about: command.subject)
        session.finish(command.slot) { $0.error(error) }
    }
}
