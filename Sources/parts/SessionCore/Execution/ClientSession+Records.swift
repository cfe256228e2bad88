// Commands on single records: the data path.

import KVBase
import RESP
import RouterCore
import ShardCore
import ValueCore
import WireProtocol

extension ClientSession {
    // MARK: Writing

    func set(_ command: ParsedCommand, _ id: CommandID) {
        guard command.count >= 4, command.count % 2 == 0 else {
            return refuseArity(id == .hset ? "hset" : "hmset")
        }
        let pairs = (command.count - 2) / 2
        guard pairs <= Limits.commandFieldsMax else { return refuseTooMany(pairs) }
        for place in 0..<pairs
        where !checkSizes(key: command[2 + 2 * place], value: command[3 + 2 * place]) {
            return
        }
        guard let first = route(command, key: command[2]) else {
            return updateHash(
                command, id,
                (0..<pairs).map {
                    FieldUpdate(command[2 + 2 * $0], ValueUpdate(.set(command[3 + 2 * $0])))
                })
        }
        let slot = openSlot(id, parts: pairs)
        // HMSET answers OK whatever was there, so the node need not look.
        let flags: OperationFlags = id == .hset ? .wantsPrevious : []
        if pairs == 1 {
            submit(
                .put, flags, nil, first, command[2], command[3], Destination(client, slot, 0))
            return
        }
        for place in 0..<pairs {
            let key = command[2 + 2 * place]
            let route = place == 0 ? first : route(command, key: key)!
            submit(
                .put, flags, nil, route, key, command[3 + 2 * place],
                Destination(client, slot, UInt32(place)))
        }
    }

    func setIfAbsent(_ command: ParsedCommand) {
        guard checkSizes(key: command[2], value: command[3]) else { return }
        guard let route = route(command, key: command[2]) else {
            let update = ValueUpdate(.set(command[3]), nil, .ifAbsent)
            return updateHash(command, .hsetnx, [FieldUpdate(command[2], update)])
        }
        let slot = openSlot(.hsetnx)
        submit(
            .put, [], .zero, route, command[2], command[3], Destination(client, slot, 0))
    }

    func kvPut(_ command: ParsedCommand) {
        let usage = DatabaseError(
            .invalidRequest,
            "syntax error; usage: KV.PUT table key value [IF sequencer|ABSENT] [ACKS"
                + " LEADER|MAJORITY|ALL] [CONTEXT context]")
        guard command.count >= 4 else { return reply(usage) }
        var context: ReadContext?
        var expected: Sequencer?
        var acks: WriteAcks?
        for place in stride(from: 4, to: command.count, by: 2) {
            let isLast = place + 1 == command.count
            if !isLast, expected == nil, command.argument(place, is: "IF") {
                if command.argument(place + 1, is: "ABSENT") {
                    expected = .zero
                } else {
                    guard let given = Sequencer(command.text(place + 1)) else {
                        return refuseSequencer()
                    }
                    expected = given
                }
            } else if !isLast, acks == nil, command.argument(place, is: "ACKS"),
                let given = WriteAcks(name: command.text(place + 1))
            {
                acks = given
            } else if !isLast, context == nil, command.argument(place, is: "CONTEXT") {
                guard let given = self.context(command[place + 1]) else { return }
                context = given
            } else {
                return reply(usage)
            }
        }
        guard checkSizes(key: command[2], value: command[3]) else { return }
        // A majority is more than the leader.
        if !router.knowsRequestLevels, let asked = acks {
            guard asked != .all else { return reply(Self.levelsAreNotThere) }
            acks = .majority
        }
        guard var route = route(command, key: command[2]) else {
            guard context == nil else {
                return isMapConfirmed ? reply(Self.takesNoContext) : confirmMap(command)
            }
            // Before format version 6 a conversion changes the sequencer that the client has read.
            if let expected, expected != .zero, isKnownHash(command), router.level < .sixth {
                return changeField(command, .kvPut, .set(command[3]), if: expected, acks: acks)
            }
            return createFirst(command)
        }
        if let context {
            guard expected == nil, acks == nil else { return reply(usage) }
            return put(command[3], command, route, context)
        }
        if let acks {
            guard route.isLed else { return reply(Self.needsLeader("ACKS")) }
            route.acks = acks
        }
        let slot = openSlot(.kvPut)
        if acks != nil { replies[slot].tally = Self.tellsLevel }
        submit(
            .put, [], expected, route, command[2], command[3], Destination(client, slot, 0))
    }

    /// The tally of a slot whose reply tells, beside what it always does, at which level the request was answered.
    static let tellsLevel: UInt32 = 1

    static let levelsAreNotThere = DatabaseError(
        .unavailable, "this feature requires cluster format version 4: see kvctl upgrade status")

    func delete(_ command: ParsedCommand) {
        guard command.count >= 3 else { return refuseArity("hdel") }
        let fields = command.count - 2
        guard fields <= Limits.commandFieldsMax else { return refuseTooMany(fields) }
        for place in 0..<fields where !checkSizes(key: command[2 + place], value: Self.nothing) {
            return
        }
        guard let first = route(command, key: command[2]) else {
            return updateHash(
                command, .hdel,
                (0..<fields).map { FieldUpdate(command[2 + $0], ValueUpdate(.remove)) })
        }
        let slot = openSlot(.hdel, parts: fields)
        for place in 0..<fields {
            let key = command[2 + place]
            let route = place == 0 ? first : route(command, key: key)!
            submit(
                .delete, .wantsPrevious, nil, route, key, Self.nothing,
                Destination(client, slot, UInt32(place)))
        }
    }

    func kvDel(_ command: ParsedCommand) {
        var expected: Sequencer?
        var context: ReadContext?
        if command.count == 5, command.argument(3, is: "IF") {
            guard let given = Sequencer(command.text(4)) else { return refuseSequencer() }
            expected = given
        } else if command.count == 5, command.argument(3, is: "CONTEXT") {
            guard let given = self.context(command[4]) else { return }
            context = given
        } else if command.count != 3 {
            return reply(
                DatabaseError(
                    .invalidRequest,
                    "syntax error; usage: KV.DEL table key [IF sequencer] [CONTEXT context]"))
        }
        guard checkSizes(key: command[2], value: Self.nothing) else { return }
        guard let route = route(command, key: command[2]) else {
            if context != nil, isKnownHash(command) || transaction.isPlanning && isMapConfirmed {
                return reply(Self.takesNoContext)
            }
            // In a table, an earlier command of the transaction on another field leaves this condition intact.
            if transaction.isPlanning, let expected, expected != .zero, router.level >= .sixth,
                Limits.isValidTableName(command[1]),
                transaction.tryConversion(of: command.bytes(1))
            {
                return awaitGrowth(command)
            }
            // A transaction cannot look first whether the name is an inline hash. For the level,
            // see `kvPut`.
            let isInPlace =
                transaction.isPlanning
                ? isMapConfirmed : expected != nil && isHashFound && router.level < .sixth
            if isInPlace, router.core.map.route(ofName: command[1]) != nil {
                return changeField(command, .kvDel, .remove, if: expected)
            }
            guard expected == nil || !isMapConfirmed else {
                return reply(DatabaseError(.conditionFailed, "there is no such table"))
            }
            return missing(command) { $0.integer(0) }
        }
        if let context { return put(nil, command, route, context) }
        let slot = openSlot(.kvDel)
        submit(
            .delete, .wantsPrevious, expected, route, command[2], Self.nothing,
            Destination(client, slot, 0))
    }

    // MARK: Reading

    func get(_ command: ParsedCommand, _ id: CommandID) {
        guard command.count == 3 else {
            return refuseArity(id == .hget ? "hget" : id == .hexists ? "hexists" : "hstrlen")
        }
        guard checkSizes(key: command[2], value: Self.nothing) else { return }
        guard let route = route(command, key: command[2]) else {
            return readHash(command, id, fields: 2..<3)
        }
        let slot = openSlot(id)
        submit(
            .get, id == .hexists ? .withoutValue : [], nil, route, command[2], Self.nothing,
            Destination(client, slot, 0))
    }

    func kvGet(_ command: ParsedCommand) {
        let isQuorum = command.count == 4 && command.argument(3, is: "QUORUM")
        var ageMax: Nanoseconds?
        if command.count == 5, command.argument(3, is: "STALE") {
            ageMax = Self.age(command.text(4))
        }
        guard command.count == 3 || isQuorum || ageMax != nil else {
            return reply(
                DatabaseError(
                    .invalidRequest,
                    "syntax error; usage: KV.GET table key [QUORUM] [STALE age], such as STALE 500ms"
                ))
        }
        guard checkSizes(key: command[2], value: Self.nothing) else { return }
        guard let route = route(command, key: command[2]) else {
            // The name of a very long field does not fit into the request.
            let fields = command[2].count < Limits.valueBytesMax / 2 ? 2..<3 : nil
            return readHash(command, .kvGet, fields: fields, isQuorum: isQuorum)
        }
        if isQuorum || ageMax != nil, !knowsAge(route) { return reply(Self.knowsNoAge) }
        let slot = openSlot(.kvGet)
        if ageMax != nil {
            replies[slot].tally = Self.tellsLevel
        } else if keepsConflicts(route) {
            replies[slot].tally = Self.tellsContext
        }
        // The leader's answer is as good as any, and so is that of enough owners; part of a transaction is answered by
        // nobody else.
        guard let bound = ageMax, router.knowsRequestLevels, !transaction.isPlanning, route.isLed
        else {
            return submit(
                .get, isQuorum ? .quorumRead : [], nil, route, command[2], Self.nothing,
                Destination(client, slot, 0))
        }
        withUnsafeBytes(of: bound.count.littleEndian) {
            submit(.get, .stale, nil, route, command[2], $0, Destination(client, slot, 0))
        }
    }

    private static let ageUnits: [(name: String, length: Nanoseconds)] = [
        ("ms", .milliseconds(1)), ("s", .seconds(1)), ("m", .seconds(60)), ("h", .seconds(3_600)),
    ]

    /// `500ms`, `2s`, `1m`, `1h`; nil for anything else.
    static func age(_ text: String) -> Nanoseconds? {
        let digits = text.prefix { $0.isASCII && $0.isNumber }
        let unit = text.dropFirst(digits.count).lowercased()
        guard let number = UInt64(digits), number <= 1_000_000,
            let length = ageUnits.first(where: { $0.name == unit })?.length
        else { return nil }
        return length * number
    }

    func getMany(_ command: ParsedCommand) {
        let fields = command.count - 2
        guard fields <= Limits.commandFieldsMax else { return refuseTooMany(fields) }
        for place in 0..<fields where !checkSizes(key: command[2 + place], value: Self.nothing) {
            return
        }
        guard route(command, key: command[2]) != nil else {
            return readHash(command, .hmget, fields: 2..<command.count)
        }
        let slot = openSlot(.hmget, parts: fields)
        collections[slot] = PartCollection(parts: fields)
        forEachDistinct(2..<command.count, of: command, slot) { key, destination in
            submit(.get, [], nil, route(command, key: key)!, key, Self.nothing, destination)
        }
    }

    func kvList(_ command: ParsedCommand) {
        do throws(DatabaseError) {
            let query = try ListWalk.Query(kvList: command)
            guard isTable(command[1]) else {
                return readHash(command, .kvList, isQuorum: query.isQuorum)
            }
            begin(.kvList, query)
        } catch {
            reply(error)
        }
    }

    // MARK: Helpers

    func route(_ command: ParsedCommand, key: UnsafeRawBufferPointer) -> ClusterMap.Route? {
        router.core.map.activeTables.clientRoute(tableNamed: command[1], key: key)
    }

    func submit(
        _ code: OperationCode, _ flags: OperationFlags, _ expected: Sequencer?,
        _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ value: UnsafeRawBufferPointer, _ destination: Destination
    ) {
        // Over a longer one a node ends the connection, and with it what other clients have under way.
        guard key.count <= Limits.keyBytesMax else {
            return answer(
                destination,
                DatabaseError(
                    .tooLarge,
                    "key too large: \(key.count) bytes; at most \(Limits.keyBytesMax) are allowed"))
        }
        guard !transaction.isPlanning else {
            return transaction.plan(
                code, flags: flags, expected: expected, route: route, key: key, value: value,
                for: destination, isCharged: router.quotas.hasQuotas)
        }
        guard route.isLed else {
            return submitToOwners(code, expected, route, key, value, destination)
        }
        let group = route.location.group
        if !flags.contains(.stale), let late = lateAnswer(since: router.unreachedSince[group]),
            !router.reachesLeader(of: group)
        {
            return answer(destination, late)
        }
        charge(route, isWrite: code.isWrite, key.count + value.count, destination)
        let error = router.core.submit(
            code, flags: flags, expected: expected, route: route, key: key, value: value,
            for: destination, now: router.now)
        if let error { answer(destination, error) }
    }

    /// The table is not there: it is created as the defaults say, and the command waits. A plain
    /// key of its name keeps it from being created, and an inline hash becomes the table.
    func createFirst(_ command: ParsedCommand) {
        guard checkTableName(command[1]) else { return }
        if isKnownHash(command) { return awaitOwnTable(command) }
        if !isMapConfirmed, !transaction.isPlanning,
            router.core.map.route(ofName: command[1]) != nil
        {
            return lookUpName(command)
        }
        router.statistics.unknownTables += 1
        awaitOwnTable(command)
    }
}

extension Destination {
    init(_ client: UInt32, _ slot: UInt32, _ part: UInt32) {
        self.init(client: client, slot: slot, part: part)
    }
}
