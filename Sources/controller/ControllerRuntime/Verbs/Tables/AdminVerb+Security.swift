// The handlers of calls about security, auditing and diagnostics.

import AdminAPI

extension AdminVerb {
    static var security: [AdminVerb] {
        [
            AdminVerb(API.SecurityStatus.self, ControllerServer.showSecurity),
            AdminVerb(API.EnableAuthentication.self, ControllerServer.acceptCertificates),
            AdminVerb(API.RequireAuthentication.self, ControllerServer.requireAuthentication),
            AdminVerb(API.DisableAuthentication.self, ControllerServer.openConnections),
            AdminVerb(API.ListCertificates.self, ControllerServer.listCertificates),
            AdminVerb(API.RevokeCertificates.self, ControllerServer.revokeCertificates),
            AdminVerb(API.RotateCA.self, ControllerServer.rotateCA),
            AdminVerb(API.FinishCARotation.self, ControllerServer.endRotation),
            AdminVerb(API.CreateJoinToken.self, ControllerServer.createToken),
            AdminVerb(API.RevokeJoinToken.self, ControllerServer.endToken),
            AdminVerb(API.ShareRootSecret.self, ControllerServer.storeRootSecret),
            AdminVerb(API.ListUsers.self, ControllerServer.listUsers),
            AdminVerb(API.ChangeUser.self, ControllerServer.changeUser),
            AdminVerb(API.RemoveUser.self, ControllerServer.removeUser),
            AdminVerb(API.ListAudit.self, ControllerServer.showAudit),
            AdminVerb(API.VerifyAudit.self, ControllerServer.verifyAudit),
            AdminVerb(API.Heat.self, ControllerServer.showHeat),
            AdminVerb(API.CopyHeat.self, ControllerServer.copyHeat),
            AdminVerb(API.Who.self, ControllerServer.showWho),
            AdminVerb(API.ListSlowRequests.self, ControllerServer.showSlow),
            AdminVerb(API.ShowRunbook.self, ControllerServer.showRunbook),
            AdminVerb(API.CopyCluster.self, ControllerServer.copyCluster),
            AdminVerb(API.RunForecast.self, ControllerServer.forecast),
        ]
    }
}
