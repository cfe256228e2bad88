import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

/// Executes commands on the fields of a hash. If the hash is a table, each field gets its own operation. Otherwise the
/// command goes to `ProgramExecutor`.
final class HashExecutor {
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let tableWaiter: TableWaiter
    private let sender: OperationSender
    private let collector: ReplyCollector
    private let executors: LazyExecutors

    init(
        _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ tableWaiter: TableWaiter, _ sender: OperationSender,
        _ collector: ReplyCollector, _ executors: LazyExecutors
    ) {
        (self.keyspace, self.pipeline) = (keyspace, pipeline)
        (self.tableWaiter, self.sender) = (tableWaiter, sender)
        (self.collector, self.executors) = (collector, executors)
    }

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        let positions = request.positions
        guard let first = keyspace.tableRoute(command, key: command[positions.lowerBound]) else {
            return try executors.programs.execute(command, id)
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
            return try executors.programs.execute(command, id)
        }
        try executors.scans.scan(request, table: command.bytes(1), id)
    }

    func put(_ request: PutRequest, ifAbsent: Bool, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let (start, count) = (request.pairs.lowerBound, request.pairs.count / 2)
        guard let first = keyspace.tableRoute(command, key: command[start]) else {
            return try updateWithoutTable(command, id, fieldCount: count)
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
            return try updateWithoutTable(command, id, fieldCount: positions.count)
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
            return try updateWithoutTable(command, id, fieldCount: request.count)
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
        _ command: ParsedCommand, _ id: CommandID, fieldCount: Int
    ) throws(DatabaseError) {
        guard keyspace.keyRoute(command[1]) != nil else {
            // Only a command that creates a hash creates its database, which can then no longer be declared sharded.
            if id.traits.createsHash { return tableWaiter.awaitStorage(ofHash: command) }
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            return try collector.replyMissing(command, id, count: fieldCount)
        }
        try executors.programs.execute(command, id)
    }
}
