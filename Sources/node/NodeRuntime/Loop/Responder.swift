import EventLoop
import KVBase
import NodeCore
import SystemdSupport
import WireProtocol

/// Sends a response to the router, controller or quorum request that a `Waiter` stands for.
final class Responder {
    private let context: NodeContext
    private let sessions: RouterSessions
    private let controllers: ControllerLinks
    private let quorum: QuorumService
    private let observer: (any NodeObserver)?
    @exclusivity(unchecked) var unconfirmed = UnconfirmedResponses()

    init(
        _ context: NodeContext, sessions: RouterSessions, controllers: ControllerLinks,
        quorum: QuorumService, observer: (any NodeObserver)?
    ) {
        (self.context, self.sessions, self.controllers) = (context, sessions, controllers)
        (self.quorum, self.observer) = (quorum, observer)
    }

    /// Sends a successful response. It does nothing if the request's connection is closed.
    func reply(
        _ waiter: Waiter, flags: ResponseFlags, sequencer: Sequencer,
        payload: UnsafeRawBufferPointer? = nil
    ) {
        if waiter.slot == Waiter.commandSlot {
            controllers.finish(waiter, error: nil, floor: sequencer)
        } else if waiter.slot == Waiter.rangeSlot {
            if let payload { quorum.respondToRangeRequest(waiter, payload) }
        } else {
            respond(waiter, .ok) {
                $0.writeResponse(
                    token: UInt32(truncatingIfNeeded: waiter.token), flags: flags,
                    sequencer: sequencer,
                    payload: payload ?? UnsafeRawBufferPointer(start: nil, count: 0))
            }
        }
    }

    func reply(_ waiter: Waiter, error: DatabaseError, sequencer: Sequencer = .zero) {
        if waiter.slot == Waiter.commandSlot {
            controllers.finish(waiter, error: error)
        } else if waiter.slot == Waiter.rangeSlot {
            quorum.respondToRangeRequest(waiter, error: error)
        } else if error.code == .notLeader {
            // Routers decode the payload of this error as a leader hint, not as a message.
            respondNotLeader(waiter, LeaderHint(term: .none, node: .none))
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

    /// Reports the success of a controller's command.
    func finishCommand(_ waiter: Waiter) { controllers.finish(waiter, error: nil) }

    func respondNotLeader(_ waiter: Waiter, _ hint: LeaderHint) {
        if waiter.slot == Waiter.commandSlot {
            controllers.finish(
                waiter, error: DatabaseError(.notLeader, "another replica is the leader"))
        } else if waiter.slot == Waiter.rangeSlot {
            quorum.respondToRangeRequest(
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

    // MARK: Confirmations

    /// Holds `count` encoded responses of a read lane for the confirmation that `waiter` names, which must be pending.
    func hold(_ responses: UnsafeRawBufferPointer, count: Int, for waiter: Waiter) {
        guard case .pending(let index) = unconfirmed.state(of: waiter.confirmation) else {
            preconditionFailure("internal error: a lane's reads have no pending confirmation")
        }
        let byteCount = unconfirmed.hold(at: index, for: waiter, laneCount: count) {
            $0.writeRaw(responses)
        }
        sessions[waiter]?.didHold(byteCount)
    }

    /// Sends the responses that have waited for this confirmation.
    func confirm(_ number: UInt32) {
        release(unconfirmed.confirm(number)) { run, responses, session in
            context.times.record(run.waiter, .ok, count: run.laneCount ?? 1)
            session.respond { $0.writeRaw(responses) }
        }
    }

    /// Tells the routers to repeat the reads that have waited for this confirmation, at the leader that `hint` names.
    func refuse(_ number: UInt32, _ hint: LeaderHint) {
        var payload = ByteWriter()
        hint.encode(into: &payload)
        release(unconfirmed.refuse(number)) { run, responses, session in
            context.times.record(run.waiter, .notLeader, count: run.laneCount ?? 1)
            var reader = ByteReader(responses)
            while !reader.isAtEnd, let response = try? Response(from: &reader) {
                payload.bytes.withUnsafeBytes { payload in
                    session.respond {
                        $0.writeResponse(token: response.token, error: .notLeader, payload: payload)
                    }
                }
            }
        }
    }

    private func release(
        _ batch: UnconfirmedResponses.Batch?,
        _ send: (UnconfirmedResponses.Run, UnsafeRawBufferPointer, RouterSession) -> Void
    ) {
        guard let batch else { return }
        batch.responses.bytes.withUnsafeBytes { bytes in
            for run in batch.runs {
                guard let session = sessions.session(of: run.waiter) else { continue }
                session.didRelease(run.bytes.count)
                if run.laneCount == nil { observer?.didAnswer(run.waiter) }
                send(run, UnsafeRawBufferPointer(rebasing: bytes[run.bytes]), session)
            }
        }
    }

    // MARK: Sending

    private func respond(
        _ waiter: Waiter, _ result: RequestResult, _ body: (inout ByteWriter) -> Void
    ) {
        // An error reveals no value, so it needs no confirmation.
        if waiter.confirmation != 0, result == .ok {
            switch unconfirmed.state(of: waiter.confirmation) {
            case .confirmed: break
            case .pending(let index):
                guard let session = sessions[waiter] else { return }
                return session.didHold(unconfirmed.hold(at: index, for: waiter, body))
            case .refused:
                return respondNotLeader(waiter, LeaderHint(term: .none, node: .none))
            }
        }
        guard let session = sessions.session(of: waiter) else { return }
        if !waiter.isAcknowledged { context.times.record(waiter, result) }
        observer?.didAnswer(waiter)
        session.respond(body)
    }

    /// Records the latency of this turn's responses, and logs the slow ones. Call at the end of a turn.
    func measureResponses() {
        let now = context.now
        context.times.endTurn(at: now, busyNanoseconds: context.loop.busyNanoseconds)
        let slowBound = context.times.slowBound
        for run in context.times.runs {
            let first = context.times.answered[run.lowerBound]
            let took = first.waiter.age(at: now)
            context.metrics.count(run.count, first.waiter.kind, first.result, took: took)
            guard slowBound.isPassed(by: took) else { continue }
            for request in context.times.answered[run] { logSlow(request, took: took) }
        }
        context.times.forgetTurn()
    }

    private func logSlow(_ request: CompletedRequest, took: Nanoseconds) {
        context.metrics.countSlow(request.waiter.kind)
        func milliseconds(_ name: String, _ duration: Nanoseconds) -> LogField {
            LogField("\(name)_ms", duration.count / 1_000_000)
        }
        func fields() -> [LogField] {
            var fields = [
                LogField("op", request.waiter.kind.name),
                LogField("result", request.result.name), milliseconds("took", took),
            ]
            guard let stages = context.times.stages(of: request.waiter) else { return fields }
            let received = Instant(nanoseconds: context.times.turnEnd.nanoseconds - took.count)
            fields += [
                LogField("group", stages.group),
                milliseconds("propose", stages.proposed - received),
                milliseconds("commit", stages.committed - stages.proposed),
                milliseconds("wait", stages.applying - stages.committed),
                milliseconds("apply", stages.applied - stages.applying),
            ]
            return fields
        }
        context.log.warning("slow request", fields(), event: .slowRequest)
    }
}
