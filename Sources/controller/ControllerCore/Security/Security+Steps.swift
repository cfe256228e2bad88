// The automatic steps of a security change, each taken once all daemons are ready: the switch to
// TLS, and the rotation from one CA to the next.

import KVBase
import SecurityCore

extension Security {
    enum Step: Hashable, Sendable {
        /// All daemons start to connect with TLS.
        case dialSecurely
        /// The new CA starts to sign.
        case sign
        /// The old CA is dropped, because none of its certificates is in use.
        case drop
    }

    /// Returns why a running daemon is not ready for the next automatic step (the switch to TLS, or a phase of a CA
    /// rotation), or would be cut off if authentication were required. Returns nil if it is ready.
    public func obstacle(_ member: SecurityMember, at clock: UInt64) -> String? {
        let isProven = !member.isPlain || member.identity.kind == .node && member.takesTLS
        if member.identity.kind == .controller {
            if !member.hasRootSecret { return "has not received the CA root secret yet" }
        } else if !isProven, !state.hasOperatorsAuthority,
            certificate(of: member.identity)?.isValid(at: clock) != true
        {
            return "has no certificate yet"
        }
        if member.adoptedState < state.number {
            return "has not received the latest security state yet"
        }
        if !member.takesTLS { return "does not accept TLS yet" }
        return state.dialsSecurely && member.isPlain ? "does not connect over TLS yet" : nil
    }

    /// Returns the certificate records that a CA rotation must take into account. It omits running controllers that
    /// have the CA root secret, because they sign their own certificates and never renew the one on record.
    public func certificates(inUseBy members: [SecurityMember]) -> [CertificateHolder] {
        let signers = members.filter {
            $0.identity.kind == .controller && $0.isUp && $0.hasRootSecret
        }
        .map(\.identity)
        return certificates.filter { $0.isRevoked || !signers.contains($0.identity) }
    }

    /// Returns the daemons and users that a CA rotation is waiting for, each with the reason: daemons that are not
    /// ready, and later the holders of valid certificates from the old CA. Empty if no rotation is in progress. A
    /// daemon that misses the first phase trusts the new CA because the old CA vouches for it.
    public func missing(
        _ members: [SecurityMember], at clock: UInt64
    ) -> [(identity: Identity, reason: String)] {
        guard state.authorities.contains(where: { $0.phase != .signing }) else { return [] }
        let leaving = Set(state.authorities.filter { $0.phase == .leaving }.map(\.number))
        let present = Set(members.filter(\.isUp).map(\.identity))
        let behind = certificates(inUseBy: members).filter {
            $0.isValid(at: clock) && leaving.contains($0.authority)
        }
        return cutOff(members, at: clock)
            + behind.map { holder in
                let reason =
                    holder.identity.kind == .user
                    ? "has a login from the previous CA, which expires within 12 h"
                    : present.contains(holder.identity)
                        ? "is renewing its certificate"
                        : "is not connected: start it; if it is permanently lost: "
                            + Shell.kvctl(
                                "certs revoke", holder.identity.kind.rawValue, holder.identity.name)
                return (identity: holder.identity, reason: reason)
            }
    }

    /// Returns the next step of the switch to TLS or of a CA rotation, or nil unless all daemons are ready for one.
    func step(for members: [SecurityMember], at clock: UInt64) -> Step? {
        guard state.signing != nil, !members.isEmpty else { return nil }
        if state.mode == .accept, !state.dialsSecurely {
            return cutOff(members, at: clock).isEmpty ? .dialSecurely : nil
        }
        guard missing(members, at: clock).isEmpty else { return nil }
        return state.authorities.contains { $0.phase == .coming }
            ? .sign : state.authorities.contains { $0.phase == .leaving } ? .drop : nil
    }

    mutating func apply(_ step: Step) throws(DatabaseError) {
        try change { state in
            switch step {
            case .dialSecurely: state.dialsSecurely = true
            case .sign:
                for index in state.authorities.indices {
                    switch state.authorities[index].phase {
                    case .coming: state.authorities[index].phase = .signing
                    case .signing: state.authorities[index].phase = .leaving
                    case .leaving: break
                    }
                }
            case .drop: state.authorities.removeAll { $0.phase == .leaving }
            }
        }
    }
}
