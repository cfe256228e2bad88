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
    /// No extra information. At format version 6, marks a read that is the only command in flight on its connection, so that the router can
    /// restart it as a program if the hash turns out to be stored in pages.
    case runsAlone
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
    private let hashes: HashExecutor
    private let executors: LazyExecutors

    init(
        _ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ evaluation: EvaluationPolicy, _ tableWaiter: TableWaiter, _ quorum: QuorumSender,
        _ sender: OperationSender,
        _ collector: ReplyCollector, _ hashes: HashExecutor, _ executors: LazyExecutors
    ) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
        (self.tableWaiter, self.quorum, self.sender) = (tableWaiter, quorum, sender)
        self.evaluation = evaluation
        (self.collector, self.hashes, self.executors) = (collector, hashes, executors)
    }

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        guard let route = keyspace.tableRoute(command, key: command[2]) else {
            if evaluation.evaluatesAllHashes { return try executors.programs.execute(command, id) }
            return try executors.inlineHashes.get(request, command, id)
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
        guard let bound = request.stalenessMax, router.knowsRequestLevels,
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
        var acks = options.acks
        if acks != nil, !router.knowsRequestLevels {
            guard acks != .all else { throw .needsFormatVersion4 }
            // A majority also satisfies a request for the leader's acknowledgement.
            acks = .majority
        }
        guard var route = keyspace.tableRoute(command, key: command[2]) else {
            guard options.context == nil else {
                if pipeline.isMapConfirmed { throw .contextNotSupported }
                return tableWaiter.confirmMap(command)
            }
            // Before format version 6 a conversion changes the sequencer that the client has read.
            if let expected = options.expected, expected != .zero, tableWaiter.isKnownHash(command),
                router.formatVersion < .hashConversion
            {
                return try executors.inlineHashes.changeRecord(
                    .set(command[3]), if: expected, acks: acks, command, id)
            }
            return try hashes.createTable(for: command)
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
        sender.submit(.put, [], options.expected, route, command[2], command[3], destination)
    }

    func delete(_ options: RecordWriteOptions, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard let route = keyspace.tableRoute(command, key: command[2]) else {
            return try deleteWithoutTable(options, command, id)
        }
        if let context = options.context {
            return try replace(context, with: nil, route, command, id)
        }
        sender.submit(
            .delete, .wantsPrevious, options.expected, route, command[2], .noBytes,
            try collector.open(command, id))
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

    private func deleteWithoutTable(
        _ options: RecordWriteOptions, _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard keyspace.database.hasTables else { throw .needsDatabaseZero }
        let (expected, isPlanning) = (options.expected, transaction.isPlanning)
        if options.context != nil,
            tableWaiter.isKnownHash(command) || isPlanning && pipeline.isMapConfirmed
        {
            throw .contextNotSupported
        }
        // In a table, an earlier command of the transaction on another field leaves this condition intact.
        if isPlanning, let expected, expected != .zero, router.formatVersion >= .multiKeyOperations,
            Limits.isValidTableName(command[1]),
            transaction.tables.tryConversion(of: command.bytes(1))
        {
            return tableWaiter.awaitGrowth(command)
        }
        // A transaction cannot first look whether the name is an inline hash. For the format version, see `put`.
        let isInPlace =
            isPlanning
            ? pipeline.isMapConfirmed
            : expected != nil && pipeline.isHashFound && router.formatVersion < .hashConversion
        if isInPlace, keyspace.keyRoute(command[1]) != nil {
            if evaluation.evaluatesAllHashes { return try executors.programs.execute(command, id) }
            return try executors.inlineHashes.changeRecord(.remove, if: expected, command, id)
        }
        if pipeline.isMapConfirmed {
            guard expected == nil else {
                throw DatabaseError(.conditionFailed, "there is no such table")
            }
            try collector.replyMissing(command, id)
        } else if tableWaiter.isKnownHash(command) {
            try hashes.createTable(for: command)
        } else {
            hashes.lookUpName(command)
        }
    }
}
