import AdminAPI
import AdminHTTP
import ControllerCore
import EventLoop
import KVBase
import SecurityCore
import SystemdSupport
import Trust
import WireProtocol

/// Authorizes, audits and dispatches admin requests from every transport.
final class AdminService {
    /// Passes an authorized request to the handler of its verb.
    typealias Dispatcher = (AdminVerb.Prepared, AdminCall) throws(DatabaseError) -> Void

    private let core: CoreDriver
    private let sessions: SessionTable
    private let keyring: Keyring
    private let audit: AuditLog
    private let run: Dispatcher
    private let log: ComponentLog
    private let verbs = AdminVerb.all

    init(
        core: CoreDriver, sessions: SessionTable, keyring: Keyring, audit: AuditLog,
        log: ComponentLog, run: @escaping Dispatcher
    ) {
        self.core = core
        self.sessions = sessions
        self.keyring = keyring
        self.audit = audit
        self.run = run
        self.log = log
    }

    func receive(_ bytes: Bytes, _ token: UInt32, of caller: any AdminCaller) {
        let request: AdminRequestHeader
        do {
            request = try AdminJSON.decode(bytes)
        } catch {
            return caller.adminFailure(
                token, DatabaseError(.invalidRequest, "not an admin request: \(error)"))
        }
        let verb = verbs.first { $0.name == request.verb }
        if let verb, let refusal = keyring.state.refusal(of: verb.endpoint, to: caller.principal) {
            // Not audited, or a caller without permissions could flush the audit log.
            log.notice(
                "an operator's request was refused",
                [
                    LogField("address", caller.address),
                    LogField("reason", refusal.message),
                ])
            return caller.adminFailure(token, refusal)
        }
        // The active controller may run a later version, and know more verbs.
        guard verb?.endpoint.isServedByStandby == true || core.isActive else {
            return caller.adminFailure(
                token, core.notActiveError, activeController: core.role.address)
        }
        guard let verb else {
            return caller.adminFailure(
                token,
                DatabaseError(
                    .invalidRequest,
                    "no verb \(request.verb); there are "
                        + verbs.map(\.name).joined(separator: ", ")))
        }
        let call = AdminCall(
            verb: verb.name, isDry: request.arguments?.dryRun == true,
            token: token, caller: caller)
        if call.isDry, verb.effect == .changes {
            return caller.adminFailure(
                token,
                DatabaseError(.refused, "\(verb.name) does not support dry runs"))
        }
        let prepared = Result { () throws(DatabaseError) in try verb.prepare(bytes) }
        var entry: UInt64?
        if !call.isDry, verb.effect != .reads {
            // Arguments that do not decode are omitted: they could hold a secret under any name.
            var arguments = (try? prepared.get())?.request.auditedArguments ?? [:]
            arguments["dryRun"] = request.arguments?.dryRun.map(JSONValue.bool)
            entry = audit.begin(call, arguments: arguments)
        }
        if let entry { core.step(.commanded(entry)) }
        do throws(DatabaseError) {
            try run(try prepared.get(), call)
        } catch {
            audit.finish(error, token, of: caller.id)
            caller.adminFailure(token, error)
        }
        if entry != nil { core.step(.commanded(0)) }
    }

    /// Runs an admin request that arrived over HTTP, and passes the response to `respond`. `message` and the response
    /// use the JSON format of the admin protocol.
    func dispatch(
        _ message: Bytes, from principal: Principal, tool: String,
        _ request: AdminHTTP.AdminRequest, respond: @escaping (Bytes) -> Void
    ) {
        let id = sessions.issueID()
        let call = HTTPCall(id, principal, tool: tool, request, now: core.loop.now) {
            [weak sessions] json in
            sessions?.httpCalls[id] = nil
            respond(json)
        }
        sessions.httpCalls[id] = call
        receive(message, 0, of: call)
    }
}
