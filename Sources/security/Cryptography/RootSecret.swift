// The root secret from which CA keys are derived. Only controllers hold it.

import KVBase
import SecurityCore

/// Derives CAs from the root secret, which consists of one or more concatenated secrets, newest last. There are several
/// during a rotation to a CA with a new secret.
public enum RootSecret {
    public static let secretByteCount = 32

    public static func generate() -> Bytes { SecureRandom.bytes(secretByteCount) }

    /// Returns `authority` with its private key; nil if it is external, or not derived from any secret in `rootSecret`.
    public static func signer(for authority: CertificateAuthority, rootSecret: Bytes) -> Signer? {
        guard authority.number > 0, let known = Certificate(der: authority.certificate) else {
            return nil
        }
        return secrets(of: rootSecret).reversed().lazy
            .map { Signer(rootSecret: $0, number: authority.number) }
            .first { $0.certificate.publicKey == known.publicKey }
    }

    /// Returns the CA that currently issues certificates, with its key; nil if it is not derived from `rootSecret`.
    /// During a rotation it is cross-signed by the previous CA, for peers that trust only the previous CA.
    public static func signing(in state: SecurityState, rootSecret: Bytes) -> Signer? {
        guard let signing = state.signing, let signer = signer(for: signing, rootSecret: rootSecret)
        else {
            return nil
        }
        let former = state.authorities.lazy.filter { $0.phase == .leaving }
            .compactMap { Self.signer(for: $0, rootSecret: rootSecret) }.first
        return former.map { signer.crossSigned(by: $0) } ?? signer
    }

    /// Derives the CA with this number from the newest secret. Nil if the root secret is invalid.
    public static func newest(_ rootSecret: Bytes, number: UInt32) -> Signer? {
        secrets(of: rootSecret).last.map { Signer(rootSecret: $0, number: number) }
    }

    /// Drops the secrets from which no CA is derived, except the newest.
    public static func trimmed(_ rootSecret: Bytes, to authorities: [CertificateAuthority]) -> Bytes
    {
        let all = secrets(of: rootSecret)
        return all.enumerated().filter { index, secret in
            index == all.count - 1
                || authorities.contains { signer(for: $0, rootSecret: secret) != nil }
        }.flatMap(\.element)
    }

    /// Returns the root secret `own` plus each secret of `offered` from which one of `authorities` is derived. If any
    /// secret is added, the result is ordered by CA number, and a secret without a CA is kept only if it was the newest
    /// of `own`.
    public static func joined(
        _ own: Bytes, with offered: Bytes, for authorities: [CertificateAuthority]
    ) -> Bytes {
        let known = secrets(of: own)
        func rank(_ secret: Bytes) -> UInt32 {
            authorities.filter { signer(for: $0, rootSecret: secret) != nil }.map(\.number).max()
                ?? (secret == known.last ? .max : 0)
        }
        let new = secrets(of: offered).filter { !known.contains($0) && rank($0) > 0 }
        guard !new.isEmpty else { return own }
        let ranked = (known + new).map { (rank: rank($0), secret: $0) }.filter { $0.rank > 0 }
        return ranked.sorted { $0.rank < $1.rank }.flatMap(\.secret)
    }

    public static func isValid(_ rootSecret: Bytes) -> Bool {
        !rootSecret.isEmpty && rootSecret.count % secretByteCount == 0
    }

    private static func secrets(of rootSecret: Bytes) -> [Bytes] {
        guard isValid(rootSecret) else { return [] }
        return stride(from: 0, to: rootSecret.count, by: secretByteCount).map {
            Bytes(rootSecret[$0..<$0 + secretByteCount])
        }
    }
}
