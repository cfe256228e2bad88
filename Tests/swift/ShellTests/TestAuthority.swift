// Certificates for tests of connections.

import Cryptography
import Glibc
import KVBase
import RPC
import SecurityCore
import WireProtocol

/// The authority of a cluster; another `seed` is another cluster.
struct TestAuthority {
    let signer: Signer

    init(seed: UInt8 = 1) {
        signer = Signer(rootSecret: Bytes(repeating: seed, count: 32), number: 1)
    }

    /// What a member shows, and whom it trusts. Nil: it shows nothing.
    func context(
        _ side: TLSContext.Side, _ identity: Identity?, trusting others: TestAuthority? = nil
    ) throws(DatabaseError) -> TLSContext {
        let now = Int64(time(nil))
        let key = PrivateKey()
        let chain = identity.map {
            [
                signer.sign(
                    $0, publicKey: key.publicKey, serial: 1, validity: now - 3_600...now + 3_600),
                signer.certificate,
            ]
        }
        return try TLSContext(
            side, chain: chain ?? [], key: identity == nil ? nil : key,
            authorities: [(others ?? self).signer.certificate])
    }

    func accepts(_ identity: Identity) throws(DatabaseError) -> TLSContext {
        try context(.accepts(asks: true), identity)
    }
}

/// What one side of a test goes by: a member of the cluster, or nobody.
final class SideSecurity: ConnectionSecurity {
    let dialling: TLSContext?
    let accepting: TLSContext?
    var acceptsPlaintext = false
    var revoked: Set<Identity> = []

    init(_ authority: TestAuthority, _ identity: Identity?) throws(DatabaseError) {
        dialling = try authority.context(.dials, identity)
        accepting = try identity.map { (identity) throws(DatabaseError) in
            try authority.accepts(identity)
        }
    }

    func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError? {
        guard let identity = certificate?.identity else { return nil }
        if revoked.contains(identity) {
            return DatabaseError(.unauthenticated, "the certificate of \(identity) was revoked")
        }
        return hello.isProven(by: identity)
            ? nil : DatabaseError(.refused, "\(identity) is no \(hello.role) \(hello.name)")
    }
}
