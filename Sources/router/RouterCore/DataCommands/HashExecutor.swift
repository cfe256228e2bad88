// Operations on the fields of a hash. On a table each field is an operation; any other name goes to
// `ProgramExecutor` or, where hashes cannot have pages, to `InlineHashExecutor`.

import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

struct HashExecutor: SessionComponent {
    let session: ClientSession

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        let positions = request.positions
        guard let first = tableRoute(command, key: command[positions.lowerBound]) else {
            if evaluation.takesHashes { return try programs.take(command, id) }
            return try inlineHashes.get(request, command, id)
        }
        let code: OperationCode = id.traits.payload == .storedValue ? .look : .get
        let flags = id.traits.projection!.flags
        let slot = try collector.open(command, id, parts: positions.count).slot
        collector.forEachDistinct(positions, of: command, slot) { key, destination in
            let route = destination.part == 0 ? first : tableRoute(command, key: key)!
            sender.submit(code, flags, nil, route, key, .noBytes, destination)
        }
    }

    func scan(_ request: ScanRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard isTable(command[1]) else {
            if id.traits.target == .fields, evaluation.takesHashes {
                return try programs.take(command, id)
            }
            return try inlineHashes.scan(request, command, id)
        }
        try scans.scan(request, table: command.bytes(1), id)
    }

    func put(_ request: PutRequest, ifAbsent: Bool, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let (start, count) = (request.pairs.lowerBound, request.pairs.count / 2)
        guard let first = tableRoute(command, key: command[start]) else {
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
                part == 0 ? first : tableRoute(command, key: key)!, key,
                command[start + 2 * part + 1], Destination(session.client, slot, UInt32(part)))
        }
    }

    func delete(_ request: DeleteRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let positions = request.positions
        guard let first = tableRoute(command, key: command[positions.lowerBound]) else {
            return try updateWithoutTable(command, id) {
                positions.map { FieldUpdate(command[$0], ValueUpdate(.remove)) }
            }
        }
        let slot = try collector.open(command, id, parts: positions.count).slot
        for (part, position) in positions.enumerated() {
            let key = command[position]
            sender.submit(
                .delete, .wantsPrevious, nil, part == 0 ? first : tableRoute(command, key: key)!,
                key, .noBytes, Destination(session.client, slot, UInt32(part)))
        }
    }

    func update(_ request: UpdateRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        guard let first = tableRoute(command, key: command[request.arguments.lowerBound]) else {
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
            let route = destination.part == 0 ? first : tableRoute(command, key: field.name)!
            sender.submit(field.update, route, field.name, destination)
        }
        if id.traits.returnsValues, request.keepsValues {
            collector.forEachDistinct(request.arguments, of: command, slot) { send($1) }
        } else {
            for part in 0..<request.count { send(Destination(session.client, slot, UInt32(part))) }
        }
    }

    // MARK: Missing tables

    private func updateWithoutTable(
        _ command: ParsedCommand, _ id: CommandID, if condition: UpdateOptions = [],
        fields: () -> [FieldUpdate]
    ) throws(DatabaseError) {
        if createsTable(command, id) { return try createTable(for: command) }
        if id.traits.createsHash, !router.hasPlainKeys {
            // A router that has just started, or has missed the upgrade, must not take a hash for a table.
            guard session.isMapConfirmed else { return session.confirmMap(command) }
            return try createTable(for: command)
        }
        if evaluation.takesHashes { return try programs.take(command, id) }
        try inlineHashes.update(fields(), if: condition, command, id)
    }

    /// Whether a hash may become a table because of its name or size.
    var hasImplicitTables: Bool {
        session.database.hasTables && router.settings.createsImplicitTables
    }

    /// Whether the command creates a table if its key is unused. In a transaction it does not, since the table would
    /// outlive a failed EXEC.
    func createsTable(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.traits.createsHash && hasImplicitTables && !session.isHashFound
            && !session.transaction.isPlanning && !command[1].contains(UInt8(ascii: ":"))
            && Limits.isValidTableName(command[1])
    }

    /// Runs the command again once its table exists. An inline hash is converted, and a string is an error.
    func createTable(for command: ParsedCommand) throws(DatabaseError) {
        guard Limits.isValidTableName(command[1]) else { throw .invalidTableName }
        if session.isKnownHash(command) { return session.awaitOwnTable(command) }
        if !session.isMapConfirmed, !session.transaction.isPlanning,
            keyRoute(command[1]) != nil
        {
            return lookUpName(command)
        }
        router.statistics.unknownTables += 1
        session.awaitOwnTable(command)
    }

    /// Runs the command again once the type of its name is known. A transaction, which may have many such names, asks a
    /// controller instead of reading their records.
    func lookUpName(_ command: ParsedCommand) {
        guard !session.transaction.isPlanning, let route = keyRoute(command[1])
        else { return session.confirmMap(command) }
        router.statistics.unknownTables += 1
        session.postpone(command, .waitingForTable)
        sender.look(
            at: command[1], route, .metadata,
            Destination(session.client, session.openSlot(.nameLookup), 0))
    }
}
