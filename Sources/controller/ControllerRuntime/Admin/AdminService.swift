// Authorizes, audits and dispatches admin requests from every transport.

import ClusterReports
import ControllerCore
import EventLoop
import KVBase
import RPC
import SystemdSupport
import WireProtocol

extension ControllerServer {
    func adminRequest(_ bytes: Bytes, _ token: UInt32, of caller: any AdminCaller) {
        let request: AdminRequestHeader
        do {
            request = try AdminJSON.decode(bytes)
        } catch {
            return caller.adminFailure(
                token, DatabaseError(.invalidRequest, "not an admin request: \(error)"))
        }
        let verb = verbs.first { $0.name == request.verb }
        if let verb, let refusal = refusal(of: verb.endpoint, to: caller.principal) {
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
            entry = audit(call, arguments: arguments)
        }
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
        var views = ClusterViews(
            controller: controller, now: loop.now,
            wallClockNanoseconds: EventLoop.wallClockNanoseconds())
        views.storing = backup?.service.progress.map(SnapshotProgress.init)
        views.verifying = [backup?.verifications.progress, dataBackup?.verifications.progress]
            .compactMap(\.self)
        return views
    }

    /// Of this controller, which acts.
    func views() throws(DatabaseError) -> ClusterViews {
        guard let controller else { throw notActing }
        return views(of: controller)
    }
}
