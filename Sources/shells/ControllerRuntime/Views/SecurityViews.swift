// The cluster's security as operators see it.

import ControllerCore
import Cryptography
import KVBase
import SecurityCore

struct AuthorityView: Encodable {
    /// 0 for one of the operator's own.
    var number: UInt32
    /// `coming`, `signing` or `leaving`.
    var phase: String
    /// SHA-256 of its public key, in hexadecimal.
    var fingerprint: String
    /// PEM.
    var certificate: String

    init(_ authority: Authority) {
        let known = Certificate(der: authority.certificate)
        number = authority.number
        phase = "\(authority.phase)"
        fingerprint = known.map { HexText.encode(SHA256.digest($0.publicKey)) } ?? ""
        certificate = known.map { String(decoding: $0.pem, as: UTF8.self) } ?? ""
    }
}

/// Somebody who is in the way, or would be cut off.
struct ObstacleView: Encodable {
    /// `node`, `router`, `controller` or `user`.
    var kind: String
    var name: String
    var reason: String

    init(_ obstacle: (identity: Identity, reason: String)) {
        kind = obstacle.identity.kind.rawValue
        name = obstacle.identity.name
        reason = obstacle.reason
    }
}

/// Somebody who came without proof.
struct StrangerView: Encodable {
    /// As it introduced itself.
    var name: String
    var host: String
    /// In milliseconds since 1970.
    var lastSeen: UInt64
}

/// The answer of `security.status`, and of a dry run of `security.require`.
struct SecurityView: Encodable {
    /// `open`, `accept` or `require`.
    var mode: String
    /// Daemons dial each other by TLS.
    var dialsSecurely: Bool
    /// In one sentence.
    var summary: String
    /// The command that comes next; null when there is none.
    var next: Nullable<String>
    var authorities: [AuthorityView]
    /// That `kvctl certs rotate` would bring; left out during an exchange, and without the seal.
    var nextAuthority: AuthorityView?
    /// Who would be cut off if proof were required now.
    var obstacles: [ObstacleView]
    /// Who came to the acting controller without proof in the last 24 h, since it acts. No daemons that prove by now
    /// who they are.
    var strangers: [StrangerView]
    /// Users with the role admin who can log in.
    var admins: [String]
}

struct CertificateView: Encodable {
    var kind: String
    var name: String
    /// In milliseconds since 1970; null for controllers, who sign for themselves.
    var issuedAt: Nullable<UInt64>
    var until: Nullable<UInt64>
    var authority: Nullable<UInt32>
    /// `good`, `ended`, `revoked`, `none` or `own`.
    var state: String
}

struct JoinTokenView: Encodable {
    /// 16 hexadecimal digits.
    var number: String
    var kind: String
    /// Null: whoever has a name that is free.
    var name: Nullable<String>
    var until: UInt64
    /// Null while it was not used.
    var usedBy: Nullable<String>
}

/// The answer of `certs`.
struct CertificatesView: Encodable {
    var authorities: [AuthorityView]
    var certificates: [CertificateView]
    var tokens: [JoinTokenView]
    /// Who keeps the exchange of the authority from going on.
    var missing: [ObstacleView]
}

struct UserView: Encodable {
    struct Rule: Encodable {
        var pattern: String
        /// Such as `read,write`, or `all`.
        var rights: String
    }

    var name: String
    var enabled: Bool
    /// Null: nothing but tables.
    var role: Nullable<String>
    var rules: [Rule]
    /// How many are good.
    var passwords: Int

    init(_ user: User) {
        name = user.name
        enabled = user.isEnabled
        role = Nullable(user.role?.name)
        rules = user.rules.map {
            Rule(
                pattern: String(decoding: $0.pattern.bytes, as: UTF8.self), rights: $0.rights.text)
        }
        passwords = user.passwords.count
    }
}

struct UsersView: Encodable {
    var users: [UserView]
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

    /// A daemon renews its certificate after 10 to 15 of its 30 days.
    private static let renewalPatience: UInt64 = 10 * 86_400_000

    func securityFindings(canSign: Bool) -> [FindingView] {
        let security = controller.security
        let state = security.state
        var findings: [FindingView] = []
        func add(_ code: String, _ severity: String, _ text: String, _ advice: String) {
            findings.append(
                FindingView(code: code, severity: severity, text: text, advice: advice))
        }
        if controller.securityInForce.mode == .open {
            add(
                "RK070", "notice",
                "authentication is off: anyone who can reach a port of the cluster has full access",
                "kvctl security accept")
        }
        for (identity, address) in controller.rivals(now: now) {
            add(
                "RK071", "warning",
                "\(address) asks for a certificate of \(identity), which another machine has",
                "if \(address) is the right one: kvctl join-token --role \(identity.kind.rawValue) --name "
                    + "\(Shell.quote(identity.name)); else find out what runs there")
        }
        for holder in security.certificates(inUseBy: controller.securityMembers)
        where holder.identity.kind != .user && !holder.isRevoked
            && holder.end < wallClock + Self.renewalPatience && isUp(holder.identity)
        {
            let hours = (holder.end - min(holder.end, wallClock)) / 3_600_000
            add(
                "RK072", "warning",
                "\(holder.identity) has not renewed its certificate, which "
                    + (hours == 0 ? "has expired" : "expires in \(hours / 24) d \(hours % 24) h"),
                "see its log: journalctl -p warning")
        }
        if let signing = state.signing, signing.number > 0, !canSign {
            add(
                "RK073", "warning",
                "the active controller lacks the CA root secret and cannot issue certificates",
                "start a controller that has it; if it is lost: kvctl certs rotate --new-seal"
            )
        }
        let missing = security.missing(controller.securityMembers, at: wallClock)
        if !missing.isEmpty, controller.isExchangeLate(now: now) {
            let names = missing.prefix(8).map(\.identity.name).joined(separator: ", ")
            add(
                "RK074", "notice",
                "the CA rotation is waiting for \(names)"
                    + (missing.count > 8 ? " and \(missing.count - 8) more" : ""), "kvctl certs")
        }
        return findings
    }

    private func isUp(_ identity: Identity) -> Bool {
        controller.securityMembers.contains { $0.identity == identity && $0.isUp }
    }
}
