// The cluster's security as operators see it.

import AdminAPI
import ControllerCore
import Cryptography
import HealthCore
import KVBase
import SecurityCore

extension AuthorityView {
    init(_ authority: CertificateAuthority) {
        let known = Certificate(der: authority.certificate)
        self.init(
            number: authority.number, phase: "\(authority.phase)",
            fingerprint: known.map { HexText.encode(SHA256.digest($0.publicKey)) } ?? "",
            certificate: known.map { String(decoding: $0.pem, as: UTF8.self) } ?? "")
    }
}

extension ObstacleView {
    init(_ obstacle: (identity: Identity, reason: String)) {
        self.init(
            kind: obstacle.identity.kind.rawValue, name: obstacle.identity.name,
            reason: obstacle.reason)
    }
}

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

extension UserView {
    init(_ user: User) {
        let rules = user.rules.map {
            Rule(pattern: String(decoding: $0.pattern.bytes, as: UTF8.self), rights: $0.rights.text)
        }
        self.init(
            name: user.name, enabled: user.isEnabled, role: Nullable(user.role?.name), rules: rules,
            passwords: user.passwords.count)
    }
}

extension ClusterViews {
    func security(strangers: [StrangerView]) -> SecurityView {
        let security = controller.security
        let state = controller.securityInForce
        let obstacles = security.cutOff(controller.securityMembers, at: wallClock)
        let admins = state.users.filter {
            $0.isEnabled && $0.role == .admin && !$0.passwords.isEmpty
        }
        let (summary, next) = words(state, obstacles.count)
        return SecurityView(
            mode: state.mode.name, dialsSecurely: state.dialsSecurely, summary: summary,
            next: Nullable(next), authorities: state.authorities.map(AuthorityView.init),
            obstacles: state.mode == .open ? [] : obstacles.map(ObstacleView.init),
            strangers: strangers, admins: admins.map(\.name))
    }

    private func words(_ state: SecurityState, _ obstacles: Int) -> (String, next: String?) {
        switch state.mode {
        case .open:
            return (
                "authentication is off; anyone who can reach a port has full access",
                "kvctl security accept"
            )
        case .require: return ("authentication is required on all connections", nil)
        case .accept where obstacles > 0:
            return (
                "authentication is optional; not ready for mTLS yet: "
                    + "\(obstacles) of \(controller.securityMembers.count) daemons",
                "kvctl security status"
            )
        case .accept where !state.dialsSecurely:
            return (
                "all daemons have certificates and will switch to mTLS in a few seconds",
                "kvctl security status"
            )
        case .accept:
            return (
                "daemons use mTLS; authentication is still optional for clients and tools",
                "kvctl security require --dry-run"
            )
        }
    }

    func certificates() -> CertificatesView {
        let security = controller.security
        let known = security.certificates(inUseBy: controller.securityMembers)
        let others = controller.securityMembers.filter { member in
            !known.contains { $0.identity == member.identity }
        }.map { member in
            CertificateView(
                kind: member.identity.kind.rawValue, name: member.identity.name,
                issuedAt: Nullable(nil), until: Nullable(nil), authority: Nullable(nil),
                state: member.identity.kind == .controller && member.hasSeal
                    || member.isUp && !member.isPlain ? "own" : "none")
        }
        return CertificatesView(
            authorities: security.state.authorities.map(AuthorityView.init),
            certificates: others
                + known.map { holder in
                    CertificateView(
                        kind: holder.identity.kind.rawValue, name: holder.identity.name,
                        issuedAt: Nullable(holder.issuedAt), until: Nullable(holder.end),
                        authority: Nullable(holder.authority),
                        state: holder.isRevoked
                            ? "revoked" : wallClock < holder.end ? "good" : "ended")
                },
            tokens: security.tokens.map { token in
                JoinTokenView(
                    number: hex(token.number), kind: token.kind.rawValue,
                    name: Nullable(token.name), until: token.end,
                    usedBy: Nullable(token.use?.identity.name))
            },
            missing: security.missing(controller.securityMembers, at: wallClock)
                .map(ObstacleView.init))
    }

    // MARK: Findings

    func securityFindings(canSign: Bool) -> [Finding] {
        let security = controller.security
        let state = security.state
        var findings: [Finding] = []
        if controller.securityInForce.mode == .open {
            findings.append(
                Finding(
                    .authenticationOff, .notice,
                    text:
                        "authentication is off: anyone who can reach a port of the cluster has full access",
                    advice: "kvctl security accept"))
        }
        for (identity, address) in controller.rivals(now: now) {
            findings.append(
                Finding(
                    .certificateNameInUse, .warning, about: [Subject(identity)],
                    text:
                        "\(address) requests a certificate for \(identity), which another machine already holds",
                    advice:
                        "if \(address) is the right one: kvctl join-token --role \(identity.kind.rawValue) --name "
                        + "\(Shell.quote(identity.name)); else find out what runs there"))
        }
        for holder in security.certificates(inUseBy: controller.securityMembers)
        where holder.identity.kind != .user && !holder.isRevoked
            && HealthPolicy.isRenewalOverdue(expiresAt: holder.end, now: wallClock)
            && isUp(holder.identity)
        {
            let hours = (holder.end - min(holder.end, wallClock)) / 3_600_000
            findings.append(
                Finding(
                    .certificateNotRenewed, .warning, about: [Subject(holder.identity)],
                    text: "\(holder.identity) has not renewed its certificate, which "
                        + (hours == 0
                            ? "has expired" : "expires in \(hours / 24) d \(hours % 24) h"),
                    advice: "see its log: journalctl -p warning"))
        }
        if let signing = state.signing, signing.number > 0, !canSign {
            findings.append(
                Finding(
                    .cannotIssueCertificates, .warning,
                    text:
                        "the active controller lacks the CA root secret and cannot issue certificates",
                    advice:
                        "start a controller that has it; if it is lost: kvctl certs rotate --new-root-secret"
                ))
        }
        let missing = security.missing(controller.securityMembers, at: wallClock)
        if !missing.isEmpty, controller.isExchangeLate(now: now) {
            let names = missing.prefix(8).map(\.identity.name).joined(separator: ", ")
            findings.append(
                Finding(
                    .rotationBlocked, .notice, related: missing.map { Subject($0.identity) },
                    text: "the CA rotation is waiting for \(names)"
                        + (missing.count > 8 ? " and \(missing.count - 8) more" : ""),
                    advice: "kvctl certs"))
        }
        return findings
    }

    private func isUp(_ identity: Identity) -> Bool {
        controller.securityMembers.contains { $0.identity == identity && $0.isUp }
    }
}
