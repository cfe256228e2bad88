// The handlers of calls about security, auditing and diagnostics.

import AdminAPI

extension AdminVerb {
    static var security: [AdminVerb] {
        [
            AdminVerb(API.SecurityStatus.self) { $0.security.showSecurity },
            AdminVerb(API.EnableAuthentication.self) { $0.security.acceptCertificates },
            AdminVerb(API.RequireAuthentication.self) { $0.security.requireAuthentication },
            AdminVerb(API.DisableAuthentication.self) { $0.security.openConnections },
            AdminVerb(API.ListCertificates.self) { $0.security.listCertificates },
            AdminVerb(API.RevokeCertificates.self) { $0.security.revokeCertificates },
            AdminVerb(API.RotateCA.self) { $0.security.rotateCA },
            AdminVerb(API.FinishCARotation.self) { $0.security.endRotation },
            AdminVerb(API.CreateJoinToken.self) { $0.security.createToken },
            AdminVerb(API.RevokeJoinToken.self) { $0.security.endToken },
            AdminVerb(API.ShareRootSecret.self) { $0.rootSecret.receive },
            AdminVerb(API.ListUsers.self) { $0.security.listUsers },
            AdminVerb(API.ChangeUser.self) { $0.security.changeUser },
            AdminVerb(API.RemoveUser.self) { $0.security.removeUser },
            AdminVerb(API.ListAudit.self) { $0.audit.showAudit },
            AdminVerb(API.VerifyAudit.self) { $0.audit.verifyAudit },
            AdminVerb(API.Heat.self) { $0.heat.showHeat },
            AdminVerb(API.CopyHeat.self) { $0.heat.copyHeat },
            AdminVerb(API.Who.self) { $0.load.showWho },
            AdminVerb(API.ListSlowRequests.self) { $0.load.showSlow },
            AdminVerb(API.ShowRunbook.self) { $0.runbooks.showRunbook },
            AdminVerb(API.CopyCluster.self) { $0.whatIf.copyCluster },
            AdminVerb(API.RunForecast.self) { $0.whatIf.forecast },
        ]
    }
}
