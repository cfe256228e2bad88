// What the cluster's security does by itself, each step once all daemons are ready for it: they change over to TLS, and
// from one authority to the next.

import KVBase
import SecurityCore

extension Security {
    enum Step: Hashable, Sendable {
        /// All dial by TLS.
        case dialSecurely
        /// The authority that comes signs from now on.
        case sign
        /// Nobody has a certificate of the authority that leaves.
        case drop
    }

    /// Why a daemon that runs keeps the cluster from its next step, or would be cut off if proof were required; nil
    /// when it does not.
    public func obstacle(_ member: SecurityMember, at clock: UInt64) -> String? {
        let isProven = !member.isPlain || member.identity.kind == .node && member.takesTLS
        if member.identity.kind == .controller {
            if !member.hasSeal { return "has not received the CA root secret yet" }
        } else if !isProven, !state.hasOperatorsAuthority,
            certificate(of: member.identity)?.isValid(at: clock) != true
        {
            return "has no certificate yet"
        }
        if member.taken < state.number { return "has not received the latest security state yet" }
        if !member.takesTLS { return "does not accept TLS yet" }
        return state.dialsSecurely && member.isPlain ? "does not connect over TLS yet" : nil
    }

    /// A controller that runs with the seal signs for itself, and never renews the certificate that it joined with.
    public func certificates(inUseBy members: [SecurityMember]) -> [CertificateHolder] {
        let signers = members.filter { $0.identity.kind == .controller && $0.isUp && $0.hasSeal }
            .map(\.identity)
        return certificates.filter { $0.isRevoked || !signers.contains($0.identity) }
    }

    /// Whom an exchange of the authority waits for: daemons that are not ready, and then whoever has a certificate of the
    /// authority that leaves. One that is away for the first part learns of the next authority by the word of the one before.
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

    /// The next step, when all are ready for it.
    func step(for members: [SecurityMember], at clock: UInt64) -> Step? {
        guard state.signing != nil, !members.isEmpty else { return nil }
        if state.mode == .accept, !state.dialsSecurely {
            return cutOff(members, at: clock).isEmpty ? .dialSecurely : nil
        }
        guard missing(members, at: clock).isEmpty else { return nil }
        return state.authorities.contains { $0.phase == .coming }
            ? .sign : state.authorities.contains { $0.phase == .leaving } ? .drop : nil
    }

    mutating func take(_ step: Step) throws(DatabaseError) {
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
