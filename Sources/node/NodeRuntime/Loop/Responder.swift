// Responses to requests and commands.

import KVBase
import NodeCore
import ShardCore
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

    /// Does nothing if the connection of the request is closed.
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
            // Routers read a hint there, never a sentence.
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

    /// A majority has confirmed a read: it ends with its answer, if that is there, or else as soon as it is.
    func majorityConfirmed(_ number: UInt32) {
        guard let (waiter, response) = unconfirmed.confirm(number) else { return }
        respond(waiter, .ok) { $0.writeRaw(response) }
    }

    private func respond(
        _ waiter: Waiter, _ result: RequestResult, _ body: (inout ByteWriter) -> Void
    ) {
        if waiter.confirmation != 0 {
            switch unconfirmed.response(waiter.confirmation, isError: result != .ok) {
            case .send: break
            case .keep:
                var response = ByteWriter()
                body(&response)
                return unconfirmed.hold(response.take(), for: waiter)
            case .refuse:
                return respondNotLeader(waiter, LeaderHint(term: .none, node: .none))
            }
        }
        guard let session = sessions.session(of: waiter) else { return }
        if !waiter.isTold { context.times.record(waiter, result) }
        observer?.didAnswer(waiter)
        session.respond(body)
    }
}
