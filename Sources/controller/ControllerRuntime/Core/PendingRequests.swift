// Requests to the active controller: who asked is kept until its core has answered.

import ControllerCore
import KVBase
import Metrics
import RPC
import ShardCore
import WireProtocol

extension ControllerServer {
    func tableRequest(
        _ request: TableRequest, for origin: RequestOrigin?, token: UInt32,
        of session: ControllerSession
    ) {
        guard
            session.requestsWaiting + session.held.count < ControllerSession.requestsWaitingMax
        else {
            return session.answer(
                token, DatabaseError(.overloaded, "too many table requests are pending"))
        }
        // Another controller may have created tables since this one was last alone.
        guard isActing else { return session.answer(token, notActing) }
        // A router takes what its map does not name for missing, once it is confirmed, and looks in its map
        // for what it had created: no answer overtakes the map.
        guard session.followsMap else { return session.held.append((request, origin, token)) }
        audit(request, for: origin, token, of: session)
        submit(
            request,
            for: .router(session.id, token: token, isRepeatable: request.isRepeatable), of: session)
    }

    func submit(
        _ request: TableRequest, for requester: Requesters.Requester, of caller: any AdminCaller
    ) {
        metrics.tableRequests.increment()
        caller.requestsWaiting += 1
        let id = requesters.add(requester)
        if let controller, controller.isActing, !isStopping {
            step(.tableRequest(id, request))
        } else {
            answer(id, notActing)
        }
    }

    /// A number for a request of an operator, by which its answer finds back.
    func operationRequest(from caller: any AdminCaller, _ token: UInt32) -> RequestID {
        caller.requestsWaiting += 1
        return requesters.add(.operation(caller.id, token: token))
    }

    func answer(_ request: RequestID, _ error: DatabaseError?) {
        switch requesters.remove(request) {
        case .router(let id, let token, let isRepeatable):
            let error = isRepeatable ? error : uncertain(error)
            auditAnswer(error, token, of: id)
            guard let session = sessions[id] else { return }
            session.requestsWaiting -= 1
            session.answer(token, error)
        case .tool(let id, let token, let table):
            auditAnswer(error, token, of: id)
            guard let caller = caller(id) else { return }
            caller.requestsWaiting -= 1
            adminAnswer(uncertain(error), table: table, token, of: caller)
        case .operation, .certificate, .callback, nil: break
        }
    }

    /// To a router that asked for a number.
    func answer(_ request: RequestID, _ number: NodeID) {
        guard case .router(let id, let token, _) = requesters.remove(request),
            let session = sessions[id]
        else { return }
        session.requestsWaiting -= 1
        session.connection.send(.tableResponse) { writer in
            writer.write(token)
            writer.write(nil as DatabaseError?)
            writer.write(number)
        }
    }

    func answer(_ request: RequestID, _ result: Result<OperationID, DatabaseError>) {
        switch (requesters.remove(request), result) {
        case (.operation(let id, let token), _): answer(result, token, of: id)
        case (.callback(let completion), .success): completion(nil)
        case (.callback(let completion), .failure(let error)): completion(error)
        default: break
        }
    }

    func answer(
        _ result: Result<OperationID, DatabaseError>, _ token: UInt32, of id: ConnectionID
    ) {
        auditAnswer(result, token, of: id)
        guard let caller = caller(id) else { return }
        caller.requestsWaiting -= 1
        operationAnswer(result.mapError { uncertain($0) ?? $0 }, token, of: caller)
    }

    /// What a core that resigns says of a request that it had taken: it may have been stored.
    private func uncertain(_ error: DatabaseError?) -> DatabaseError? {
        guard isResigning, let error, error.code == .unavailable else { return error }
        return DatabaseError(
            .unknownOutcome,
            "the active controller changed before responding: the request may have taken effect; "
                + "check kvctl audit list before you retry")
    }
}

extension ControllerSession {
    func answer(_ token: UInt32, _ error: DatabaseError?) {
        connection.send(.tableResponse) { writer in
            writer.write(token)
            writer.write(error)
        }
    }
}
