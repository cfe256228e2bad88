// Commands on names, which plain keys and tables share.
//
// A plain key is a record of `ClusterMap.namesTable`, and so is the claim of each table on its name. The group that
// holds the record knows what the name is; tables of the map need not be asked.

import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    private static func spec(
        _ id: CommandID, _ name: String, arity: Int, _ access: CommandAccess, last: Int? = nil,
        isOfSecondLevel: Bool = true, isBarrier: Bool = false, form: String = "key",
        summary: String, _ run: @escaping @Sendable (ClientSession, ParsedCommand) -> Void
    ) -> CommandSpec {
        CommandSpec(
            id: id, name: name, arity: arity, group: .generic, access: access, keyPosition: 1,
            lastKeyPosition: last, isOfSecondLevel: isOfSecondLevel, isBarrier: isBarrier,
            form: form, summary: summary, run: run)
    }

    /// EXPIRE and its like.
    private static func expire(
        _ id: CommandID, isMoment: Bool, inSeconds: Bool, summary: String
    ) -> CommandSpec {
        let name = "\(id)"
        let span = ValueArguments.Span(isMoment: isMoment, inSeconds: inSeconds)
        return spec(
            id, name, arity: -3, .names(.write),
            form: "key \(inSeconds ? "seconds" : "milliseconds") [NX|XX|GT|LT]", summary: summary
        ) { session, command in
            session.update(command, id) { (command) throws(DatabaseError) in
                try ValueArguments.expire(command, span, name)
            }
        }
    }

    static let nameCommands: [CommandSpec] = [
        spec(
            .del, "del", arity: -2, .names(.write, perhaps: .drop), last: -1,
            isOfSecondLevel: false,
            form: "key [key ...]",
            summary:
                "delete keys, and drop tables with all their records; returns how many existed"
        ) { $0.delete(names: $1) },
        spec(
            .del, "unlink", arity: -2, .names(.write, perhaps: .drop), last: -1,
            isOfSecondLevel: false,
            form: "key [key ...]", summary: "delete keys and tables; an alias of DEL"
        ) { $0.delete(names: $1) },
        spec(
            .exists, "exists", arity: -2, .names(.read), last: -1, isOfSecondLevel: false,
            form: "key [key ...]",
            summary: "count how many of the given keys and tables exist"
        ) { $0.look($1, .exists, $1.names, .withoutValue) },
        spec(
            .touch, "touch", arity: -2, .names(.read), last: -1, isOfSecondLevel: false,
            form: "key [key ...]",
            summary: "count the given keys that exist, like EXISTS; access times are not tracked"
        ) { $0.look($1, .touch, $1.names, .withoutValue) },
        spec(
            .type, "type", arity: 2, .names(.read), isOfSecondLevel: false,
            summary: "return the type of a key: string, hash or none"
        ) { $0.look($1, .type, 1..<2, .withoutValue) },
        expire(.expire, isMoment: false, inSeconds: true, summary: "set a key's TTL"),
        expire(.pexpire, isMoment: false, inSeconds: false, summary: "set a key's TTL"),
        expire(
            .expireat, isMoment: true, inSeconds: true,
            summary: "set a key's expiry time, in Unix seconds"),
        expire(
            .pexpireat, isMoment: true, inSeconds: false,
            summary: "set a key's expiry time, in Unix milliseconds"),
        spec(
            .persist, "persist", arity: 2, .names(.write),
            summary: "remove a key's TTL; returns 1 if it had one"
        ) { session, command in
            // A table never expires.
            if session.router.core.map.clientTable(named: command[1]) != nil {
                return session.reply { $0.integer(0) }
            }
            session.update(command, .persist) { _ in ValueUpdate(.keep, .dropped, .ifWithDeadline) }
        },
        spec(
            .ttl, "ttl", arity: 2, .names(.read),
            summary:
                "return the TTL of a key in seconds; -1 if it has no TTL, -2 if it does not exist"
        ) { $0.look($1, .ttl, 1..<2, .withoutValue) },
        spec(.pttl, "pttl", arity: 2, .names(.read), summary: "return a key's TTL in milliseconds")
        {
            $0.look($1, .pttl, 1..<2, .withoutValue)
        },
        spec(
            .expiretime, "expiretime", arity: 2, .names(.read),
            summary: "return a key's expiry time in Unix seconds; -1 and -2 as for TTL"
        ) { $0.look($1, .expiretime, 1..<2, .withoutValue) },
        spec(
            .pexpiretime, "pexpiretime", arity: 2, .names(.read),
            summary: "return a key's expiry time in Unix milliseconds"
        ) {
            $0.look($1, .pexpiretime, 1..<2, .withoutValue)
        },
        spec(
            .rename, "rename", arity: 3, .pair([.read, .write], .write), last: 2, isBarrier: true,
            form: "key newkey", summary: "rename a key"
        ) { $0.exchange($1, .rename, [1, 2]) },
        spec(
            .renamenx, "renamenx", arity: 3, .pair([.read, .write], .write), last: 2,
            isBarrier: true,
            form: "key newkey", summary: "rename a key, unless the new key exists"
        ) { $0.exchange($1, .renamenx, [1, 2]) },
        spec(
            .copy, "copy", arity: -3, .pair(.read, .write), last: 2, isBarrier: true,
            form: "source destination [DB 0] [REPLACE]", summary: "copy a value to another key"
        ) { $0.copy($1) },
    ]
}

extension ParsedCommand {
    /// Where the names stand in a command that has nothing else.
    var names: Range<Int> { 1..<count }
}

extension ClientSession {
    static var nothing: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: nil, count: 0) }

    // MARK: Looking

    /// Reads what the names have that stand at `places`.
    func look(
        _ command: ParsedCommand, _ id: CommandID, _ places: Range<Int> = 1..<2,
        _ flags: OperationFlags = [], range: ByteRange? = nil
    ) {
        guard places.count <= Limits.commandFieldsMax else { return refuseTooMany(places.count) }
        guard checkSizes(command) else { return }
        let map = router.core.map
        // Without a table of names there are tables only; this router's map may be behind.
        guard
            isMapConfirmed || map.route(ofName: command[1]) != nil
                || places.allSatisfy({ map.clientTable(named: command[$0]) != nil })
        else { return confirmMap(command) }
        if id.readsManyKeys, executeAtomically(command, id) { return }
        let slot = openSlot(id, parts: places.count)
        if id.answersEach || range != nil {
            collections[slot] = PartCollection(parts: places.count, range: range)
        }
        // The deadline of an inline hash itself stands behind its fields, of which none is wanted.
        let fields: Bytes = id.deadlineQuestion == nil ? [] : Self.noFields
        if id == .keyMemory { replies[slot].tally = UInt32(command[places.lowerBound].count) }
        forEachDistinct(places, of: command, slot) { look(at: $0, flags, $1, fields) }
    }

    /// An encoded list.
    private static let noFields = Bytes(repeating: 0, count: 4)

    /// Reads the record of a name. Where none has one, a table's is made up. `fields`: an encoded
    /// list of those that are wanted of an inline hash; nothing for all.
    func look(
        at name: UnsafeRawBufferPointer, _ flags: OperationFlags, _ destination: Destination,
        _ fields: Bytes = []
    ) {
        if let route = router.core.map.route(ofName: name) {
            return fields.withUnsafeBytes {
                submit(.look, flags, nil, route, name, $0, destination)
            }
        }
        guard let named = router.core.map.clientTable(named: name) else {
            return answer(destination, .nothing)
        }
        var id = ByteWriter()
        id.write(named.table.id)
        var record = ByteWriter()
        id.bytes.withUnsafeBytes { id in
            let claim = StoredValue(kind: .table, content: id)
            record.write(claim.flags)
            claim.write(into: &record)
        }
        record.bytes.withUnsafeBytes { answer(destination, .found($0)) }
    }

    /// For deadlines, which nodes go by. Theirs is the active controller's time, as far as it is
    /// known.
    var time: Timestamp { router.host.clusterTime }

    // MARK: Changing

    /// Changes the value of the first name as `read` makes it of the arguments.
    func update(
        _ command: ParsedCommand, _ id: CommandID,
        _ read: (ParsedCommand) throws(DatabaseError) -> ValueUpdate
    ) {
        do throws(DatabaseError) {
            update(command, id, try read(command))
        } catch {
            reply(error)
        }
    }

    func update(_ command: ParsedCommand, _ id: CommandID, _ value: ValueUpdate) {
        guard checkSizes(command) else { return }
        guard let route = router.core.map.route(ofName: command[1]) else {
            return createNames(command)
        }
        let slot = openSlot(id)
        submit(RecordUpdate(.value(value)), route, command[1], Destination(client, slot, 0))
    }

    /// Precondition: there is a table of names.
    func submit(_ update: RecordUpdate, of name: UnsafeRawBufferPointer, _ destination: Destination)
    {
        submit(update, router.core.map.route(ofName: name)!, name, destination)
    }

    func submit(
        _ update: RecordUpdate, _ route: ClusterMap.Route, _ name: UnsafeRawBufferPointer,
        _ destination: Destination, flags: OperationFlags = [], expected: Sequencer? = nil
    ) {
        router.updates.removeAll()
        update.encode(into: &router.updates)
        router.updates.bytes.withUnsafeBytes {
            submit(.updateName, flags, expected, route, name, $0, destination)
        }
    }

    /// Executes the command again once there is a table of names.
    func createNames(_ command: ParsedCommand) { awaitTable(command, ClusterMap.namesTable) }

    // MARK: Deleting

    func isTable(_ name: UnsafeRawBufferPointer) -> Bool {
        router.core.map.clientTable(named: name) != nil
    }

    /// DEL and UNLINK. Tables are dropped one after the other, with nothing else on this connection meanwhile.
    fileprivate func delete(names command: ParsedCommand) {
        let count = command.count - 1
        guard count <= Limits.commandFieldsMax else { return refuseTooMany(count) }
        guard checkSizes(command) else { return }
        let isTable = command.names.map { self.isTable(command[$0]) }
        for (part, place) in command.names.enumerated() where isTable[part] {
            // A user who could delete the hash can delete the table that it became.
            if router.core.map.clientTable(named: command[place])?.table.isConvertedHash == true,
                account?.rights.cover(.drop, on: command[place]) == false
            {
                // Tables are dropped by name, and an old map may not show that another table has it now.
                guard isMapConfirmed || reopened != nil else { return confirmMap(command) }
                continue
            }
            guard checkPermissions(.drop, on: command[place]) else { return }
        }
        let hasKeys = router.core.map.route(ofName: command[1]) != nil
        guard hasKeys || isMapConfirmed || !isTable.contains(false) else {
            return confirmMap(command)
        }
        let mayBecomeTable = command.names.contains {
            router.core.map.isAppearing(named: command[$0])
        }
        // It was none yet when the command was queued. What follows may count on its end.
        if transaction.isPlanning, mayBecomeTable || isTable.contains(true) {
            return endTransaction(Self.keepsTables)
        }
        if isTable.contains(true) {
            guard ring.isEmpty || reopened != nil else {
                return postpone(command, .waitingForEarlier)
            }
            if let late = lateForControllers { return reply(late) }
            holdClient()
        } else if count == 1, !transaction.isPlanning,
            let route = router.core.map.route(ofName: command[1])
        {
            // It may be executed again, and what follows must not get ahead of it.
            if mayBecomeTable { waitForEarlier() }
            return submit(
                RecordUpdate(.value(ValueUpdate(.remove))), route, command[1], open(command, .del))
        } else if executeAtomically(command, .del) {
            return
        }
        let slot = openSlot(.del, parts: count)
        var tables: [(name: String, part: UInt32)] = []
        var dropped: Set<String> = []
        for part in 0..<count {
            let name = command[1 + part]
            if isTable[part], dropped.insert(command.text(1 + part)).inserted {
                tables.append((command.text(1 + part), UInt32(part)))
            } else if hasKeys, !isTable[part] {
                submit(
                    RecordUpdate(.value(ValueUpdate(.remove))), of: name,
                    Destination(client, slot, UInt32(part)))
            } else {
                answer(Destination(client, slot, UInt32(part)), .nothing)
            }
        }
        drop(tables[...], slot, hasMetClaim: reopened != nil)
    }

    /// `hasMetClaim`: the name was that of the table when the command came, and later commands may have gone on.
    private func drop(
        _ tables: ArraySlice<(name: String, part: UInt32)>, _ slot: UInt32, hasMetClaim: Bool
    ) {
        guard let table = tables.first else { return }
        router.host.request(.drop(name: table.name), for: origin) { [weak self] error in
            guard let self else { return }
            let destination = Destination(client, slot, table.part)
            guard isWaiting(for: destination) else { return }
            if let error, error.code != .tableNotFound {
                let told = failure(ofRequest: error)
                // The others would wait as long in vain.
                let given = lateForControllers == nil ? tables.prefix(1) : tables
                for (_, part) in given { answer(Destination(client, slot, part), told) }
                return drop(tables.dropFirst(given.count), slot, hasMetClaim: hasMetClaim)
            }
            Bytes(table.name.utf8).withUnsafeBytes { name in
                guard error != nil else { return answer(destination, .found(Self.nothing)) }
                // The map was old: the name may be a value's by now.
                guard !hasMetClaim, let route = router.core.map.route(ofName: name) else {
                    return answer(destination, .nothing)
                }
                submit(RecordUpdate(.value(ValueUpdate(.remove))), route, name, destination)
            }
            drop(tables.dropFirst(), slot, hasMetClaim: hasMetClaim)
        }
    }
}
