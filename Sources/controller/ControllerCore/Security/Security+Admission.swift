// Decides who gets a certificate. A token and a name belong to one key: a repeated request with
// that key always succeeds, and any other requester is told who holds the name.

import KVBase
import SecurityCore

extension Security {
    /// Checks a certificate request and records the certificate. `isKnown` means that a node or controller of
    /// this name is a cluster member. Throws `.unauthenticated` without proof of identity, `.refused` if the
    /// requester is not entitled, and `.unavailable` if a retry may succeed.
    mutating func admit(
        _ request: CertificateRequest, isKnown: Bool, at clock: UInt64
    ) throws(DatabaseError) -> CertificateGrant {
        guard let signing = state.signing else {
            throw DatabaseError(
                .unavailable, "certificates are not enabled; run: kvctl security accept")
        }
        guard signing.number > 0 else { throw Self.foreignAuthority }
        let identity = request.identity
        let holder = certificate(of: identity)
        guard identity.kind == .user || holder?.isRevoked != true || request.isByToken else {
            throw Self.revoked(identity)
        }
        // A removed controller must not regain admin rights with its key. One that joins by token
        // is not a member yet.
        guard identity.kind != .controller || isKnown || request.isByToken else {
            throw DatabaseError(
                .refused,
                "\(identity) does not belong to this cluster: \(Self.readmissionAdvice(identity))")
        }
        switch request.proof {
        case .token(let number, let secretHash):
            try redeem(number, secretHash, request, holder, isKnown: isKnown, at: clock)
        case .password(let verifier):
            guard identity.kind == .user, let user = state.user(named: identity.name),
                user.isEnabled, user.passwords.contains(verifier)
            else { throw DatabaseError(.unauthenticated, "user or password is wrong") }
        case .renewal(let issuedAt):
            try checkRenewal(request, holder, issuedAt)
        case .membership:
            try checkMembership(request, holder)
        }
        return issue(to: request, holder, signing, at: clock)
    }

    /// Returns whether `request` asks for a certificate under the name of a daemon that already has an unrevoked
    /// certificate for a different key.
    func isRival(_ request: CertificateRequest) -> Bool {
        guard request.identity.kind != .user, let holder = certificate(of: request.identity) else {
            return false
        }
        return !holder.isRevoked && holder.key != request.key
    }

    static let foreignAuthority = DatabaseError(
        .refused,
        "this cluster uses an external CA and does not issue certificates"
    )

    private static func revoked(_ identity: Identity) -> DatabaseError {
        DatabaseError(
            .refused, "the certificates of \(identity) were revoked: \(readmissionAdvice(identity))"
        )
    }

    private static func readmissionAdvice(_ identity: Identity) -> String {
        identity.kind == .user
            ? "log in again: " + Shell.kvctl("user login", identity.name)
            : "to readmit it: kvctl join-token create --role \(identity.kind.rawValue) --name "
                + Shell.quote(identity.name)
    }

    // MARK: Proofs

    private mutating func redeem(
        _ number: UInt64, _ secretHash: Bytes, _ request: CertificateRequest,
        _ holder: CertificateHolder?, isKnown: Bool, at clock: UInt64
    ) throws(DatabaseError) {
        let identity = request.identity
        guard var grant = grant(number), grant.secretHash == secretHash else {
            throw DatabaseError(
                .unauthenticated,
                "the join token is unknown or has expired: create one with kvctl join-token create")
        }
        if let use = grant.use {
            guard use.identity == identity, use.key == request.key else {
                throw DatabaseError(
                    .refused,
                    "the join token was used by \(use.identity) \(Self.since(use.at, clock)), and "
                        + "is single-use: create another with kvctl join-token create")
            }
            guard use.at > revokedThrough(identity) else {
                throw DatabaseError(
                    .refused,
                    "\(identity) joined with this token and has since been revoked: "
                        + Self.readmissionAdvice(identity))
            }
            return
        }
        guard clock < grant.end else {
            throw DatabaseError(
                .refused,
                "the join token expired \(Self.since(grant.end, clock)): create one with kvctl "
                    + "join-token create"
            )
        }
        guard grant.kind == identity.kind else {
            throw DatabaseError(
                .refused,
                "the join token is for a \(grant.kind.rawValue), not for a \(identity.kind.rawValue)"
            )
        }
        if let name = grant.name, name != identity.name {
            throw DatabaseError(
                .refused, "the join token is for \(name), not for \(identity.name)")
        }
        if grant.name == nil {
            let isTaken = holder.map { !$0.isRevoked && $0.key != request.key }
            let isNamed = identity.kind == .node && isKnown && !request.isPresent
            guard !(isTaken ?? isNamed) else {
                throw DatabaseError(
                    .refused,
                    "\(identity) already exists. Choose another name; or if this machine replaces "
                        + "it: kvctl join-token create --role \(identity.kind.rawValue) --name "
                        + "\(Shell.quote(identity.name))"
                )
            }
        }
        // Issue above any revocation, as the former holder may have been admitted by a fast clock.
        grant.use = .init(
            identity: identity, key: request.key, at: nextIssue(to: identity, at: clock))
        set(grant)
    }

    /// Throws unless the requester may renew its certificate. If the metadata has no record of the requester (`holder`
    /// is nil), as after a metadata restore, an unrevoked certificate alone is accepted, except from a controller.
    private func checkRenewal(
        _ request: CertificateRequest, _ holder: CertificateHolder?, _ issuedAt: UInt64?
    ) throws(DatabaseError) {
        let identity = request.identity
        guard identity.kind != .user else {
            throw DatabaseError(
                .refused, "user certificates cannot be renewed: \(Self.readmissionAdvice(identity))"
            )
        }
        guard let holder else {
            // A controller with the root secret signs for itself, so a controller certificate with
            // an unknown key may come from a stolen secret.
            guard let issuedAt, identity.kind != .controller else {
                throw DatabaseError(
                    .unauthenticated,
                    "\(identity) is not known to this cluster: \(Self.readmissionAdvice(identity))")
            }
            guard !state.isRevoked(identity, issuedAt: issuedAt) else {
                throw Self.revoked(identity)
            }
            return
        }
        guard holder.key == request.key else { throw Self.heldByAnother(identity) }
    }

    private func checkMembership(
        _ request: CertificateRequest, _ holder: CertificateHolder?
    ) throws(DatabaseError) {
        let identity = request.identity
        guard state.mode == .accept, identity.kind != .user else {
            throw DatabaseError(
                .refused, "\(identity) needs a join token: \(Self.readmissionAdvice(identity))")
        }
        if let holder, holder.key != request.key { throw Self.heldByAnother(identity) }
        guard holder != nil || revokedThrough(identity) == 0 else { throw Self.revoked(identity) }
        guard holder != nil || request.isPresent else {
            throw DatabaseError(
                .refused,
                "no \(identity) is connected from \(request.address), or another one of that name "
                    + "is connected too: give each a unique name; \(Self.readmissionAdvice(identity))"
            )
        }
    }

    private static func heldByAnother(_ identity: Identity) -> DatabaseError {
        DatabaseError(
            .refused,
            "another machine has the certificates of \(identity). If both are to stay, give one "
                + "of them another name; if this one replaces it: kvctl join-token create --role "
                + "\(identity.kind.rawValue) --name \(Shell.quote(identity.name))"
        )
    }

    // MARK: The certificate

    private mutating func issue(
        to request: CertificateRequest, _ holder: CertificateHolder?,
        _ signing: CertificateAuthority,
        at clock: UInt64
    ) -> CertificateGrant {
        let identity = request.identity
        let life = identity.kind == .user ? Self.userLife : Self.daemonLife
        var next = CertificateHolder(
            identity: identity, key: request.key, issuedAt: nextIssue(to: identity, at: clock),
            end: clock + life, authority: signing.number)
        next.revokedThrough = revokedThrough(identity)
        if let holder, identity.kind != .user, holder.key != request.key, !holder.isRevoked {
            // Revoke the name's former holder.
            next.revokedThrough = holder.issuedAt
            revoke(identity, through: holder.issuedAt)
        }
        set(next)
        return CertificateGrant(
            identity: identity, authority: signing.number, issuedAt: next.issuedAt,
            validity: Int64(clock - min(clock, Self.clockSlack)) / 1_000...Int64(next.end) / 1_000)
    }

    /// Returns the issue time for the identity's next certificate: `clock`, or later if that is needed to exceed its
    /// previous issue and revocation times despite clock skew.
    private func nextIssue(to identity: Identity, at clock: UInt64) -> UInt64 {
        max(clock, max(certificate(of: identity)?.issuedAt ?? 0, revokedThrough(identity)) + 1)
    }

    /// Formats how long before `clock` the `time` was, as in `12 min ago`. Both are in milliseconds.
    static func since(_ time: UInt64, _ clock: UInt64) -> String {
        let minutes = (clock - min(clock, time)) / 60_000
        switch minutes {
        case 0: return "just now"
        case ..<120: return "\(minutes) min ago"
        case ..<2_880: return "\(minutes / 60) h ago"
        default: return "\(minutes / 1_440) d ago"
        }
    }
}

extension CertificateRequest {
    fileprivate var isByToken: Bool {
        if case .token = proof { true } else { false }
    }
}
