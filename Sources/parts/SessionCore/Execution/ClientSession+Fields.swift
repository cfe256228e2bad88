// Counters and deadlines of single records of tables.

import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    private static func spec(
        _ id: CommandID, arity: Int, _ rights: TablePermissions, perhaps: TablePermissions = [],
        form: String,
        summary: String,
        _ run: @escaping @Sendable (ClientSession, ParsedCommand) -> Void
    ) -> CommandSpec {
        CommandSpec(
            id: id, name: "\(id)", arity: arity, group: .hash,
            access: .names(rights, perhaps: perhaps), keyPosition: 1,
            isOfSecondLevel: true, form: form, summary: summary, run: run)
    }

    /// HEXPIRE and its like.
    private static func expire(
        _ id: CommandID, isMoment: Bool, inSeconds: Bool, summary: String
    ) -> CommandSpec {
        let span = ValueArguments.Span(isMoment: isMoment, inSeconds: inSeconds)
        return spec(
            id, arity: -6, .write,
            form: "table \(inSeconds ? "seconds" : "milliseconds") [NX|XX|GT|LT] FIELDS count key "
                + "[key ...]", summary: summary
        ) { session, command in
            session.updateFields(command, id) { (command) throws(DatabaseError) in
                try ValueArguments.expireFields(command, span, "\(id)")
            }
        }
    }

    /// HTTL and its like.
    private static func deadline(_ id: CommandID, summary: String) -> CommandSpec {
        spec(
            id, arity: -5, .read, form: "table FIELDS count key [key ...]",
            summary: summary
        ) { $0.lookAtFields($1, id) }
    }

    static let fieldCommands: [CommandSpec] = [
        spec(
            .hincrby, arity: 4, [.read, .write], perhaps: .create, form: "table key increment",
            summary: "increment a record's integer value; returns the result"
        ) { session, command in
            session.updateField(command, .hincrby) { (command) throws(DatabaseError) in
                ValueUpdate(.add(try ValueArguments.integer(command, 3)))
            }
        },
        spec(
            .hincrbyfloat, arity: 4, [.read, .write], perhaps: .create, form: "table key decimal",
            summary: "increment by a decimal number; returns the result"
        ) { session, command in
            session.updateField(command, .hincrbyfloat) { (command) throws(DatabaseError) in
                ValueUpdate(.addDecimal(try DecimalNumber(increment: command[3], isField: true)))
            }
        },
        expire(
            .hexpire, isMoment: false, inSeconds: true,
            summary:
                "set a TTL on records; returns for each 1, 0 if the condition failed, -2 if it"
                + " is missing, 2 if it expired at once"),
        expire(
            .hpexpire, isMoment: false, inSeconds: false,
            summary: "like HEXPIRE, but with the TTL in milliseconds"),
        expire(
            .hexpireat, isMoment: true, inSeconds: true,
            summary: "set the expiry time of records, in Unix seconds"),
        expire(
            .hpexpireat, isMoment: true, inSeconds: false,
            summary: "set the expiry time of records, in Unix milliseconds"),
        spec(
            .hpersist, arity: -5, .write, form: "table FIELDS count key [key ...]",
            summary: "remove the TTL of records; returns 1 for each that had one, else -1 or -2"
        ) { session, command in
            session.updateFields(command, .hpersist) { (command) throws(DatabaseError) in
                (
                    ValueUpdate(.keep, .dropped, .ifWithDeadline),
                    try ValueArguments.fields(command, at: 2)
                )
            }
        },
        spec(
            .hgetdel, arity: -5, [.read, .write], form: "table FIELDS count key [key ...]",
            summary: "read records and delete them"
        ) { session, command in
            session.updateFields(command, .hgetdel) { (command) throws(DatabaseError) in
                (
                    ValueUpdate(.remove, nil, .answersValue),
                    try ValueArguments.fields(command, at: 2)
                )
            }
        },
        spec(
            .hgetex, arity: -5, [.read, .write],
            form: "table [EX seconds] [PX milliseconds] [EXAT seconds] [PXAT milliseconds] "
                + "[PERSIST] FIELDS count key [key ...]",
            summary: "read records and change their TTL"
        ) { session, command in
            session.updateFields(command, .hgetex, ValueArguments.getAndExpireFields)
        },
        spec(
            .hsetex, arity: -6, .write, perhaps: .create,
            form: "table [FNX|FXX] [EX seconds] [PX milliseconds] [EXAT seconds] "
                + "[PXAT milliseconds] [KEEPTTL] FIELDS count key value [key value ...]",
            summary:
                "write records with a TTL; returns 0 if FNX or FXX failed, else 1"
        ) { $0.setFields($1) },
        deadline(
            .httl,
            summary:
                "return the TTL of records in seconds; -1 if a record has no TTL, -2 if it does not exist"
        ),
        deadline(.hpttl, summary: "like HTTL, but returns milliseconds"),
        deadline(
            .hexpiretime,
            summary: "return the expiry time of records in Unix seconds; -1 and -2 as for HTTL"),
        deadline(.hpexpiretime, summary: "like HEXPIRETIME, but returns Unix milliseconds"),
    ]
}

extension ClientSession {
    fileprivate func updateField(
        _ command: ParsedCommand, _ id: CommandID,
        _ read: (ParsedCommand) throws(DatabaseError) -> ValueUpdate
    ) {
        do throws(DatabaseError) {
            let update = try read(command)
            guard checkSizes(command) else { return }
            guard let route = route(command, key: command[2]) else {
                return updateHash(command, id, [FieldUpdate(command[2], update)])
            }
            let slot = openSlot(id)
            submit(update, route, command[2], Destination(client, slot, 0))
        } catch {
            reply(error)
        }
    }

    /// `read`: the update, and where the fields begin. A table is not made for it.
    fileprivate func updateFields(
        _ command: ParsedCommand, _ id: CommandID,
        _ read: (ParsedCommand) throws(DatabaseError) -> (update: ValueUpdate, start: Int)
    ) {
        do throws(DatabaseError) {
            let (update, start) = try read(command)
            guard checkFields(of: command, from: start) else { return }
            guard route(command, key: command[start]) != nil else {
                return updateHash(
                    command, id,
                    (start..<command.count).map { FieldUpdate(command[$0], update) })
            }
            forEachField(
                of: command, from: start, id, isIdempotent: id == .hgetex && !update.mayRemove
            ) { route, field, destination in
                submit(update, route, field, destination)
            }
        } catch {
            reply(error)
        }
    }

    /// HSETEX.
    fileprivate func setFields(_ command: ParsedCommand) {
        do throws(DatabaseError) {
            let (lifetime, conditions, start) = try ValueArguments.setFields(command)
            guard checkSizes(command) else { return }
            let fields = stride(from: start, to: command.count, by: 2).map {
                FieldUpdate(command[$0], ValueUpdate(.set(command[$0 + 1]), lifetime))
            }
            guard route(command, key: command[start]) != nil else {
                return updateHash(command, .hsetex, fields, conditions)
            }
            guard conditions.isEmpty || fields.count == 1 else {
                throw DatabaseError(
                    .refused,
                    "on a table, FNX and FXX accept only a single key, because its records are"
                        + " not written atomically together")
            }
            let slot = openSlot(.hsetex, parts: fields.count)
            for (part, field) in fields.enumerated() {
                var update = field.update
                update.options = conditions
                submit(
                    update, route(command, key: field.name)!, field.name,
                    Destination(client, slot, UInt32(part)))
            }
        } catch {
            reply(error)
        }
    }

    fileprivate func lookAtFields(_ command: ParsedCommand, _ id: CommandID) {
        do throws(DatabaseError) {
            let start = try ValueArguments.fields(command, at: 2)
            guard checkFields(of: command, from: start) else { return }
            guard route(command, key: command[start]) != nil else {
                return readHash(command, id, fields: start..<command.count)
            }
            forEachField(of: command, from: start, id) { route, field, destination in
                submit(.look, .withoutValue, nil, route, field, Self.nothing, destination)
            }
        } catch {
            reply(error)
        }
    }

    /// False after an error reply.
    private func checkFields(of command: ParsedCommand, from start: Int) -> Bool {
        guard command.count - start <= Limits.commandFieldsMax else {
            refuseTooMany(command.count - start)
            return false
        }
        return checkSizes(command)
    }

    /// `isIdempotent`: a repeated field gets the same answer. Precondition: the table is there.
    private func forEachField(
        of command: ParsedCommand, from start: Int, _ id: CommandID, isIdempotent: Bool = true,
        _ body: (ClusterMap.Route, UnsafeRawBufferPointer, Destination) -> Void
    ) {
        let count = command.count - start
        let slot = openSlot(id, parts: count)
        collections[slot] = PartCollection(parts: count)
        if isIdempotent {
            return forEachDistinct(start..<command.count, of: command, slot) {
                body(route(command, key: $0)!, $0, $1)
            }
        }
        for part in 0..<count {
            let field = command[start + part]
            body(route(command, key: field)!, field, Destination(client, slot, UInt32(part)))
        }
    }

    private func submit(
        _ update: ValueUpdate, _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ destination: Destination
    ) {
        router.updates.removeAll()
        update.encode(into: &router.updates)
        router.updates.bytes.withUnsafeBytes {
            submit(.update, [], nil, route, key, $0, destination)
        }
    }
}
