import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import MetadataStore
import Metrics
import RPC
import SecurityCore
import ShardCore
import WireProtocol

/// Passes requests to the core, remembers who made them, and returns each response to its requester and the audit log.
final class PendingRequests {
    private enum Requester {
        /// A router's table request. It is repeatable if running it twice has the same effect as running it once.
        case router(ConnectionID, token: UInt32, isRepeatable: Bool, user: String?)
        case table(ConnectionID, token: UInt32, created: String?)
        case operation(ConnectionID, token: UInt32)
        case certificate((Result<CertificateGrant?, DatabaseError>) -> Void)
        case callback((DatabaseError?) -> Void)
    }

    private let core: CoreDriver
    private let sessions: SessionTable
    private let audit: AuditLog
    private let source: ViewSource
    private let tableRequests: Counter
    private var waiting: [RequestID: Requester] = [:]
    private var issued: UInt64 = 0

    init(
        core: CoreDriver, sessions: SessionTable, audit: AuditLog, source: ViewSource,
        tableRequests: Counter
    ) {
        self.core = core
        self.sessions = sessions
        self.audit = audit
        self.source = source
        self.tableRequests = tableRequests
    }

    // MARK: Submitting

    func submit(
        _ request: TableRequest, for origin: RequestOrigin?, token: UInt32,
        of session: ControllerSession
    ) {
        guard hasRoom(for: origin?.user, in: session) else {
            return session.respond(
                token, DatabaseError(.overloaded, "too many table requests are pending"))
        }
        // Unless this is certainly the only active controller, another one may have created tables meanwhile.
        guard core.isActive else { return session.respond(token, core.notActiveError) }
        // No response may overtake the map: a router looks there for a table that it created, and treats a table as
        // missing if a confirmed map lacks it.
        guard session.followsMap else { return session.held.append((request, origin, token)) }
        audit.begin(request, for: origin, token, of: session)
        submit(
            request,
            for: .router(
                session.id, token: token, isRepeatable: request.isRepeatable, user: origin?.user),
            of: session, user: origin?.user)
    }

    /// Returns whether the router's session may queue another table request for `user`. Once the session's limit is
    /// reached, its users get fair shares of it; the router's own requests (nil) count as one more user.
    private func hasRoom(for user: String?, in session: ControllerSession) -> Bool {
        let (count, limit) = (
            session.requestsWaiting + session.held.count, ControllerSession.requestsWaitingMax
        )
        guard count >= limit else { return true }
        var shares = FairShares<String>()
        for case .router(session.id, _, _, let other) in waiting.values {
            shares.add(1, to: other ?? "")
        }
        for held in session.held { shares.add(1, to: held.origin?.user ?? "") }
        return shares.admits(1, for: user ?? "", limit: limit, used: count)
    }

    /// Submits the table requests that were held back until the router's session had received the cluster map.
    func submitHeld(of session: ControllerSession) {
        for (request, origin, token) in session.popHeld() {
            submit(request, for: origin, token: token, of: session)
        }
    }

    /// Submits an operator's table request. The response describes the table named `created`, if one is given.
    func submit(_ request: TableRequest, _ call: AdminCall, created: String?) {
        submit(
            request, for: .table(call.caller.id, token: call.token, created: created),
            of: call.caller)
    }

    private func submit(
        _ request: TableRequest, for requester: Requester, of caller: any AdminCaller,
        user: String? = nil
    ) {
        tableRequests.increment()
        caller.requestsWaiting += 1
        let id = add(requester)
        guard case .confirmMap = request, let store = core.backend.metadata else {
            return step(id, request, user: user)
        }
        // The router will report tables as missing. A paused machine cannot tell from its clocks that another
        // controller has created one meanwhile, so the store must confirm this controller with a read.
        store.get(StoreKey.term) { [unowned self] result in
            guard case .success = result else { return respond(to: id, core.notActiveError) }
            step(id, request, user: user)
        }
    }

    private func step(_ id: RequestID, _ request: TableRequest, user: String?) {
        if let controller = core.controller, controller.isActive, !core.isStopping {
            core.step(.tableRequest(id, request, user: user))
        } else {
            respond(to: id, core.notActiveError)
        }
    }

    func submit(_ request: OperationRequest, _ call: AdminCall) {
        core.step(.operationRequest(add(call), request))
    }

    func submit(_ request: SecurityRequest, _ call: AdminCall) {
        core.step(.securityRequest(add(call), request))
    }

    /// Submits a request that the controller itself makes. `completion` runs within a step of the core.
    func submit(_ request: OperationRequest, completion: @escaping (DatabaseError?) -> Void) {
        core.step(.operationRequest(add(.callback(completion)), request))
    }

    func submit(
        _ request: CertificateRequest,
        completion: @escaping (Result<CertificateGrant?, DatabaseError>) -> Void
    ) {
        let id = add(.certificate(completion))
        guard core.controller != nil, !core.isStopping else {
            return respond(to: id, grant: .failure(core.notActiveError))
        }
        core.step(.certificateRequest(id, request))
    }

    private func add(_ call: AdminCall) -> RequestID {
        call.caller.requestsWaiting += 1
        return add(.operation(call.caller.id, token: call.token))
    }

    private func add(_ requester: Requester) -> RequestID {
        issued += 1
        let id = RequestID(issued)
        waiting[id] = requester
        return id
    }

    // MARK: Responding

    func respond(to request: RequestID, _ error: DatabaseError?) {
        switch waiting.removeValue(forKey: request) {
        case .router(let id, let token, let isRepeatable, _):
            let error = isRepeatable ? error : uncertain(error)
            audit.finish(error, token, of: id)
            guard let session = sessions[id] else { return }
            session.requestsWaiting -= 1
            session.respond(token, error)
        case .table(let id, let token, let table):
            audit.finish(error, token, of: id)
            guard let caller = sessions.caller(id) else { return }
            caller.requestsWaiting -= 1
            respond(uncertain(error), table: table, token, of: caller)
        case .operation, .certificate, .callback, nil: break
        }
    }

    /// Sends a router the cluster-wide unique number that it asked for, which comes from the counter of node IDs.
    func respond(to request: RequestID, number: NodeID) {
        guard case .router(let id, let token, _, _) = waiting.removeValue(forKey: request),
            let session = sessions[id]
        else { return }
        session.requestsWaiting -= 1
        session.connection.send(.tableResponse) { writer in
            writer.write(token)
            writer.write(nil as DatabaseError?)
            writer.write(number)
        }
    }

    func respond(to request: RequestID, operation result: Result<OperationID, DatabaseError>) {
        switch (waiting.removeValue(forKey: request), result) {
        case (.operation(let id, let token), _): respond(result, token, of: id)
        case (.callback(let completion), .success): completion(nil)
        case (.callback(let completion), .failure(let error)): completion(error)
        default: break
        }
    }

    func respond(to request: RequestID, grant result: Result<CertificateGrant?, DatabaseError>) {
        switch waiting.removeValue(forKey: request) {
        case .certificate(let completion): completion(result)
        case .operation(let id, let token):
            respond(result.map { _ in OperationID.none }, token, of: id)
        case .router, .table, .callback, nil: break
        }
    }

    private func respond(
        _ result: Result<OperationID, DatabaseError>, _ token: UInt32, of id: ConnectionID
    ) {
        audit.finish(result, token, of: id)
        guard let caller = sessions.caller(id) else { return }
        caller.requestsWaiting -= 1
        switch result {
        case .failure(let error): caller.adminFailure(token, uncertain(error) ?? error)
        case .success(let operation):
            guard let controller = core.controller else { return }
            let view = source.views(of: controller).operation(operation)
            caller.adminSuccess(token, StartedView(operation: view))
        }
    }

    /// Responds to `table.create` and `table.drop`.
    private func respond(
        _ error: DatabaseError?, table: String?, _ token: UInt32, of caller: any AdminCaller
    ) {
        if let error { return caller.adminFailure(token, error) }
        guard let table else { return caller.adminSuccess(token, NothingView()) }
        guard let controller = core.controller,
            let view = source.views(of: controller).tables()
                .first(where: { $0.name == table && $0.state != "dropping" })
        else {
            return caller.adminFailure(
                token,
                DatabaseError(.tableNotFound, "table \(table) was dropped during the request")
            )
        }
        caller.adminSuccess(token, CreatedView(table: view))
    }

    /// Returns `.unknownOutcome` in place of an `.unavailable` error from a core that has resigned, because the request
    /// may have been stored. Returns any other error unchanged.
    private func uncertain(_ error: DatabaseError?) -> DatabaseError? {
        guard core.isResigning, let error, error.code == .unavailable else { return error }
        return DatabaseError(
            .unknownOutcome,
            "the active controller changed before responding: the request may have taken effect; "
                + "check kvctl audit list before you retry")
    }
}
