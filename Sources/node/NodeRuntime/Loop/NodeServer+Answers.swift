// What routers and controllers are told: answers to whoever waits, and who leads.

import KVBase
import NodeCore
import RPC
import ReplicationCore
import ShardCore
import WireProtocol

extension NodeServer {
    // MARK: Leaders

    func openSession(_ connection: RPCConnection) -> RouterSession {
        let session = sessions.open(connection)
        for replica in replicas.elements
        where replica.isLed && replica.isLeader && replica.core.canPropose && !replica.isFailed {
            tell(session, replica)
        }
        return session
    }

    /// A replica leads and serves: whoever routes requests or decides is told at once.
    func announce(_ replica: GroupReplica) {
        for session in sessions.all { tell(session, replica) }
        controllers.reportSoon()
    }

    func remindRouters() {
        let now = now
        for session in sessions.all where !session.connection.isCongested {
            if costs.isMeasuring { session.announceCosts() }
            for replica in replicas.elements
            where replica.isLed && !replica.isFailed && replica.core.canServeReads(at: now) {
                tell(session, replica)
            }
        }
    }

    private func tell(_ session: RouterSession, _ replica: GroupReplica) {
        let leader = GroupLeader(
            group: replica.group, term: replica.core.term, node: cluster.node)
        session.connection.send(.leaderNotice) { leader.encode(into: &$0) }
    }

    // MARK: Answers

    /// Answers a waiter, whoever it is; one that is gone is passed over.
    func answer(
        _ waiter: Waiter, flags: ResponseFlags, sequencer: Sequencer,
        payload: UnsafeRawBufferPointer? = nil
    ) {
        if waiter.slot == Waiter.commandSlot {
            finishCommand(waiter, error: nil, floor: sequencer)
        } else if waiter.slot == Waiter.rangeSlot {
            if let payload { answerRange(waiter, payload) }
        } else {
            respond(waiter, .ok) {
                $0.writeResponse(
                    token: UInt32(truncatingIfNeeded: waiter.token), flags: flags,
                    sequencer: sequencer,
                    payload: payload ?? UnsafeRawBufferPointer(start: nil, count: 0))
            }
        }
    }

    func answer(_ waiter: Waiter, error: DatabaseError, sequencer: Sequencer = .zero) {
        if waiter.slot == Waiter.commandSlot {
            finishCommand(waiter, error: error)
        } else if waiter.slot == Waiter.rangeSlot {
            answerRange(waiter, error: error)
        } else if error.code == .notLeader {
            // Routers read a hint there, never a sentence.
            answerNotLeader(waiter, LeaderHint(term: .none, node: .none))
        } else {
            let message = Bytes(error.message.utf8)
            // The request is valid and was not applied: the router retries it with the next leader.
            let code = error.code == .storageFailed ? .unavailable : error.code
            respond(waiter, RequestResult(error.code)) { writer in
                message.withUnsafeBytes {
                    writer.writeResponse(
                        token: UInt32(truncatingIfNeeded: waiter.token), error: code,
                        sequencer: sequencer, payload: $0)
                }
            }
        }
    }

    func answerNotLeader(_ waiter: Waiter, _ hint: LeaderHint) {
        if waiter.slot == Waiter.commandSlot {
            finishCommand(waiter, error: DatabaseError(.notLeader, "another replica is the leader"))
        } else if waiter.slot == Waiter.rangeSlot {
            answerRange(
                waiter, error: DatabaseError(.notLeader, "the replica is not accepting requests"))
        } else {
            var writer = ByteWriter()
            hint.encode(into: &writer)
            let payload = writer.bytes
            respond(waiter, .notLeader) { writer in
                payload.withUnsafeBytes {
                    writer.writeResponse(
                        token: UInt32(truncatingIfNeeded: waiter.token), error: .notLeader,
                        payload: $0)
                }
            }
        }
    }

    /// No answer from a replica that does not lead in that term, or has not applied yet what its predecessors
    /// logged: the router asks again.
    func answer(_ inquiry: WriteInquiry, on connection: RPCConnection) {
        guard let replica = replica(inquiry.group), !replica.isFailed, replica.core.canPropose,
            replica.core.term == inquiry.term
        else { return }
        var fates = zip(inquiry.writes, replica.settledWrites.fates(of: inquiry)).makeIterator()
        var next = fates.next()
        while next != nil {
            connection.send(.writeFates) { writer in
                writer.write(inquiry.group)
                writer.write(inquiry.term)
                let start = writer.count
                while let (write, fate) = next, writer.count - start < Limits.pieceBytesMax {
                    writer.write(fate, of: write)
                    next = fates.next()
                }
            }
        }
    }

    /// A majority has confirmed a read: it ends with its answer, if that is there, or else as soon as it is.
    func majorityConfirmed(_ number: UInt32) {
        guard let (waiter, response) = unconfirmed.confirm(number) else { return }
        respond(waiter, .ok) { $0.writeRaw(response) }
    }

    private func respond(
        _ waiter: Waiter, _ result: RequestResult, _ body: (inout ByteWriter) -> Void
    ) {
        if waiter.confirmation != 0 {
            switch unconfirmed.answer(waiter.confirmation, isError: result != .ok) {
            case .send: break
            case .keep:
                var response = ByteWriter()
                body(&response)
                return unconfirmed.hold(response.take(), for: waiter)
            case .refuse:
                return answerNotLeader(waiter, LeaderHint(term: .none, node: .none))
            }
        }
        guard let session = sessions.session(of: waiter) else { return }
        if !waiter.isTold { times.note(waiter, result) }
        observer?.didAnswer(waiter)
        session.respond(body)
    }
}

extension ByteWriter {
    fileprivate mutating func write(_ fate: SettledWrites.Fate, of write: WriteInquiry.Write) {
        let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
        var previous: SettledWrites.PreviousRecord?
        self.write(write.serial)
        switch fate {
        case .never: writeResponse(token: write.token, error: .unavailable, payload: nothing)
        case .unknown: writeResponse(token: write.token, error: .unknownOutcome, payload: nothing)
        case .ended(let outcome):
            let payload = outcome.error.map { Bytes($0.message.utf8) } ?? outcome.answer
            payload.withUnsafeBytes {
                writeResponse(
                    token: write.token, error: outcome.error?.code,
                    flags: outcome.found ? .found : [], sequencer: outcome.sequencer, payload: $0)
            }
            if write.wantsPrevious { previous = outcome.previous }
        }
        self.write(UInt8(previous?.headByteCount ?? 0))
        guard let previous else { return }
        self.write(previous.sequencer)
        self.write(previous.value)
    }
}
