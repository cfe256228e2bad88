// From the answers of operations to the reply of the command that made them.

import KVBase
import RESP
import RouterCore
import ShardCore
import ValueCore

/// What the operations of one command have brought.
struct PartCollection {
    /// Of commands that answer an array: the element of each part, encoded.
    private(set) var replies: [Bytes]
    /// Of the replies.
    private(set) var byteCount = 0
    /// The error that tells most: one about an unknown outcome before any other.
    private(set) var error: DatabaseError?
    /// GETRANGE: what is answered of the value.
    let range: ByteRange?
    /// For the first part that names a key: the later ones that name it again, and get the same reply.
    var repeats: [Int: [Int]] = [:]

    init(parts count: Int = 0, range: ByteRange? = nil) {
        replies = Array(repeating: [], count: count)
        self.range = range
    }

    mutating func keep(_ reply: Bytes, at place: Int) {
        guard error == nil else { return }
        let others = repeats[place] ?? []
        byteCount += reply.count * (1 + others.count)
        guard byteCount <= ClientSession.wholeTableBytesMax else {
            return note(ClientSession.valuesAreTooLarge)
        }
        replies[place] = reply
        for other in others { replies[other] = reply }
    }

    mutating func note(_ error: DatabaseError) {
        replies = []
        byteCount = 0
        if self.error == nil
            || (self.error!.code != .unknownOutcome && error.code == .unknownOutcome)
        {
            self.error = error
        }
    }
}

extension ClientSession {
    static let valuesAreTooLarge = DatabaseError(
        .tooLarge,
        "reply too large: the values total more than \(wholeTableBytesMax >> 20) MiB; request fewer keys"
    )

    /// Calls `read` for the keys at `places`, the parts of `slot`. If the reply could exceed its limit, a repeated key is
    /// read only once: otherwise a short command could make a node send gigabytes.
    func forEachDistinct(
        _ places: Range<Int>, of command: ParsedCommand, _ slot: UInt32,
        _ read: (UnsafeRawBufferPointer, Destination) -> Void
    ) {
        // A transaction has a lower limit, which the node enforces.
        let mayExceed =
            places.count * Limits.valueBytesMax > Self.wholeTableBytesMax && !transaction.isPlanning
            && collections[slot] != nil
        var parts = Array(0..<places.count)
        if mayExceed {
            var firstParts = [Bytes: Int](minimumCapacity: parts.count)
            parts = parts.filter { part in
                let key = command.bytes(places.lowerBound + part)
                guard let first = firstParts[key] else {
                    firstParts[key] = part
                    return true
                }
                collections[slot]!.repeats[first, default: []].append(part)
                return false
            }
            replies[slot].remaining = UInt32(parts.count)
        }
        for part in parts where ring.isOpen(slot) {
            read(command[places.lowerBound + part], Destination(client, slot, UInt32(part)))
        }
    }

    // MARK: Answers

    /// Takes the answer of one operation of this session.
    func answer(_ destination: Destination, _ answer: OperationAnswer) {
        // A list that failed leaves pages behind.
        guard isWaiting(for: destination) else { return }
        if destination.part == Self.allKeysPart, !kept.multiKey.isEmpty {
            return multiKeyDidAnswer(destination, answer)
        }
        if !readsOfDropped.isEmpty, takesAsLook(destination, answer) { return }
        let slot = replies[destination.slot]
        let id = CommandID(rawValue: slot.kind)!
        if slot.isKept { return hashDidAnswer(destination, id, answer) }
        if id.isWalk { return walkDidReceive(destination, answer) }
        if answer.error == .isTable, let table = answer.claimant,
            hasOvertakenDrop(of: table, destination.slot)
        {
            return self.answer(destination, Self.nameIsNotFree)
        }
        guard id.looksAtNames, answer.isOfHash else { return settle(destination, id, answer) }
        guard let table = answer.claimant else { return answerHash(destination, id, answer) }
        switch router.core.claimant(table) {
        case .table where id != .nameLook && hasOvertakenDrop(of: table, destination.slot):
            self.answer(destination, Self.nameIsNotFree)
        case .table: answerTable(destination, id, answer)
        // RENAME and MSETNX would wait for the record that they are told is not there.
        case .gone where exchange != nil: self.answer(destination, Self.nameIsNotFree)
        // Releasing the claim counts as a change: until then the node cannot certify that the key is missing.
        case .gone where id == .watch:
            var unknown = OperationAnswer.nothing
            unknown.sequencer = WatchedKey.neverMatches
            settle(destination, id, unknown)
        case .gone: settle(destination, id, .nothing)
        case .unknown where id == .nameLook: settle(destination, id, answer)
        case .unknown:
            let record = Bytes(answer.payload)
            var again = answer
            router.ask(about: table) { [weak self] error in
                guard let self else { return }
                if let error { return self.answer(destination, error) }
                record.withUnsafeBytes { bytes in
                    again.payload = bytes
                    self.answer(destination, again)
                }
            }
        }
    }

    static let nameIsNotFree = DatabaseError(
        .overloaded, "a table with that name is still being dropped; try again")

    /// What a command answers that meets an inline hash where it looks for a name.
    private func answerHash(
        _ destination: Destination, _ id: CommandID, _ answer: OperationAnswer
    ) {
        switch id {
        case .get, .strlen, .getrange: self.answer(destination, .wrongKind)
        case .mget: settle(destination, id, .nothing)
        default: settle(destination, id, answer)
        }
    }

    /// What a command answers that meets a table where it looks for a plain key.
    private func answerTable(
        _ destination: Destination, _ id: CommandID, _ answer: OperationAnswer
    ) {
        switch id {
        case .exists, .touch, .type, .ttl, .pttl, .expiretime, .pexpiretime, .objectEncoding,
            .objectRefcount, .objectIdletime, .objectFreq, .nameLook, .msetnx:
            settle(destination, id, answer)
        case .mget: settle(destination, id, .nothing)
        case .watch:
            self.answer(
                destination,
                DatabaseError(
                    .wrongKind,
                    "WATCH supports only plain keys; for compare-and-set on a table record use"
                        + " KV.PUT table key value IF sequencer"))
        case .rename, .renamenx, .copy: self.answer(destination, Self.tableInTheWay)
        default: self.answer(destination, .wrongKind)
        }
    }

    static let tableInTheWay = DatabaseError(
        .wrongKind,
        DatabaseError.wrongKind.message
            + ": it is a table, which DEL drops with all its records")

    static let leavesUnread = DatabaseError(
        .overloaded, "output buffer limit reached: too many replies of this client are unread")

    /// Takes what the answer of an operation means for its command.
    private func settle(_ destination: Destination, _ id: CommandID, _ answer: OperationAnswer) {
        switch id {
        case .exec: return transactionDidEnd(answer)
        case .nameLook: return nameLookDidEnd(destination.slot, answer)
        case .rename, .renamenx, .copy, .msetnx: return exchangeDidReceive(destination, answer)
        default: break
        }
        let isRead = id.operationClass == .get
        // What a write answers is told in any case: it was carried out.
        if isRead || id.answersFormerValue, answer.error == nil,
            !admitsValue(of: answer.payload.count), isRead
        {
            return self.answer(destination, Self.leavesUnread)
        }
        let slot = replies[destination.slot]
        let error = error(of: id, answer)
        if id == .watch, error == nil {
            transaction.recordWatch(Int(destination.part), answer.sequencer)
        }
        defer { if id.readsManyKeys || id == .mset || id == .del { drainMultiKey() } }
        if slot.remaining == 1, collections.isEmpty {
            if id == .watch { watchDidEnd(slot, error) }
            count(id.operationClass, error?.code, slot: destination.slot)
            finish(destination.slot) { writer in
                if let error {
                    writer.error(error)
                } else {
                    write(id, answer, tally: slot.tally, nil, &writer)
                }
            }
            return
        }
        collect(destination, id, answer, error)
    }

    /// Takes an error of the router's own as the answer of one operation.
    func answer(_ destination: Destination, _ error: DatabaseError) {
        if error.code == .tableNotFound, isWaiting(for: destination) {
            return answerDropped(destination)
        }
        let message = Bytes(error.message.utf8)
        message.withUnsafeBytes {
            answer(
                destination,
                OperationAnswer(error: error.code, flags: [], sequencer: .zero, payload: $0))
        }
    }

    /// The error that a command answers; nil when there is none.
    func error(of id: CommandID, _ answer: OperationAnswer) -> DatabaseError? {
        guard let error = answer.databaseError else { return nil }
        switch error.code {
        // HSETNX asks by a condition; that it does not hold is an answer.
        case .conditionFailed where id == .hsetnx: return nil
        case .isTable:
            // Outside of transactions the core sees to tables that are gone.
            if error.table.map({ router.core.claimant($0) != .table }) ?? false {
                return Self.nameIsNotFree
            }
            return id == .del
                ? DatabaseError(
                    .overloaded,
                    "a table of that name was created concurrently; nothing was deleted from it"
                )
                : Self.tableInTheWay
        default: return error
        }
    }

    private func collect(
        _ destination: Destination, _ id: CommandID, _ answer: OperationAnswer,
        _ error: DatabaseError?
    ) {
        let serial = destination.slot
        var slot = replies[serial]
        slot.remaining -= 1
        let before = collections[serial]?.byteCount ?? 0
        if let error {
            collections[serial, default: PartCollection()].note(error)
        } else {
            slot.tally += Self.weight(id, answer)
            if id.answersEach {
                var reply = RESPWriter(version: version)
                write(id, answer, tally: 0, nil, &reply)
                collections[serial]!.keep(reply.take(), at: Int(destination.part))
            }
        }
        collectedBytes += (collections[serial]?.byteCount ?? 0) - before
        replies[serial] = slot
        // A read that is too large need not wait for its other values: answers for a slot that has left the ring are ignored.
        let isRefused =
            id.operationClass == .get && ring.isHead(serial) && readsOfDropped.isEmpty
            && collections[serial]?.error?.code == .tooLarge
        guard slot.remaining == 0 || isRefused else { return }
        let collection = collections.removeValue(forKey: serial)
        collectedBytes -= collection?.byteCount ?? 0
        if id == .watch { watchDidEnd(slot, collection?.error) }
        count(id.operationClass, collection?.error?.code, slot: serial)
        finish(serial) { writer in
            if let error = collection?.error {
                writer.error(error)
            } else if id.answersEach, let replies = collection?.replies {
                writer.array(count: replies.count)
                for reply in replies { reply.withUnsafeBytes { writer.append(encoded: $0) } }
            } else {
                write(
                    id, answer, tally: slot.tally - Self.weight(id, answer), collection?.range,
                    &writer)
            }
        }
    }

    // MARK: Replies

    /// What one part adds to the integer that a command answers.
    private static func weight(_ id: CommandID, _ answer: OperationAnswer) -> UInt32 {
        switch id {
        case .hset: answer.isFound ? 0 : 1
        case .hdel, .kvDel, .hexists, .exists, .touch: answer.isFound ? 1 : 0
        case .del:
            // Of a table a controller has answered, without a payload.
            (answer.payload.isEmpty
                ? answer.isFound : (try? answer.updateAnswer())?.answer.existed ?? false) ? 1 : 0
        default: 0
        }
    }

    /// Writes the reply of a command to its only operation, or the last one; of one that answers an array, the element
    /// for this operation. `range`: of GETRANGE.
    func write(
        _ id: CommandID, _ answer: OperationAnswer, tally: UInt32, _ range: ByteRange?,
        _ writer: inout RESPWriter
    ) {
        switch id {
        case .hset, .hdel, .kvDel, .hexists, .exists, .touch, .del:
            writer.integer(Int64(tally + Self.weight(id, answer)))
        case .hmset, .setex, .psetex, .mset, .watch: writer.ok()
        case .hsetnx: writer.integer(answer.error == nil ? 1 : 0)
        case .hstrlen: writer.integer(answer.isFound ? Int64(answer.payload.count) : 0)
        case .kvPut where tally == Self.tellsLevel:
            writer.array(count: 2)
            writer.bulk(answer.sequencer)
            writer.bulk(answer.holders.description)
        case .kvPut: writer.bulk(answer.sequencer)
        case .kvGet where tally == Self.tellsLevel:
            let (age, value) = answer.agedValue
            writer.record(answer.isFound ? (value, answer.sequencer) : nil, age: age)
        case .kvGet:
            guard answer.isFound else { return writer.null() }
            writer.array(count: 2)
            writer.bulk(answer.payload)
            writer.bulk(answer.sequencer)
        case .hget, .hmget: if answer.isFound { writer.bulk(answer.payload) } else { writer.null() }
        case .keyMemory:
            // The slot was opened with the length of the key.
            if answer.isFound {
                writer.integer(Int64(tally) + Int64(answer.payload.count))
            } else {
                writer.null()
            }
        default:
            do throws(DatabaseError) {
                if id.operationClass == .get {
                    try write(id, try answer.storedValue(), range, &writer)
                } else {
                    let (answer, value) = try answer.updateAnswer()
                    write(id, answer, value, &writer)
                }
            } catch {
                writer.error(error)
            }
        }
    }

    /// Of a `look`.
    private func write(
        _ id: CommandID, _ found: StoredValue?, _ range: ByteRange?, _ writer: inout RESPWriter
    ) throws(DatabaseError) {
        if let question = id.deadlineQuestion {
            // By the node's time the value is there.
            return writer.integer(
                try question.answer(found, at: min(time, found?.deadline ?? .never)))
        }
        guard let found else {
            switch id {
            case .strlen: writer.integer(0)
            case .getrange: writer.bulk("")
            case .type: writer.simple("none")
            default: writer.null()
            }
            return
        }
        switch id {
        case .strlen: writer.integer(Int64(found.content.count))
        case .getrange: writer.bulk(range?.of(found.content) ?? found.content)
        case .type:
            if found.kind == .string { writer.simple("string") } else { writer.simple("hash") }
        case .objectEncoding: writer.bulk(found.encoding)
        case .objectRefcount: writer.integer(1)
        case .objectIdletime: writer.integer(0)
        case .objectFreq:
            writer.error(
                "ERR", "An LFU maxmemory policy is not selected, access frequency not tracked.")
        default: writer.bulk(found.content)
        }
    }

    /// Of an update.
    func write(
        _ id: CommandID, _ answer: ValueAnswer, _ value: UnsafeRawBufferPointer?,
        _ writer: inout RESPWriter
    ) {
        switch id {
        case .set: if answer.isMet { writer.ok() } else { writer.null() }
        case .setnx: writer.integer(answer.isMet ? 1 : 0)
        case .expire, .pexpire, .expireat, .pexpireat:
            writer.integer(answer.expireReply > 0 ? 1 : 0)
        case .persist: writer.integer(answer.persistReply == 1 ? 1 : 0)
        case .hexpire, .hpexpire, .hexpireat, .hpexpireat:
            writer.integer(Int64(answer.expireReply))
        case .hpersist: writer.integer(Int64(answer.persistReply))
        case .hsetex: writer.integer(answer.isMet ? 1 : 0)
        case .getset, .getex, .getdel, .incrbyfloat, .hincrbyfloat, .hgetdel, .hgetex:
            if let value { writer.bulk(value) } else { writer.null() }
        default:
            // Counters, and lengths.
            writer.integer(value.flatMap { Int64(canonical: $0) } ?? 0)
        }
    }
}

extension StoredValue {
    /// As Redis calls it, which keeps numbers and short strings in other ways.
    fileprivate var encoding: String {
        switch kind {
        case .table: "hashtable"
        case .hash: "listpack"
        case .string:
            Int64(canonical: content) != nil ? "int" : content.count <= 44 ? "embstr" : "raw"
        }
    }
}

extension CommandID {
    /// What TTL and its like ask.
    var deadlineQuestion: TTLQuery? {
        func question(
            _ asksMoment: Bool, inSeconds: Bool, isField: Bool = false
        ) -> TTLQuery {
            TTLQuery(asksMoment: asksMoment, inSeconds: inSeconds, isField: isField)
        }
        return switch self {
        case .ttl: question(false, inSeconds: true)
        case .pttl: question(false, inSeconds: false)
        case .expiretime: question(true, inSeconds: true)
        case .pexpiretime: question(true, inSeconds: false)
        case .httl: question(false, inSeconds: true, isField: true)
        case .hpttl: question(false, inSeconds: false, isField: true)
        case .hexpiretime: question(true, inSeconds: true, isField: true)
        case .hpexpiretime: question(true, inSeconds: false, isField: true)
        default: nil
        }
    }
}
