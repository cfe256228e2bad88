// The handlers of calls about security, auditing and diagnostics.

import AdminAPI
import SecurityCore

extension AdminVerb {
    static var security: [AdminVerb] {
        [
            AdminVerb("runbook", .viewer, .reads, ControllerServer.openRunbook),
            AdminVerb("whatif", .viewer, .reads, ControllerServer.copyCluster),
            AdminVerb("heat", .viewer, .reads, ControllerServer.showHeat),
            AdminVerb("who", .viewer, .reads, ControllerServer.showWho),
            AdminVerb("slow", .viewer, .reads, ControllerServer.showSlow),
            AdminVerb("forecast", .viewer, .reads, ControllerServer.forecast),
            AdminVerb("audit", .viewer, .reads, ControllerServer.showAudit),
            AdminVerb("audit.verify", .viewer, .reads, ControllerServer.verifyAudit),
            AdminVerb("security.status", .viewer, .reads, ControllerServer.showSecurity),
            AdminVerb("security.accept", .admin, .changes, ControllerServer.acceptProof),
            AdminVerb("security.require", .admin, .plans, ControllerServer.requireProof),
            AdminVerb("security.open", .admin, .changes, ControllerServer.openConnections),
            AdminVerb("certs.list", .viewer, .reads, ControllerServer.listCertificates),
            AdminVerb("certs.revoke", .admin, .changes, ControllerServer.revokeCertificates),
            AdminVerb("certs.rotate", .admin, .changes, ControllerServer.rotateAuthority),
            AdminVerb("certs.rotate.end", .admin, .changes, ControllerServer.endRotation),
            AdminVerb("token.create", .admin, .changes, ControllerServer.createToken),
            AdminVerb("token.end", .admin, .changes, ControllerServer.endToken),
            AdminVerb("user.list", .viewer, .reads, ControllerServer.listUsers),
            AdminVerb("user.change", .admin, .changes, ControllerServer.changeUser),
            AdminVerb("user.remove", .admin, .changes, ControllerServer.removeUser),
            AdminVerb("security.keep", .admin, .reads, isForAll: true, ControllerServer.keepSeal),
            AdminVerb("heat.copy", .viewer, .reads, isForAll: true, ControllerServer.copyHeat),
        ]
    }
}
