// Requests of operators' tools: which verb answers, and what the audit log has of it.

import ControllerCore
import EventLoop
import KVBase
import RPC
import SystemdSupport
import WireProtocol

extension ControllerServer {
    func adminRequest(_ bytes: Bytes, _ token: UInt32, of caller: any AdminCaller) {
        let request: AdminRequest
        do {
            request = try AdminJSON.decode(bytes)
        } catch {
            return caller.adminFailure(
                token, DatabaseError(.invalidRequest, "not an admin request: \(error)"))
        }
        let verb = verbs.first { $0.name == request.verb }
        if let verb, let refusal = refusal(of: verb.endpoint, to: caller.principal) {
            // The audit log has only what somebody may do: else whoever may nothing could push the rest out.
            log.notice(
                "an operator's request was refused",
                [
                    LogField("address", caller.address),
                    LogField("reason", refusal.message),
                ])
            return caller.adminFailure(token, refusal)
        }
        // The acting one may be of a later version, and know more verbs.
        guard verb?.endpoint.isServedByStandby == true || isActing else {
            return caller.adminFailure(token, notActing, acting: standing.address)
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
            verb: verb.name, arguments: request.arguments ?? AdminRequest.Arguments(), body: bytes,
            token: token, caller: caller)
        if call.isDry, verb.effect == .changes {
            return caller.adminFailure(
                token,
                DatabaseError(.refused, "\(verb.name) has no plan to show: nothing was done"))
        }
        let arguments = JSONValue(parsing: bytes)?["arguments"].fields ?? [:]
        let prepared = Result { () throws(DatabaseError) in try verb.prepare(.object(arguments)) }
        let entry = !call.isDry && verb.effect != .reads ? audit(call) : nil
        if let entry { step(.commanded(entry)) }
        do throws(DatabaseError) {
            try prepared.get().run(self, call)
        } catch {
            auditAnswer(error, token, of: caller.id)
            caller.adminFailure(token, error)
        }
        if entry != nil { step(.commanded(0)) }
    }

    func views(of controller: Controller) -> ClusterViews {
        ClusterViews(
            controller: controller, now: loop.now, storing: backup?.service.progress,
            verifying: [backup?.verifications.progress, dataBackup?.verifications.progress]
                .compactMap(\.self))
    }

    /// Of this controller, which acts.
    func views() throws(DatabaseError) -> ClusterViews {
        guard let controller else { throw notActing }
        return views(of: controller)
    }
}
