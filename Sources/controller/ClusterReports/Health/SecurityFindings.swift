// Findings about authentication and certificates.

import ControllerCore
import HealthCore
import KVBase
import SecurityCore

extension Subject {
    init(_ identity: Identity) {
        self =
            switch identity.kind {
            case .node: .node(identity.name)
            case .router: .router(identity.name)
            case .controller: .controller(identity.name)
            case .user: .client(identity.name)
            }
    }
}

extension ClusterViews {
    func securityFindings(canSign: Bool) -> [Finding] {
        let security = controller.security
        let state = security.state
        var findings: [Finding] = []
        if controller.security.state.mode == .open {
            findings.append(
                Finding(
                    .authenticationOff, .notice,
                    text:
                        "authentication is off: anyone on a daemon's host has full access, as do other hosts with security.mode = open",
                    advice: "kvctl security accept"))
        }
        for (identity, address) in controller.rivals(now: now) {
            findings.add(
                .certificateNameInUse, .warning, about: [Subject(identity)],
                text:
                    "\(address) requests a certificate for \(identity), which another machine already holds",
                advice:
                    "if \(address) is the right one: kvctl join-token create --role \(identity.kind.rawValue) --name "
                    + "\(Shell.quote(identity.name)); else find out what runs there")
        }
        for holder in security.certificates(inUseBy: controller.securityMembers)
        where holder.identity.kind != .user && !holder.isRevoked
            && HealthPolicy.isRenewalOverdue(expiresAt: holder.end, now: wallClock)
            && isUp(holder.identity)
        {
            let hours = (holder.end - min(holder.end, wallClock)) / 3_600_000
            findings.add(
                .certificateNotRenewed, .warning, about: [Subject(holder.identity)],
                text: "\(holder.identity) has not renewed its certificate, which "
                    + (holder.end <= wallClock
                        ? "has expired" : "expires in \(hours / 24) d \(hours % 24) h"),
                advice: "see its log: journalctl -p warning")
        }
        if let signing = state.signing, signing.number > 0, !canSign {
            findings.add(
                .cannotIssueCertificates, .warning,
                text:
                    "the active controller lacks the CA root secret and cannot issue certificates",
                advice:
                    "start a controller that has it; if it is lost: kvctl certs rotate --new-root-secret"
            )
        }
        let missing = security.missing(controller.securityMembers, at: wallClock)
        if !missing.isEmpty, controller.isCARotationOverdue(now: now) {
            let names = missing.prefix(8).map(\.identity.name).joined(separator: ", ")
            findings.add(
                .rotationBlocked, .notice, related: missing.map { Subject($0.identity) },
                text: "the CA rotation is waiting for \(names)"
                    + (missing.count > 8 ? " and \(missing.count - 8) more" : ""),
                advice: "kvctl certs list")
        }
        return findings
    }

    private func isUp(_ identity: Identity) -> Bool {
        controller.securityMembers.contains { $0.identity == identity && $0.isUp }
    }
}
