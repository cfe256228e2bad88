// Commands on records of quorum tables: what they mean there, and what is refused.

import KVBase
import QuorumCore
import RESP
import RouterCore
import ShardCore
import WireProtocol

extension ClientSession {
    /// Sends an operation to the owners of its key, or answers why it cannot be done without a leader.
    func submitToOwners(
        _ code: OperationCode, _ expected: Sequencer?, _ route: ClusterMap.Route,
        _ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ destination: Destination
    ) {
        do throws(DatabaseError) {
            guard expected == nil else { throw Self.needsLeader("a conditional write") }
            let keepsConflicts = keepsConflicts(route)
            switch code {
            case .get, .look: submit(.read, route, key, destination)
            case .put where keepsConflicts:
                submit(.put(Bytes(value), context: []), route, key, destination)
            case .put: submit(.write(Bytes(value)), route, key, destination)
            case .delete where keepsConflicts:
                throw DatabaseError(
                    .refused,
                    "the table keeps conflicting values: delete them with KV.DEL table key"
                        + " CONTEXT context, using the context from KV.GET")
            case .delete: submit(.write(nil), route, key, destination)
            default: throw Self.needsLeader("a conditional write, counter or TTL")
            }
        } catch {
            answer(destination, error)
        }
    }

    func submit(
        _ goal: QuorumOperation.Goal, _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ destination: Destination
    ) {
        charge(route, isWrite: goal != .read, key.count + goal.byteCount, destination)
        if let error = router.submit(goal, route, key, destination) { answer(destination, error) }
    }

    /// KV.PUT and KV.DEL with a context; `value` nil deletes.
    func put(
        _ value: UnsafeRawBufferPointer?, _ command: ParsedCommand, _ route: ClusterMap.Route,
        _ context: ReadContext
    ) {
        guard keepsConflicts(route) else { return reply(Self.takesNoContext) }
        guard !transaction.isPlanning else { return reply(Self.needsLeader("a transaction")) }
        guard let key = router.core.map.tables[route.table]?.partitioning.routedKey(command[2]),
            context.isOf(key, in: route.table)
        else {
            return reply(
                DatabaseError(
                    .invalidRequest, "invalid CONTEXT argument: the context belongs to another key")
            )
        }
        let slot = openSlot(value == nil ? .kvDel : .kvPut)
        submit(
            .put(value.map { Bytes($0) }, context: context.marks), route, command[2],
            Destination(client, slot, 0))
    }

    /// Why a quorum table does not do it.
    static func needsLeader(_ what: String) -> DatabaseError {
        DatabaseError(
            .refused,
            "\(what) is not supported on a quorum table (CONSISTENCY QUORUM)")
    }

    // MARK: Contexts

    /// What a put or delete replaces: the values of the read that gave `text`. Nil after an error reply.
    func context(_ text: UnsafeRawBufferPointer) -> ReadContext? {
        if let context = KeyCursor.key(of: text)?.withUnsafeBytes({ ReadContext($0) }) {
            return context
        }
        reply(
            DatabaseError(
                .invalidRequest, "invalid context: use the one that KV.GET returns after the values"
            ))
        return nil
    }

    func keepsConflicts(_ route: ClusterMap.Route) -> Bool {
        !route.isLed && router.core.map.tables[route.table]?.quorum?.conflicts == .keep
    }

    /// A read sees all that was answered before, or knows how old its answer may be.
    func knowsAge(_ route: ClusterMap.Route) -> Bool {
        guard !route.isLed, let terms = router.core.map.tables[route.table]?.quorum else {
            return true
        }
        return !terms.isWeak && !terms.isSloppy
    }

    static let knowsNoAge = DatabaseError(
        .refused,
        "STALE is not supported: reads of this table may miss writes (SLOPPY or WEAK), so their"
            + " staleness cannot be bounded"
    )

    static let takesNoContext = DatabaseError(
        .invalidRequest, "CONTEXT applies only to tables created with CONFLICTS KEEP")

    // MARK: Answers

    func receive(_ ending: QuorumEffects.Ending) {
        let destination = ending.destination
        guard isWaiting(for: destination) else { return }
        let id = CommandID(rawValue: replies[destination.slot].kind)!
        if let code = ending.result.code {
            router.observe(code, took: router.now - ending.submitted)
        }
        switch ending.result {
        case .found(let record):
            guard let record, let newest = record.values.last else {
                return receive(destination, .nothing)
            }
            if id == .kvGet, replies[destination.slot].tally == Self.tellsContext {
                let context = ReadContext(record.marks, of: ending.key, in: ending.table)
                return tell(record, context, destination)
            }
            // A `look` begins with the flags of the value, which never expires.
            answer(
                destination, .found, newest.sequencer,
                id.deadlineQuestion == nil ? newest.bytes : [0])
        case .written(let sequencer, let hadValue):
            answer(destination, hadValue ? .found : [], sequencer, [])
        case .listed(let entries, let end):
            guard let page = walk?.walk.page(of: entries, end: end) else { return }
            charge(sent: page.records.reduce(0) { $0 + $1.key.count + $1.value.count }, destination)
            walkDidReceive(destination, page)
        case .failed(let error): answer(destination, error)
        }
    }

    /// The tally of a KV.GET that is answered with all values, and a context for the next put.
    static let tellsContext: UInt32 = 2

    private func tell(_ record: QuorumRecord, _ context: ReadContext, _ destination: Destination) {
        var values: [Bytes] = []
        for value in record.values where !values.contains(value.bytes) {
            values.append(value.bytes)
        }
        let byteCount = values.reduce(0) { $0 + $1.count }
        guard admitsValue(of: byteCount) else { return answer(destination, Self.leavesUnread) }
        charge(sent: byteCount, destination)
        count(.get, nil, slot: destination.slot)
        finish(destination.slot) { writer in
            writer.array(count: 2)
            writer.array(count: values.count)
            for value in values { writer.bulk(value) }
            writer.bulk(KeyCursor.text(of: context.bytes))
        }
    }

    private func answer(
        _ destination: Destination, _ flags: ResponseFlags, _ sequencer: Sequencer, _ payload: Bytes
    ) {
        payload.withUnsafeBytes {
            receive(
                destination,
                OperationAnswer(error: nil, flags: flags, sequencer: sequencer, payload: $0))
        }
    }
}

extension QuorumTableOptions {
    /// Reads the option of KV.CREATE at `place` if it is one of these: how many arguments it has.
    mutating func read(_ command: ParsedCommand, at place: Int) throws(DatabaseError) -> Int {
        if command.argument(place, is: "SLOPPY") {
            isSloppy = true
            return 1
        }
        if command.argument(place, is: "WEAK") {
            isWeak = true
            return 1
        }
        guard place + 1 < command.count else { return 0 }
        func count(_ name: String) throws(DatabaseError) -> Int {
            guard let count = command.integer(place + 1), count > 0 else {
                throw DatabaseError(.invalidRequest, "\(name) must be a number of replicas")
            }
            return Int(clamping: count)
        }
        if command.argument(place, is: "WRITE") {
            writes = try count("WRITE")
        } else if command.argument(place, is: "READ") {
            reads = try count("READ")
        } else if command.argument(place, is: "CONFLICTS") {
            conflicts = command.argument(place + 1, is: "KEEP") ? .keep : .last
            guard conflicts == .keep || command.argument(place + 1, is: "LAST") else {
                throw DatabaseError(.invalidRequest, "CONFLICTS must be LAST or KEEP")
            }
        } else {
            return 0
        }
        return 2
    }
}

extension QuorumEffects.Result {
    /// As what its time is counted; nil for an error.
    fileprivate var code: OperationCode? {
        switch self {
        case .found: .get
        case .written: .put
        case .listed: .list
        case .failed: nil
        }
    }
}

extension QuorumPolicy {
    static let pairCount = 6
}

extension RESPWriter {
    /// What KV.DESCRIBE tells of a quorum table: `QuorumPolicy.pairCount` pairs.
    mutating func pairs(of terms: QuorumPolicy) {
        bulk("consistency")
        bulk("QUORUM")
        bulk("write")
        integer(Int64(terms.writes))
        bulk("read")
        integer(Int64(terms.reads))
        bulk("conflicts")
        bulk(terms.conflicts == .keep ? "KEEP" : "LAST")
        bulk("sloppy")
        integer(terms.isSloppy ? 1 : 0)
        bulk("weak")
        integer(terms.isWeak ? 1 : 0)
    }
}
