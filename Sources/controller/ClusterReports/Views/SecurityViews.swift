// The cluster's security as operators see it.

import AdminAPI
import ControllerCore
import KVBase
import SecurityCore

extension ObstacleView {
    init(_ obstacle: (identity: Identity, reason: String)) {
        self.init(
            kind: obstacle.identity.kind.rawValue, name: obstacle.identity.name,
            reason: obstacle.reason)
    }
}

extension UserView {
    public init(_ user: User) {
        let rules = user.rules.map {
            Rule(
                pattern: String(decoding: $0.pattern.bytes, as: UTF8.self),
                rights: $0.rights)
        }
        self.init(
            name: user.name, enabled: user.isEnabled, role: Nullable(user.role?.name), rules: rules,
            passwords: user.passwords.count)
    }
}

extension ClusterViews {
    public func security(
        strangers: [StrangerView], describe: (CertificateAuthority) -> AuthorityView
    ) -> SecurityView {
        let security = controller.security
        let state = controller.security.state
        let obstacles = security.cutOff(controller.securityMembers, at: wallClock)
        let admins = state.users.filter {
            $0.isEnabled && $0.role == .admin && !$0.passwords.isEmpty
        }
        let (summary, next) = words(state, obstacles.count)
        return SecurityView(
            mode: state.mode.name, dialsSecurely: state.dialsSecurely, summary: summary,
            next: Nullable(next), authorities: state.authorities.map(describe),
            obstacles: state.mode == .open ? [] : obstacles.map(ObstacleView.init),
            strangers: strangers, admins: admins.map(\.name))
    }

    private func words(_ state: SecurityState, _ obstacles: Int) -> (String, next: String?) {
        switch state.mode {
        case .open:
            return (
                "authentication is off; anyone on a daemon's host has full access, as do other hosts with security.mode = open",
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

    public func certificates(describe: (CertificateAuthority) -> AuthorityView) -> CertificatesView
    {
        let security = controller.security
        let known = security.certificates(inUseBy: controller.securityMembers)
        let others = controller.securityMembers.filter { member in
            !known.contains { $0.identity == member.identity }
        }.map { member in
            CertificateView(
                kind: member.identity.kind.rawValue, name: member.identity.name,
                issuedAt: Nullable(nil), until: Nullable(nil), authority: Nullable(nil),
                state: member.identity.kind == .controller && member.hasRootSecret
                    || member.isUp && !member.isPlain ? "own" : "none")
        }
        return CertificatesView(
            authorities: security.state.authorities.map(describe),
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

}
