import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

/// Executes commands on the fields of a hash. If the hash is a table, each field gets its own operation. Otherwise the
/// command goes to `ProgramExecutor` or, in a cluster at an older format version, possibly to `InlineHashExecutor`.
final class HashExecutor {
    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let evaluation: EvaluationPolicy
    private let tableWaiter: TableWaiter
    private let sender: OperationSender
    private let collector: ReplyCollector
    private let executors: LazyExecutors

    init(
        _ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ evaluation: EvaluationPolicy, _ tableWaiter: TableWaiter, _ sender: OperationSender,
        _ collector: ReplyCollector, _ executors: LazyExecutors
    ) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
        (self.evaluation, self.tableWaiter, self.sender) = (evaluation, tableWaiter, sender)
        (self.collector, self.executors) = (collector, executors)
    }

    /// Whether a command on the fields of a hash that is not a table goes to `ProgramExecutor`. At format version 6,
    /// `CommandDispatcher` has already taken the commands that run in a transaction's program.
    private var runsAsProgram: Bool {
        evaluation.evaluatesAllHashes || !transaction.isPlanning && evaluation.hasPages
    }

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        let positions = request.positions
        guard let first = keyspace.tableRoute(command, key: command[positions.lowerBound]) else {
            if runsAsProgram { return try executors.programs.execute(command, id) }
            return try executors.inlineHashes.get(request, command, id)
        }
        let code: OperationCode = id.traits.payload == .storedValue ? .readRecord : .get
        let flags = id.traits.projection!.flags
        let slot = try collector.open(command, id, parts: positions.count).slot
        collector.forEachDistinct(positions, of: command, slot) { key, destination in
            let route = destination.part == 0 ? first : keyspace.tableRoute(command, key: key)!
            sender.submit(code, flags, nil, route, key, .noBytes, destination)
        }
    }

    func scan(_ request: ScanRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard keyspace.isTable(command[1]) else {
            if id.traits.target == .fields ? runsAsProgram : evaluation.evaluatesAllHashes {
                return try executors.programs.execute(command, id)
            }
            return try executors.inlineHashes.scan(request, command, id)
        }
        try executors.scans.scan(request, table: command.bytes(1), id)
    }

    func put(_ request: PutRequest, ifAbsent: Bool, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let (start, count) = (request.pairs.lowerBound, request.pairs.count / 2)
        guard let first = keyspace.tableRoute(command, key: command[start]) else {
            return try updateWithoutTable(command, id) {
                request.positions.map {
                    FieldUpdate(
                        command[$0],
                        ValueUpdate(.set(command[$0 + 1]), nil, ifAbsent ? .ifAbsent : []))
                }
            }
        }
        let slot = try collector.open(command, id, parts: count).slot
        for part in 0..<count {
            let key = command[start + 2 * part]
            sender.submit(
                .put, request.needsExistence ? .wantsPrevious : [], ifAbsent ? .zero : nil,
                part == 0 ? first : keyspace.tableRoute(command, key: key)!, key,
                command[start + 2 * part + 1], pipeline.destination(slot, UInt32(part)))
        }
    }

    func delete(_ request: DeleteRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let positions = request.positions
        guard let first = keyspace.tableRoute(command, key: command[positions.lowerBound]) else {
            return try updateWithoutTable(command, id) {
                positions.map { FieldUpdate(command[$0], ValueUpdate(.remove)) }
            }
        }
        let slot = try collector.open(command, id, parts: positions.count).slot
        for (part, position) in positions.enumerated() {
            let key = command[position]
            sender.submit(
                .delete, .wantsPrevious, nil,
                part == 0 ? first : keyspace.tableRoute(command, key: key)!,
                key, .noBytes, pipeline.destination(slot, UInt32(part)))
        }
    }

    func update(_ request: UpdateRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard let first = keyspace.tableRoute(command, key: command[request.arguments.lowerBound])
        else {
            return try updateWithoutTable(command, id, if: request.condition) {
                request.fields(of: command)
            }
        }
        guard request.condition.isEmpty || request.count == 1 else {
            throw DatabaseError(
                .refused,
                "on a table, FNX and FXX accept only a single key, because its records are"
                    + " not written atomically together")
        }
        let slot = try collector.open(command, id, parts: request.count).slot
        func send(_ destination: Destination) {
            var field = request.field(Int(destination.part), of: command)
            field.update.options.formUnion(request.condition)
            let route =
                destination.part == 0 ? first : keyspace.tableRoute(command, key: field.name)!
            sender.submit(field.update, route, field.name, destination)
        }
        if id.traits.returnsValues, request.keepsValues {
            collector.forEachDistinct(request.arguments, of: command, slot) { send($1) }
        } else {
            for part in 0..<request.count { send(pipeline.destination(slot, UInt32(part))) }
        }
    }

    // MARK: Missing tables

    private func updateWithoutTable(
        _ command: ParsedCommand, _ id: CommandID, if condition: UpdateOptions = [],
        fields: () -> [FieldUpdate]
    ) throws(DatabaseError) {
        guard let route = keyspace.keyRoute(command[1]) else {
            // Only a command that creates a hash creates its database, which can then no longer be declared sharded.
            if id.traits.createsHash { return tableWaiter.awaitStorage(ofHash: command) }
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            return try collector.replyMissing(command, id, count: fields().count)
        }
        if runsAsProgram { return try executors.programs.execute(command, id) }
        try executors.inlineHashes.update(fields(), if: condition, at: route, command, id)
    }
}
