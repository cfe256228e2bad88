// Commands on the values of plain keys.

import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    private static func spec(
        _ id: CommandID, _ name: String, arity: Int, _ rights: TablePermissions,
        perhaps: TablePermissions = [], last: Int? = nil, step: Int = 1, isBarrier: Bool = false,
        form: String, summary: String,
        _ run: @escaping @Sendable (ClientSession, ParsedCommand) -> Void
    ) -> CommandSpec {
        CommandSpec(
            id: id, name: name, arity: arity, group: .string,
            access: .names(rights, perhaps: perhaps), keyPosition: 1,
            lastKeyPosition: last, keyStep: step, isOfSecondLevel: true, isBarrier: isBarrier,
            form: form, summary: summary, run: run)
    }

    /// One that changes a value as its arguments say.
    private static func update(
        _ id: CommandID, _ name: String, arity: Int, _ rights: TablePermissions, form: String,
        summary: String,
        _ read: @escaping @Sendable (ParsedCommand) throws(DatabaseError) -> ValueUpdate
    ) -> CommandSpec {
        spec(id, name, arity: arity, rights, form: form, summary: summary) { session, command in
            session.update(command, id, read)
        }
    }

    static let stringCommands: [CommandSpec] = [
        spec(
            .get, "get", arity: 2, .read, form: "key",
            summary: "return the value of a key, or nil if it does not exist"
        ) { $0.get($1) },
        spec(
            .mget, "mget", arity: -2, .read, last: -1, form: "key [key ...]",
            summary: "return the values of several keys, with nil for each missing key"
        ) { $0.look($1, .mget, $1.names) },
        spec(
            .strlen, "strlen", arity: 2, .read, form: "key",
            summary: "return the length of a key's value in bytes, or 0 if the key does not exist"
        ) { $0.look($1, .strlen) },
        spec(
            .getrange, "getrange", arity: 4, .read, form: "key first last",
            summary: "return a substring of the value; negative offsets count from its end"
        ) { $0.getRange($1) },
        spec(
            .getrange, "substr", arity: 4, .read, form: "key first last",
            summary: "return a substring of the value; an alias of GETRANGE"
        ) { $0.getRange($1) },
        spec(
            .set, "set", arity: -3, .write, perhaps: .read,
            form: "key value [NX|XX] [GET] [EX seconds] [PX milliseconds] [EXAT seconds] "
                + "[PXAT milliseconds] [KEEPTTL]",
            summary: "set the value of a key; returns nil if the NX or XX condition is not met"
        ) { $0.set($1) },
        update(
            .setex, "setex", arity: 4, .write, form: "key seconds value",
            summary: "set the value of a key with a TTL"
        ) { (command) throws(DatabaseError) in
            try ValueArguments.setWithLifetime(command, inSeconds: true)
        },
        update(
            .psetex, "psetex", arity: 4, .write, form: "key milliseconds value",
            summary: "set the value of a key with a TTL"
        ) { (command) throws(DatabaseError) in
            try ValueArguments.setWithLifetime(command, inSeconds: false)
        },
        update(
            .setnx, "setnx", arity: 3, .write, form: "key value",
            summary: "set the value of a key only if the key does not exist"
        ) { ValueUpdate(.set($0[2]), nil, .ifAbsent) },
        spec(
            .mset, "mset", arity: -3, .write, last: -1, step: 2, form: "key value [key value ...]",
            summary: "set the values of several keys"
        ) { $0.setMany($1) },
        spec(
            .msetnx, "msetnx", arity: -3, .write, last: -1, step: 2, isBarrier: true,
            form: "key value [key value ...]",
            summary: "set several keys atomically, only if none of them exists"
        ) { session, command in
            guard command.count % 2 == 1 else { return session.refuseArity("msetnx") }
            session.exchange(command, .msetnx, Array(stride(from: 1, to: command.count, by: 2)))
        },
        update(
            .getset, "getset", arity: 3, [.read, .write], form: "key value",
            summary: "write a value; returns the previous one"
        ) { ValueUpdate(.set($0[2]), nil, .answersValue) },
        spec(
            .getex, "getex", arity: -2, [.read, .write],
            form: "key [EX seconds] [PX milliseconds] [EXAT seconds] [PXAT milliseconds] [PERSIST]",
            summary: "read a value and change its TTL"
        ) { $0.getAndExpire($1) },
        update(
            .getdel, "getdel", arity: 2, [.read, .write], form: "key",
            summary: "read a value and delete it"
        ) { _ in ValueUpdate(.remove, nil, .answersValue) },
        update(
            .append, "append", arity: 3, .write, form: "key value",
            summary: "append to the value; returns its new length"
        ) { ValueUpdate(.append($0[2])) },
        update(
            .setrange, "setrange", arity: 4, .write, form: "key offset value",
            summary: "overwrite a part of the value; returns its new length",
            ValueArguments.overwrite),
        update(
            .incr, "incr", arity: 2, [.read, .write], form: "key",
            summary: "increment by 1; returns the result"
        ) {
            _ in
            ValueUpdate(.add(1))
        },
        update(
            .decr, "decr", arity: 2, [.read, .write], form: "key",
            summary: "decrement by 1; returns the result"
        ) { _ in ValueUpdate(.add(-1)) },
        update(
            .incrby, "incrby", arity: 3, [.read, .write], form: "key increment",
            summary: "increment by an integer; returns the result"
        ) { (command) throws(DatabaseError) in
            ValueUpdate(.add(try ValueArguments.integer(command, 2)))
        },
        update(
            .decrby, "decrby", arity: 3, [.read, .write], form: "key decrement",
            summary: "decrement by an integer; returns the result", ValueArguments.decrement),
        update(
            .incrbyfloat, "incrbyfloat", arity: 3, [.read, .write], form: "key decimal",
            summary: "increment by a decimal number; returns the result"
        ) { (command) throws(DatabaseError) in
            ValueUpdate(.addDecimal(try DecimalNumber(increment: command[2], isField: false)))
        },
    ]
}

extension ClientSession {
    // MARK: Reading

    func get(_ command: ParsedCommand) {
        guard command.count == 2 else { return refuseArity("get") }
        guard let route = router.core.map.route(ofName: command[1]) else {
            return look(command, .get)
        }
        guard checkSizes(command) else { return }
        let slot = openSlot(.get)
        submit(
            .look, [], nil, route, command[1], Self.nothing, Destination(client, slot, 0))
    }

    fileprivate func getRange(_ command: ParsedCommand) {
        do throws(DatabaseError) {
            let range = ByteRange(
                first: try ValueArguments.integer(command, 2),
                last: try ValueArguments.integer(command, 3))
            look(command, .getrange, range: range)
        } catch {
            reply(error)
        }
    }

    // MARK: Writing

    func set(_ command: ParsedCommand) {
        guard command.count >= 3 else { return refuseArity("set") }
        do throws(DatabaseError) {
            let value = try ValueArguments.set(command)
            guard
                !value.options.contains(.answersValue) || checkPermissions(.read, on: command[1])
            else { return }
            update(command, value.options.contains(.answersValue) ? .getset : .set, value)
        } catch {
            reply(error)
        }
    }

    func increment(_ command: ParsedCommand) {
        guard command.count == 2 else { return refuseArity("incr") }
        update(command, .incr, ValueUpdate(.add(1)))
    }

    fileprivate func getAndExpire(_ command: ParsedCommand) {
        do throws(DatabaseError) {
            if let value = try ValueArguments.getAndExpire(command) {
                update(command, .getex, value)
            } else {
                look(command, .get)
            }
        } catch {
            reply(error)
        }
    }

    fileprivate func setMany(_ command: ParsedCommand) {
        guard command.count % 2 == 1 else { return refuseArity("mset") }
        let pairs = command.count / 2
        guard pairs <= Limits.commandFieldsMax else { return refuseTooMany(pairs) }
        guard checkSizes(command) else { return }
        guard router.core.map.route(ofName: command[1]) != nil else { return createNames(command) }
        if pairs > 1, command.keyPlaces(.mset).contains(where: { isTable(command[$0]) }) {
            // The table may have been dropped, even by an earlier command of this connection.
            guard ring.isEmpty || transaction.isPlanning else {
                return postpone(command, .waitingForEarlier)
            }
            return isMapConfirmed ? reply(Self.tableInTheWay) : confirmMap(command)
        }
        if executeAtomically(command, .mset) { return }
        updateEachKey(command, .mset, openSlot(.mset, parts: pairs))
    }
}
