// Commands on hashes that no table of the map is.
//
// Such a hash is packed into the record of its name, so each command is one operation there, however many fields it
// names. It becomes a table when it outgrows the record, or when a write wants one: then what was under way is
// executed again, into the same slot.

import KVBase
import RESP
import RouterCore
import ShardCore
import ValueCore
import WireProtocol

extension ClientSession {
    /// Bytes of commands on inline hashes that one client may have under way. Those of some clients
    /// and what `HashGrowth` lets pass are together less than a record holds.
    private static let burstBytesMax = 128 << 10

    // MARK: Sending

    /// Whether a hash of that name is a small one when it comes into being; others are tables at once. One that a
    /// transaction makes is small: a table would have to be there before, and stay when nothing comes of the rest.
    private func isSmall(_ name: UnsafeRawBufferPointer) -> Bool {
        isHashFound || transaction.isPlanning || name.contains(UInt8(ascii: ":"))
            || !Limits.isValidTableName(name)
    }

    /// Whether a command that a table has to itself is one operation here.
    func readsInlineHash(_ command: ParsedCommand, _ spec: CommandSpec) -> Bool {
        spec.id.readsWholeHash && router.hasPlainKeys
            && router.core.map.clientTable(named: command[1]) == nil
    }

    /// Reads the fields that stand at `places`, or all.
    func readHash(
        _ command: ParsedCommand, _ id: CommandID, fields places: Range<Int>? = nil,
        isQuorum: Bool = false
    ) {
        guard let route = router.core.map.route(ofName: command[1]) else {
            guard isMapConfirmed else { return confirmMap(command) }
            return reply { write(id, command, [], .zero, &$0) }
        }
        guard
            id == .kvGet || id == .kvList
                || command.byteCount - command[1].count <= Limits.valueBytesMax
        else {
            return refuseLength()
        }
        let destination = open(command, id)
        var names = ByteWriter()
        if let places { names.write(list: places) { $0.write(command[$1]) } }
        names.bytes.withUnsafeBytes {
            submit(.look, isQuorum ? .quorumRead : [], nil, route, command[1], $0, destination)
        }
    }

    func readWholeHash(_ command: ParsedCommand, _ id: CommandID) {
        if id == .hscan {
            guard ScanOptions(command, from: 3, isOfNames: false) != nil else {
                return refuseSyntax()
            }
            // Any page is all of it.
            guard UInt64(command.text(2)) != nil else { return refuseCursor() }
        }
        readHash(command, id)
    }

    func updateHash(
        _ command: ParsedCommand, _ id: CommandID, _ fields: [FieldUpdate],
        _ options: UpdateOptions = []
    ) {
        let name = command[1]
        let names = router.core.map.route(ofName: name)
        if id.makesHash {
            guard router.hasPlainKeys, isSmall(name) else { return createFirst(command) }
            guard names != nil else { return createNames(command) }
        }
        guard let route = names else {
            guard isMapConfirmed else { return confirmMap(command) }
            let nothing = ValueAnswer(existed: false)
            return reply { write(id, nothing, fields.map { _ in (nothing, nil) }, &$0) }
        }
        let canBeTable = id.makesHash && Limits.isValidTableName(name)
        // What is encoded is hardly longer than what came. A transaction has to fit as a whole.
        let byteCount = command.byteCount - name.count + 8 * fields.count
        let before = canBeTable ? transaction.updateBytes(of: name) : 0
        guard before + byteCount <= Limits.valueBytesMax else {
            guard canBeTable else { return refuseLength() }
            return awaitOwnTable(command)
        }
        if id.makesHash {
            if !transaction.isPlanning, kept.exceeds(Self.burstBytesMax, in: ring) {
                return postpone(command, .waitingForEarlier)
            }
            if !isHashFound, !router.growth.admits(command.byteCount, to: name, now: router.now) {
                return awaitGrowth(command)
            }
        }
        submit(RecordUpdate(.fields(fields, options)), route, name, open(command, id))
    }

    /// KV.PUT or KV.DEL on a hash that stays small. Its fields have the sequencer of the whole hash.
    func changeField(
        _ command: ParsedCommand, _ id: CommandID, _ change: ValueUpdate.Change,
        if expected: Sequencer?, acks: WriteAcks? = nil
    ) {
        guard var route = router.core.map.route(ofName: command[1]) else {
            return reply(Self.lacksTableOfNames)
        }
        guard command.byteCount - command[1].count <= Limits.valueBytesMax else {
            return refuseLength()
        }
        let destination = open(command, id)
        if acks == .all { route.acks = .all }
        if acks != nil { replies[destination.slot].tally = Self.tellsLevel }
        let presence: UpdateOptions = expected.map { $0 == .zero ? .ifAbsent : .ifPresent } ?? []
        submit(
            RecordUpdate(.fields([FieldUpdate(command[2], ValueUpdate(change, nil, presence))])),
            route, command[1], destination, expected: expected == .zero ? nil : expected)
    }

    /// A slot for a command that is one operation, and may have to be executed again.
    func open(_ command: ParsedCommand, _ id: CommandID) -> Destination {
        let slot = openSlot(id, hasValues: id.readsWholeHash)
        replies[slot].isKept = true
        var encoded: Bytes = []
        encoded.reserveCapacity(command.byteCount + 32)
        command.encode(into: &encoded)
        kept.track(encoded, for: slot, at: router.core.map.revision, in: ring)
        return Destination(client, slot, 0)
    }

    /// A command within EXEC on all of a hash, which has become a table since it was queued: it comes when the rest is
    /// answered, as one that meets the claim there.
    func readBehindTransaction(_ command: ParsedCommand, _ spec: CommandSpec) {
        guard spec.id.readsWholeHash,
            let named = router.core.map.clientTable(named: command[1])
        else { return reply(Self.isRefusedWithin(spec)) }
        let slot = open(command, spec.id).slot
        kept.refuse(slot, by: named.table.id)
    }

    private func refuseLength() {
        reply(
            DatabaseError(
                .tooLarge,
                "a command on an inline hash is limited to \(Limits.valueBytesMax) bytes: send"
                    + " fewer fields at once"))
    }

    // MARK: Answers

    func hashDidAnswer(_ destination: Destination, _ id: CommandID, _ answer: OperationAnswer) {
        let slot = destination.slot
        let isRead = id.readsWholeHash || id.operationClass == .get
        let error = answer.databaseError
        if let table = isRead ? answer.claimant : error?.table {
            kept.refuse(slot, by: table)
            return markResumable()
        }
        do throws(DatabaseError) {
            if let error { throw error }
            // What a write answers is told in any case: it was carried out.
            let isKept =
                !isRead && !id.answersFormerValue || admitsValue(of: answer.payload.count)
            guard isKept || !isRead else {
                throw DatabaseError(
                    .overloaded,
                    "output buffer limit reached: too many replies of this client are unread")
            }
            if isRead {
                let fields = try answer.hashFields()
                CommandReader.read(kept.command(of: slot)) { command in
                    if let error = objection(toReplyOf: id, command, fields) {
                        return end(slot, id, error) { $0.error(error) }
                    }
                    end(slot, id) { write(id, command, fields, answer.sequencer, &$0) }
                }
            } else if id == .kvPut || id == .kvDel {
                let field = try answer.fieldAnswers().fields[0].answer
                guard field.isMet else {
                    throw DatabaseError(
                        .conditionFailed,
                        field.existed
                            ? "the record has sequencer \(answer.sequencer)" : "there is no record")
                }
                var answer = answer
                if !field.existed { answer.flags.remove(.found) }
                let tally = replies[slot].tally
                end(slot, id) { write(id, answer, tally: tally, nil, &$0) }
            } else {
                let (hash, fields) = try answer.fieldAnswers()
                if hash.isLarge {
                    CommandReader.read(kept.command(of: slot)) {
                        router.noteLarge($0.bytes(1), isNew: !hash.existed)
                    }
                }
                end(slot, id) { write(id, hash, fields, &$0) }
            }
        } catch {
            end(slot, id, error) { $0.error(error) }
        }
    }

    /// HMGET and HRANDFIELD can repeat fields, so their replies are measured before they are built.
    private func objection(
        toReplyOf id: CommandID, _ command: ParsedCommand, _ fields: [InlineHash.Field]
    ) -> DatabaseError? {
        var (byteCount, elements) = (0, 0)
        if id == .hmget {
            elements = command.count - 2
            for place in 2..<command.count {
                byteCount += fields.value(of: command[place])?.content.count ?? 0
            }
        } else if id == .hrandfield, command.count > 2, !fields.isEmpty,
            let count = Int64(canonical: command[2]), count < 0
        {
            // The expected size; `writeSample` checks the actual one.
            elements = Int(-count)
            let total = fields.reduce(0) {
                $0 + $1.name.count + (command.count == 4 ? $1.value.content.count : 0)
            }
            byteCount = elements * total / fields.count
        } else {
            return nil
        }
        guard byteCount <= Self.wholeTableBytesMax else { return Self.valuesAreTooLarge }
        // An element has at least 6 bytes of framing.
        return admitsValue(of: byteCount + 6 * elements) ? nil : Self.leavesUnread
    }

    private func end(
        _ slot: UInt32, _ id: CommandID, _ error: DatabaseError? = nil,
        _ body: (inout RESPWriter) -> Void
    ) {
        count(id.operationClass, error?.code, slot: slot)
        finish(slot, body)
        // One behind it may have waited for this answer.
        if kept.hasRefused { markResumable() }
    }

    // MARK: Executing again

    /// Whether the command is for a table that may have been an inline hash when earlier ones were
    /// sent, which have to go there before it; or one of them runs alone there now; or it must wait
    /// for a multi-key command.
    func overtakesKept(_ command: ParsedCommand) -> Bool {
        if let lastAlone, ring.isOpen(lastAlone) { return true }
        lastAlone = nil
        if overtakesMultiKey(command) { return true }
        return command.count > 1 && kept.isBehind(router.core.map.revision, in: ring)
            && router.core.map.clientTable(named: command[1]) != nil
    }

    /// Whether a command that met the claim of `table` did so only since a DEL in front of it has yet to drop that.
    func hasOvertakenDrop(of table: TableID, _ slot: UInt32) -> Bool {
        if let lastAlone, ring.isOpen(lastAlone), replies[lastAlone].kind == CommandID.del.rawValue,
            replies[lastAlone].table == table
        {
            return true
        }
        guard !kept.isEmpty, let name = router.core.map.tables[table]?.name else { return false }
        let argument = Bytes("$\(name.utf8.count)\r\n\(name)\r\n".utf8)
        return kept.contains(before: slot, in: ring) { slot, command in
            replies[slot].kind == CommandID.del.rawValue
                && command.suffix(argument.count) == argument[...]
        }
    }

    /// Executes what met the claim of a table, on that table, in the order of the commands.
    func executeRefused() {
        while !isAwaitingClaimant, let refused = kept.nextRefused(in: ring) {
            if let lastAlone, ring.isOpen(lastAlone) { return }
            var goesOn = false
            CommandReader.read(refused.command) { goesOn = execute($0, refused) }
            guard goesOn else { return }
        }
    }

    /// False: it is not yet time.
    private func execute(_ command: ParsedCommand, _ refused: InFlightHashCommands.Refused) -> Bool
    {
        let destination = Destination(client, refused.slot, 0)
        let spec = CommandTable.find(command)!
        switch router.core.claimant(refused.table) {
        case .unknown:
            isAwaitingClaimant = true
            router.ask(about: refused.table) { [weak self] error in
                guard let self else { return }
                isAwaitingClaimant = false
                if let error { answer(destination, error) }
                markResumable()
            }
            return false
        case .gone:
            // An update comes here from a transaction, or behind a DEL that met the claim too: else it is sent again until
            // the name is free.
            if spec.isWrite {
                answer(destination, Self.nameIsNotFree)
            } else {
                answer(destination, .nothing)
            }
        case .table where router.core.map.clientTable(named: command[1]) == nil:
            let waited = router.now - replies[refused.slot].opened
            guard waited < router.core.tuning.requestDeadline else {
                answer(destination, Self.tableIsNotThere)
                return true
            }
            isAwaitingClaimant = true
            router.host.schedule(after: Self.tablePatience) { [weak self] in
                guard let self else { return }
                isAwaitingClaimant = false
                markResumable()
            }
            return false
        case .table:
            // One that runs alone comes when all before it are answered. DEL drops the table.
            let isAlone = spec.isBarrier || spec.id == .del
            guard !isAlone || ring.isHead(refused.slot) else { return false }
            kept.removeFirst()
            reopened = refused.slot
            carryOut(command, spec)
            reopened = nil
            if spec.id == .del, ring.isOpen(refused.slot) {
                replies.recordDestination(refused.table, .none, in: refused.slot)
            }
        }
        return true
    }

    /// How long to wait before looking again whether a table has appeared.
    static let tablePatience = Nanoseconds.milliseconds(5)
    static let tableIsNotThere = DatabaseError(
        .unavailable, "the hash is being converted to a table, which is not ready yet; try again")

    /// Has the command at hand run alone: nothing more is taken until it is answered.
    func holdClient() {
        guard let reopened else {
            beginBarrier()
            return
        }
        lastAlone = reopened
        suspendUntilAnswered()
    }

    // MARK: Replies

    /// Of a command that reads `fields`, which are there.
    private func write(
        _ id: CommandID, _ command: ParsedCommand, _ fields: [InlineHash.Field],
        _ sequencer: Sequencer, _ writer: inout RESPWriter
    ) {
        switch id {
        case .kvGet:
            let value = fields.value(of: command[2])?.content
            // With STALE. The leader has answered, so the age is zero.
            if command.count == 5 {
                return writer.record(value.map { ($0, sequencer) }, age: .zero)
            }
            guard let value else { return writer.null() }
            writer.array(count: 2)
            writer.bulk(value)
            writer.bulk(sequencer)
        case .kvList:
            do throws(DatabaseError) {
                try ListWalk.Query(kvList: command).writePage(of: fields, sequencer, &writer)
            } catch {
                writer.error(error)
            }
        case .hget: write(fields.value(of: command[2]), &writer)
        case .hmget:
            writer.array(count: command.count - 2)
            for place in 2..<command.count { write(fields.value(of: command[place]), &writer) }
        case .hexists: writer.integer(fields.value(of: command[2]) == nil ? 0 : 1)
        case .hstrlen:
            writer.integer(Int64(fields.value(of: command[2])?.content.count ?? 0))
        case .hlen: writer.integer(Int64(fields.count))
        case .hkeys:
            writer.array(count: fields.count)
            for field in fields { writer.bulk(field.name) }
        case .hvals:
            writer.array(count: fields.count)
            for field in fields { writer.bulk(field.value.content) }
        case .hgetall:
            writer.map(pairs: fields.count)
            for field in fields {
                writer.bulk(field.name)
                writer.bulk(field.value.content)
            }
        case .hscan:
            let options = ScanOptions(command, from: 3, isOfNames: false)!
            Self.write(fields.map(ListedRecord.init), cursor: 0, options, &writer)
        case .hrandfield: writeSample(of: fields.map(ListedRecord.init), command, &writer)
        default: writeDeadlines(id, command, fields, &writer)
        }
    }

    private func write(_ value: StoredValue?, _ writer: inout RESPWriter) {
        if let value { writer.bulk(value.content) } else { writer.null() }
    }

    /// HTTL and its like.
    private func writeDeadlines(
        _ id: CommandID, _ command: ParsedCommand, _ fields: [InlineHash.Field],
        _ writer: inout RESPWriter
    ) {
        do throws(DatabaseError) {
            let question = id.deadlineQuestion!
            let answers = try (4..<command.count).map { (place) throws(DatabaseError) in
                let value = fields.value(of: command[place])
                // By the node's time it is there.
                return try question.answer(value, at: min(time, value?.deadline ?? .never))
            }
            writer.array(count: answers.count)
            for answer in answers { writer.integer(answer) }
        } catch {
            writer.error(error)
        }
    }

    /// Of a command that changed a hash: what became of each field that it named.
    private func write(
        _ id: CommandID, _ hash: ValueAnswer,
        _ fields: [(answer: ValueAnswer, value: UnsafeRawBufferPointer?)],
        _ writer: inout RESPWriter
    ) {
        switch id {
        case .hset: writer.integer(Int64(fields.count { !$0.answer.existed }))
        case .hdel: writer.integer(Int64(fields.count { $0.answer.existed }))
        case .del: writer.integer(hash.existed ? 1 : 0)
        case .hmset: writer.ok()
        case .hsetnx: writer.integer(fields[0].answer.isMet ? 1 : 0)
        case .hsetex: writer.integer(hash.isMet ? 1 : 0)
        case _ where id.answersEach:
            writer.array(count: fields.count)
            for field in fields { write(id, field.answer, field.value, &writer) }
        default: write(id, fields[0].answer, fields[0].value, &writer)
        }
    }
}

extension [InlineHash.Field] {
    /// They are sorted by name.
    fileprivate func value(of name: UnsafeRawBufferPointer) -> StoredValue? {
        var low = 0
        var high = count
        while low < high {
            let middle = (low + high) / 2
            let order = compareBytes(self[middle].name, name)
            if order == 0 { return self[middle].value }
            if order < 0 { low = middle + 1 } else { high = middle }
        }
        return nil
    }
}

extension ListedRecord {
    fileprivate init(_ field: InlineHash.Field) {
        self.init(key: Bytes(field.name), value: Bytes(field.value.content), sequencer: .zero)
    }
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
