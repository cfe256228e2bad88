// Operations on quorum tables, which have no leader.

import KVBase
import QuorumCore
import RESP
import RedisCommands
import ShardCore
import WireProtocol

struct QuorumExecutor: SessionComponent {
    let session: ClientSession

    /// Sends an operation to the owners of its key, or answers why it cannot be done without a leader.
    func submit(
        _ code: OperationCode, _ expected: Sequencer?, _ route: ClusterMap.Route,
        _ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer, _ destination: Destination
    ) {
        do throws(DatabaseError) {
            guard expected == nil else { throw .needsLeader("a conditional write") }
            let keepsConflicts = keepsConflicts(route)
            switch code {
            case .get, .look: send(.read, route, key, destination)
            case .put where keepsConflicts:
                send(.put(Bytes(value), context: []), route, key, destination)
            case .put: send(.write(Bytes(value)), route, key, destination)
            case .delete where keepsConflicts:
                throw DatabaseError(
                    .refused,
                    "the table keeps conflicting values: delete them with KV.DEL table key"
                        + " CONTEXT context, using the context from KV.GET")
            case .delete: send(.write(nil), route, key, destination)
            default: throw .needsLeader("a conditional write, counter or TTL")
            }
        } catch {
            responses.receive(destination, error)
        }
    }

    private func send(
        _ goal: QuorumOperation.Goal, _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ destination: Destination
    ) {
        session.charge(
            route, isWrite: goal != .read, key.count + goal.byteCount, destination, isQuorum: true)
        if let error = router.submit(goal, route, key, destination) {
            responses.receive(destination, error)
        }
    }

    /// Replaces the conflicting values that a read has returned. A nil `value` deletes them.
    func replace(
        _ context: ReadContext, with value: UnsafeRawBufferPointer?, _ route: ClusterMap.Route,
        _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard keepsConflicts(route) else { throw .contextNotSupported }
        guard !session.transaction.isPlanning else { throw .needsLeader("a transaction") }
        guard let key = router.core.map.tables[route.table]?.partitioning.routedKey(command[2]),
            context.isOf(key, in: route.table)
        else {
            throw DatabaseError(
                .invalidRequest, "invalid CONTEXT argument: the context belongs to another key")
        }
        send(
            .put(value.map { Bytes($0) }, context: context.marks), route, command[2],
            try collector.open(command, id))
    }

    func keepsConflicts(_ route: ClusterMap.Route) -> Bool {
        !route.isLed && router.core.map.tables[route.table]?.quorum?.conflicts == .keep
    }

    func mayMissWrites(_ route: ClusterMap.Route) -> Bool {
        guard !route.isLed, let policy = router.core.map.tables[route.table]?.quorum else {
            return false
        }
        return policy.isWeak || policy.isSloppy
    }

    // MARK: Responses

    func receive(_ ending: QuorumEffects.Ending) {
        let destination = ending.destination
        guard session.isWaiting(for: destination) else { return }
        if let code = ending.result.code {
            router.observe(code, took: router.now - ending.submitted)
        }
        switch ending.result {
        case .found(let record):
            guard let record, let newest = record.values.last else {
                return session.receive(destination, .nothing)
            }
            let traits = commandID(destination.slot).traits
            if traits.target == .records,
                replies[destination.slot].tally == RecordDetail.conflicts.rawValue
            {
                let context = ReadContext(record.marks, of: ending.key, in: ending.table)
                return replyWithConflicts(record, context, destination)
            }
            // A stored value is read only for its expiry time: flags 0 say that it has none.
            deliver(
                destination, .found, newest.sequencer,
                traits.payload == .storedValue ? [0] : newest.bytes)
        case .written(let sequencer, let hadValue):
            deliver(destination, hadValue ? .found : [], sequencer, [])
        case .listed(let entries, let end):
            guard let page = scans.walk?.page(of: entries, end: end) else { return }
            session.charge(sent: page.records.byteCount, destination, isQuorum: true)
            scans.receive(destination, page)
        case .failed(let error): responses.receive(destination, error)
        }
    }

    private func replyWithConflicts(
        _ record: QuorumRecord, _ context: ReadContext, _ destination: Destination
    ) {
        var values: [Bytes] = []
        for value in record.values where !values.contains(value.bytes) {
            values.append(value.bytes)
        }
        let byteCount = values.reduce(0) { $0 + $1.count }
        guard session.admitsValue(of: byteCount) else {
            return responses.receive(destination, .outputBufferFull)
        }
        session.charge(sent: byteCount, destination, isQuorum: true)
        session.count(.get, nil, slot: destination.slot)
        session.finish(destination.slot) {
            RecordCommands.writeConflicts(values, context, into: &$0)
        }
    }

    private func deliver(
        _ destination: Destination, _ flags: ResponseFlags, _ sequencer: Sequencer, _ payload: Bytes
    ) {
        payload.withUnsafeBytes {
            session.receive(
                destination,
                OperationAnswer(error: nil, flags: flags, sequencer: sequencer, payload: $0))
        }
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
