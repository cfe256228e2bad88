import KVBase
import QuorumCore
import RESP
import RedisCommands
import ShardCore
import ValueCore

/// The extra information that the reply to a `KV.` command on one record includes. Its raw value is stored in the
/// `tally` of the command's reply slot.
enum RecordDetail: UInt32 {
    /// The acknowledgement level of a write, or the staleness of a read.
    case level = 1
    /// All conflicting values of a quorum table's key, and the context token with which a write replaces them.
    case conflicts
}

/// Executes operations on one record, with sequencers and consistency levels. Arguments 1 to 3 are the table, the key
/// and the value.
final class RecordExecutor {
    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let evaluation: EvaluationPolicy
    private let tableWaiter: TableWaiter
    private let quorum: QuorumSender
    private let sender: OperationSender
    private let collector: ReplyCollector
    private let executors: LazyExecutors

    init(
        _ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ evaluation: EvaluationPolicy, _ tableWaiter: TableWaiter, _ quorum: QuorumSender,
        _ sender: OperationSender,
        _ collector: ReplyCollector, _ executors: LazyExecutors
    ) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
        (self.tableWaiter, self.quorum, self.sender) = (tableWaiter, quorum, sender)
        self.evaluation = evaluation
        (self.collector, self.executors) = (collector, executors)
    }

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        guard let route = keyspace.tableRoute(command, key: command[2]) else {
            return try executors.programs.execute(command, id)
        }
        if request.isQuorum || request.stalenessMax != nil, quorum.mayMissWrites(route) {
            throw DatabaseError(
                .refused,
                "STALE is not supported: reads of this table may miss writes (SLOPPY or WEAK), so their"
                    + " staleness cannot be bounded")
        }
        let destination = try collector.open(command, id)
        if request.stalenessMax != nil {
            pipeline.replies[destination.slot].tally = RecordDetail.level.rawValue
        } else if quorum.keepsConflicts(route) {
            pipeline.replies[destination.slot].tally = RecordDetail.conflicts.rawValue
        }
        // A read from the leader or a quorum satisfies any bound, and transactions always go to the leader.
        guard let bound = request.stalenessMax,
            !transaction.isPlanning, route.isRaftGroup
        else {
            return sender.submit(
                .get, request.isQuorum ? .quorumRead : [], nil, route, command[2], .noBytes,
                destination)
        }
        withUnsafeBytes(of: bound.count.littleEndian) {
            sender.submit(.get, .stale, nil, route, command[2], $0, destination)
        }
    }

    func put(_ options: RecordWriteOptions, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard keyspace.database.hasTables else { throw .needsDatabaseZero }
        let acks = options.acks
        guard var route = keyspace.tableRoute(command, key: command[2]) else {
            return try writeWithoutTable(command[3], options, command, id)
        }
        if let context = options.context {
            guard options.expected == nil, acks == nil else {
                throw id.definition.usageError ?? .syntax
            }
            return try replace(context, with: command[3], route, command, id)
        }
        if let acks {
            guard route.isRaftGroup else { throw .needsLeader("ACKS") }
            route.acks = acks
        }
        let destination = try collector.open(command, id)
        if acks != nil { pipeline.replies[destination.slot].tally = RecordDetail.level.rawValue }
        sender.submit(
            .put, flags(for: options), options.expected, route, command[2], command[3], destination)
    }

    func delete(_ options: RecordWriteOptions, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard keyspace.database.hasTables else { throw .needsDatabaseZero }
        guard let route = keyspace.tableRoute(command, key: command[2]) else {
            return try writeWithoutTable(nil, options, command, id)
        }
        if let context = options.context {
            return try replace(context, with: nil, route, command, id)
        }
        let flags = flags(for: options).union(.wantsPrevious)
        sender.submit(
            .delete, flags, options.expected, route, command[2], .noBytes,
            try collector.open(command, id))
    }

    /// Returns the flags by which a failed condition on a table's record aborts the transaction that is being planned.
    private func flags(for options: RecordWriteOptions) -> OperationFlags {
        transaction.isPlanning && options.expected != nil ? .abortsOnError : []
    }

    private static func transactionNeeds(_ version: FormatVersion, for feature: String)
        -> DatabaseError
    {
        DatabaseError(
            .refused,
            "in a transaction, \(feature) requires cluster format version \(version.rawValue): see"
                + " kvctl upgrade status; nothing was applied")
    }

    /// Writes `value` to a quorum table's key in place of the conflicting values that an earlier read returned with
    /// `context`. A nil `value` deletes those values.
    private func replace(
        _ context: ReadContext, with value: UnsafeRawBufferPointer?, _ route: ClusterMap.Route,
        _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard quorum.keepsConflicts(route) else { throw .contextNotSupported }
        guard !transaction.isPlanning else { throw .needsLeader("a transaction") }
        guard let key = router.core.map.tables[route.table]?.partitioning.routedKey(command[2]),
            context.isOf(key, in: route.table)
        else {
            throw DatabaseError(
                .invalidRequest, "invalid CONTEXT argument: the context belongs to another key")
        }
        quorum.send(
            .put(value.map { Bytes($0) }, context: context.marks), route, command[2],
            try collector.open(command, id))
    }

    /// Sets a field of an ordinary hash, or deletes it if `value` is nil.
    private func writeWithoutTable(
        _ value: UnsafeRawBufferPointer?, _ options: RecordWriteOptions,
        _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard options.context == nil else {
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            throw .contextNotSupported
        }
        guard let route = keyspace.keyRoute(command[1]) else {
            if value != nil { return tableWaiter.awaitStorage(ofHash: command) }
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            guard options.expected == nil else { throw .conditionFailed(found: .zero) }
            return try collector.replyMissing(command, id)
        }
        // In a transaction, `CommandDispatcher` has already taken the commands that run in its program.
        if !transaction.isPlanning, evaluation.evaluatesRecordWrite(command, id) {
            return try executors.programs.execute(command, id)
        }
        // A plain operation can neither abort on a field's condition, nor share its key with a program.
        if transaction.isPlanning {
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            let refusal =
                options.expected != nil
                ? Self.transactionNeeds(
                    .abortingConditions, for: "IF on a hash that is not a table")
                : Self.transactionNeeds(.recordsInHashes, for: "KV.PUT on a hash without pages")
            return pipeline.abortTransaction(transaction.evaluationFailure ?? refusal)
        }
        // KV.DEL always runs as a program here.
        try putInline(value!, options, at: route, command, id)
    }

    /// Sends KV.PUT on a hash that cannot get pages as a plain update, since a pipeline's program cannot report the
    /// new sequencer of an inline hash. An expected sequencer is compared with that of the whole hash. The command runs
    /// alone, so that it can start over if its key turns out to be a table.
    private func putInline(
        _ value: UnsafeRawBufferPointer, _ options: RecordWriteOptions, at route: ClusterMap.Route,
        _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        // The update must fit the value of an operation. Its encoding adds fewer than 8 bytes to the arguments.
        guard command.byteCount - command[1].count + 8 <= Limits.valueBytesMax else {
            throw Self.exceedsInlineHash
        }
        guard pipeline.replies.ring.isEmpty else {
            return pipeline.postpone(command, .waitingForEarlier)
        }
        let destination = try collector.open(command, id)
        pipeline.postpone(command, .working)
        pipeline.replies[destination.slot].updatesInlineHash = true
        var route = route
        if options.acks == .all { route.acks = .all }
        if options.acks != nil {
            pipeline.replies[destination.slot].tally = RecordDetail.level.rawValue
        }
        let expected = options.expected
        let presence: UpdateOptions = expected.map { $0 == .zero ? .ifAbsent : .ifPresent } ?? []
        sender.submit(
            RecordUpdate(
                .fields([FieldUpdate(command[2], ValueUpdate(.set(value), nil, presence))])),
            route, command[1], destination, expected: expected == .zero ? nil : expected)
    }

    private static let exceedsInlineHash = DatabaseError(
        .tooLarge,
        "hash too large: at most \(Limits.valueBytesMax) bytes are allowed while _keys is split: merge the"
            + " shards of _keys, or use a table (KV.CREATE)")
}
