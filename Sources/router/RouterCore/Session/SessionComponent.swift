// The parts that carry out the `StoreOperation`s of a connection on the cluster. None of them knows individual commands.

import KVBase
import RESP
import ShardCore

/// A component is only a reference to its session, so using one costs neither an allocation nor a reference cycle. One
/// that has state declares a `State`, which the session stores and only the component's file can read.
///
/// Do not abbreviate access to state with `_read` accessors: for large structs, Swift 6.3 without optimization reads the
/// yielded value after freeing it.
///
/// Callbacks capture `[weak session]`, never the component.
protocol SessionComponent {
    var session: ClientSession { get }
}

extension ClientSession: SessionComponent {
    var session: ClientSession { self }
}

extension SessionComponent {
    var dispatcher: CommandDispatcher { CommandDispatcher(session: session) }
    var keys: KeyExecutor { KeyExecutor(session: session) }
    var hashes: HashExecutor { HashExecutor(session: session) }
    var records: RecordExecutor { RecordExecutor(session: session) }
    var inlineHashes: InlineHashExecutor { InlineHashExecutor(session: session) }
    var scans: ScanExecutor { ScanExecutor(session: session) }
    var multiKey: MultiKeyExecutor { MultiKeyExecutor(session: session) }
    var dividedBlock: DividedBlockExecutor { DividedBlockExecutor(session: session) }
    var exchange: ExchangeExecutor { ExchangeExecutor(session: session) }
    var databases: DatabaseCommands { DatabaseCommands(session: session) }
    var quorum: QuorumExecutor { QuorumExecutor(session: session) }
    var replay: CommandReplay { CommandReplay(session: session) }
    var droppedTables: DroppedTables { DroppedTables(session: session) }
    var sender: OperationSender { OperationSender(session: session) }
    var responses: ResponseHandler { ResponseHandler(session: session) }
    var collector: ReplyCollector { ReplyCollector(session: session) }
    var programs: ProgramExecutor { ProgramExecutor(session: session) }
    var evaluator: TransactionEvaluator { TransactionEvaluator(session: session) }
    var programSender: ProgramSender { ProgramSender(session: session) }
    var evaluation: EvaluationPolicy { EvaluationPolicy(session: session) }
    var standalone: StandaloneProgram { StandaloneProgram(session: session) }
    var pagedHashTables: PagedHashTables { PagedHashTables(session: session) }
    var scripts: ScriptResolver { ScriptResolver(session: session) }
    var pubSub: PubSubExecutor { PubSubExecutor(session: session) }
    var reauthorization: Reauthorization { Reauthorization(session: session) }
    var controllerRequests: ControllerRequests { ControllerRequests(session: session) }
    var recorder: CallRecorder { CallRecorder(session: session) }
    var pushes: PushWriter { PushWriter(session: session) }

    var router: Router { session.router }
    var replies: ReplyQueue { session.replies }

    func commandID(_ slot: UInt32) -> CommandID { CommandID(rawValue: replies[slot].kind) }

    /// Where a key of the selected database lives; nil until the map has that database.
    func keyRoute(_ key: UnsafeRawBufferPointer) -> ClusterMap.Route? {
        router.core.map.route(ofName: key, in: session.database)
    }

    func clientTable(named name: UnsafeRawBufferPointer) -> ClusterMap.NamedTable? {
        session.database.hasTables ? router.core.map.clientTable(named: name) : nil
    }

    func isTable(_ name: UnsafeRawBufferPointer) -> Bool {
        clientTable(named: name) != nil
    }

    /// Nil unless the map has a table with the name in argument 1.
    func tableRoute(_ command: ParsedCommand, key: UnsafeRawBufferPointer) -> ClusterMap.Route? {
        guard session.database.hasTables else { return nil }
        return router.core.map.activeTables.clientRoute(tableNamed: command[1], key: key)
    }

    /// Runs the command again once the table of the selected database exists.
    func createNames(_ command: ParsedCommand) {
        session.awaitTable(command, session.database.encodedTableName)
    }
}

extension UnsafeRawBufferPointer {
    static var noBytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: nil, count: 0) }
}

extension Destination {
    init(_ client: UInt32, _ slot: UInt32, _ part: UInt32) {
        self.init(client: client, slot: slot, part: part)
    }
}

extension ParsedCommand {
    /// Where the names stand in a command that has nothing else.
    var names: Range<Int> { 1..<count }
}

extension CommandReader {
    /// Calls `body` with a command that `ParsedCommand.encode` wrote.
    static func read(_ encoded: Bytes, _ body: (ParsedCommand) -> Void) {
        var reader = CommandReader()
        do throws(DatabaseError) {
            try encoded.withRawBytes { (bytes) throws(DatabaseError) in
                try reader.receive(bytes) { command in
                    if case .command(let command) = command { body(command) }
                    return true
                }
            }
        } catch {
            preconditionFailure(
                "internal error: cannot parse a previously parsed command: \(error.message)")
        }
    }
}
