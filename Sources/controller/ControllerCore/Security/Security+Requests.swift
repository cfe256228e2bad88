// What operators change: which connections the cluster takes, tokens, revocations, users.

import KVBase
import SecurityCore

extension Security {
    /// Applies an operator's security request to this state. If it is refused, throws an error with a message for the
    /// operator and changes nothing. `members` lists the daemons that the active controller knows.
    mutating func carryOut(
        _ request: SecurityRequest, _ members: [SecurityMember], at clock: UInt64
    ) throws(DatabaseError) {
        switch request {
        case .accept(let authority):
            guard let signing = state.signing ?? authority else {
                throw DatabaseError(.unavailable, "the CA has just become unavailable; retry")
            }
            try change { state in
                state.mode = .accept
                if state.signing == nil { state.authorities.append(signing) }
            }
        case .require(let names): try require(members, without: names, at: clock)
        case .open:
            guard state.mode != .require else {
                throw DatabaseError(
                    .refused,
                    "authentication cannot be disabled in one step, because daemons would refuse "
                        + "each other; first: kvctl security accept")
            }
            try change { ($0.mode, $0.dialsSecurely) = (.open, false) }
        case .issue(let grant): try issue(grant)
        case .withdraw(let number): try withdraw(number, at: clock)
        case .revoke(let identity):
            // A non-member that has a controller's name cannot be removed from the cluster.
            let isMember = members.contains { $0.identity == identity }
            guard identity.kind != .controller || !isMember else { throw stillMember(identity) }
            revoke(identity, at: clock)
        case .inherit(let revocations): try inherit(revocations)
        case .exchange(let authority, let lost): try begin(authority, lost)
        case .endExchange: try endExchange()
        case .change(let name, let change): try self.change(change, of: name)
        case .removeUser(let name):
            guard state.user(named: name) != nil else { throw Self.noUser(name) }
            try change { $0.users.removeAll { $0.name == name } }
            revokeUser(name, at: clock)
        }
    }

    // MARK: Connections

    /// Lists the daemons that would be cut off if authentication were required now, and why.
    public func cutOff(
        _ members: [SecurityMember], at clock: UInt64
    ) -> [(identity: Identity, reason: String)] {
        let present = members.filter(\.isUp)
        // For look-up only.
        let counts = Dictionary(present.map { ($0.identity, 1) }, uniquingKeysWith: +)
        return present.compactMap { member in
            let isShared = counts[member.identity, default: 0] > 1
            let reason =
                isShared
                ? "shares its name with another daemon: give each a unique name"
                : obstacle(member, at: clock)
            return reason.map { (member.identity, $0) }
        }
    }

    /// Checks a request to require authentication. Throws if certificates are not enabled, or if one of `names`, the
    /// daemons that may be cut off, is unknown. These checks also fail a dry run, which lists any other obstacle
    /// instead of failing.
    public func validateRequire(_ members: [SecurityMember], without names: [String])
        throws(DatabaseError)
    {
        guard state.mode != .open else {
            throw DatabaseError(
                .refused, "certificates are not enabled; run: kvctl security accept")
        }
        for name in names where !members.contains(where: { $0.identity.name == name }) {
            throw DatabaseError(.refused, "there is no daemon named \(name)")
        }
    }

    private mutating func require(
        _ members: [SecurityMember], without names: [String], at clock: UInt64
    ) throws(DatabaseError) {
        try validateRequire(members, without: names)
        let left = cutOff(members, at: clock).filter { !names.contains($0.identity.name) }
        guard left.isEmpty else {
            let list = left.map { "\($0.identity) (\($0.reason))" }.joined(separator: ", ")
            throw DatabaseError(
                .refused, "these daemons would be disconnected: \(list); see: kvctl security status"
            )
        }
        guard state.dialsSecurely else {
            throw DatabaseError(
                .refused,
                "not all daemons connect over TLS yet; they switch a few seconds after the last "
                    + "one gets a certificate; see: kvctl security status")
        }
        try change { $0.mode = .require }
    }

    // MARK: Tokens and certificates

    private mutating func issue(_ grant: JoinGrant) throws(DatabaseError) {
        guard let signing = state.signing else {
            throw DatabaseError(
                .refused, "certificates are not enabled; run: kvctl security accept")
        }
        guard signing.number > 0 else { throw Self.foreignAuthority }
        guard self.grant(grant.number) == nil else {
            throw DatabaseError(.refused, "a join token with this ID already exists")
        }
        guard tokens.count < Self.grantsMax else {
            throw DatabaseError(
                .refused,
                "the limit of \(tokens.count) join tokens is reached; tokens are deleted a week "
                    + "after they expire")
        }
        set(grant)
    }

    private mutating func withdraw(_ number: UInt64, at clock: UInt64) throws(DatabaseError) {
        guard var grant = grant(number) else {
            throw DatabaseError(
                .refused, "there is no join token \(hex(number)); see: kvctl certs list")
        }
        if let use = grant.use {
            throw DatabaseError(
                .refused,
                "the join token was used by \(use.identity): "
                    + Shell.kvctl("certs revoke", use.identity.kind.rawValue, use.identity.name))
        }
        grant.end = min(grant.end, clock)
        set(grant)
    }

    private func stillMember(_ identity: Identity) -> DatabaseError {
        let steps =
            "Remove it (\(Shell.kvctl("controller remove", identity.name)); if it is the only "
            + "one, see Runbooks/stolen-key.md) and retry"
        return DatabaseError(
            .refused,
            state.hasOperatorsAuthority
                ? "\(identity) is still a member. \(steps)"
                : "\(identity) holds the CA root secret and can sign any certificate. "
                    + "\(steps), then rotate the secret: kvctl certs rotate --new-root-secret")
    }

    /// Revokes all certificates of the identity, which also prevents their renewal.
    mutating func revoke(_ identity: Identity, at clock: UInt64) {
        let holder = certificate(of: identity)
        let through = max(clock, holder?.issuedAt ?? 0, revokedThrough(identity))
        if var holder {
            holder.revokedThrough = through
            set(holder)
        }
        // Revoke unknown identities too, since an operator's own CA may have signed for them.
        revoke(identity, through: through)
    }

    /// Adds the revocations that were restored from a lost cluster. They keep their original times, so that
    /// certificates issued since then stay valid.
    private mutating func inherit(_ revocations: [Revocation]) throws(DatabaseError) {
        var next = self
        for revocation in revocations {
            let identity = revocation.identity
            var through = revocation.through
            let holder = next.certificate(of: identity)
            // A daemon of this cluster only shares the name, even if it joined before the revocation.
            if let holder, identity.kind != .user {
                through = min(through, max(holder.issuedAt, 1) - 1)
            }
            guard through > next.revokedThrough(identity) else { continue }
            next.revoke(identity, through: through)
            guard var holder else { continue }
            holder.revokedThrough = through
            next.set(holder)
        }
        // Enforces the size limit.
        try change { $0.revocations = next.state.revocations }
        self = next
    }

    /// Revokes the certificates of a deleted user, who must lose access at once.
    private mutating func revokeUser(_ name: String, at clock: UInt64) {
        let identity = Identity(.user, name)
        guard var holder = certificate(of: identity), holder.isValid(at: clock) else { return }
        holder.revokedThrough = max(clock, holder.issuedAt)
        set(holder)
        revoke(identity, through: holder.revokedThrough)
    }

    /// Returns why the CA cannot be rotated now, or nil if it can. `lost` has the numbers of the CAs whose keys are
    /// lost.
    public func objectionToExchange(lost: Set<UInt32>) -> DatabaseError? {
        guard let signing = state.signing else {
            return DatabaseError(
                .refused, "there is no CA to rotate; run: kvctl security accept")
        }
        guard signing.number > 0 else { return Self.foreignAuthority }
        guard state.authorities.allSatisfy({ $0.phase == .signing || lost.contains($0.number) })
        else {
            return DatabaseError(
                .refused,
                "a CA rotation is in progress: kvctl certs list shows what it is waiting for")
        }
        return nil
    }

    private mutating func begin(
        _ authority: CertificateAuthority, _ lost: Set<UInt32>
    ) throws(DatabaseError) {
        if let objection = objectionToExchange(lost: lost) { throw objection }
        guard authority.number == nextAuthority else {
            throw DatabaseError(.unavailable, "another CA rotation has just begun; retry")
        }
        try change { state in
            // A CA that is still in the phase `coming` here was lost before it signed anything.
            state.authorities.removeAll { $0.phase == .coming }
            var next = authority
            if let index = state.authorities.firstIndex(where: {
                $0.phase == .signing && lost.contains($0.number)
            }) {
                // No certificates can be issued in the meantime, so there is nothing to wait for.
                (state.authorities[index].phase, next.phase) = (.leaving, .signing)
            }
            state.authorities.append(next)
        }
    }

    private mutating func endExchange() throws(DatabaseError) {
        guard state.authorities.contains(where: { $0.phase == .leaving }) else {
            throw DatabaseError(
                .refused,
                state.authorities.contains { $0.phase == .coming }
                    ? "the new CA is not signing yet: kvctl certs list shows what it is waiting for"
                    : "no CA rotation is in progress")
        }
        try change { $0.authorities.removeAll { $0.phase == .leaving } }
    }

    // MARK: Users

    private static func noUser(_ name: String) -> DatabaseError {
        DatabaseError(.refused, "there is no user \(name); see: kvctl user list")
    }

    private mutating func change(_ change: UserChange, of name: String) throws(DatabaseError) {
        let known = state.user(named: name)
        if change.isNew {
            guard known == nil else {
                throw DatabaseError(
                    .refused, "user \(name) already exists: " + Shell.kvctl("user set", name))
            }
            guard Identity.isValidName(name) else {
                throw DatabaseError(
                    .refused,
                    "a user name can have at most \(Limits.daemonNameBytesMax) characters: "
                        + "letters, digits, '-', '_', '.', '@' and '~'")
            }
        }
        guard var user = known ?? (change.isNew ? User(name: name) : nil) else {
            throw Self.noUser(name)
        }
        user.isEnabled = change.isEnabled ?? user.isEnabled
        if let role = change.role { user.role = role }
        for rule in change.rules {
            let index = user.rules.firstIndex {
                $0.pattern == rule.pattern && $0.scope == rule.scope
            }
            switch (index, rule.permissions.isEmpty) {
            case (let index?, true): user.rules.remove(at: index)
            case (let index?, false): user.rules[index] = rule
            case (nil, false): user.rules.append(rule)
            case (nil, true):
                throw DatabaseError(
                    .refused,
                    "\(name) has no permission rule for "
                        + "'\(String(decoding: rule.pattern.bytes, as: UTF8.self))'"
                        + (rule.scope == .everywhere ? "" : " with \(rule.scope.suffix)")
                        + (user.rules.contains { $0.pattern == rule.pattern }
                            ? "; --scope must match the rule's, as in kvctl user list" : "")
                )
            }
        }
        guard user.rules.count <= User.rulesMax else {
            throw DatabaseError(
                .refused, "a user can have at most \(User.rulesMax) permission rules")
        }
        switch change.password {
        case .kept: break
        case .only(let verifier): user.passwords = verifier.map { [$0] } ?? []
        case .beside(let verifier):
            user.passwords = user.passwords.suffix(User.passwordsMax - 1) + [verifier]
        case .newest: user.passwords = user.passwords.suffix(1)
        }
        let changed = user
        try self.change { state in
            if let index = state.users.firstIndex(where: { $0.name == name }) {
                state.users[index] = changed
            } else {
                state.users.append(changed)
                state.users.sort { $0.name < $1.name }
            }
        }
    }
}
