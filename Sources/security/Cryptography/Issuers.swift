// The CAs that a daemon knows, for certificates that come without their chain: on an open connection, or in a
// `SignedAuthorization`.

/// The CAs that a daemon knows. `current` and `former` ignore validity periods, so a clock that is
/// briefly wrong has no lasting effect.
public struct Issuers: Sendable {
    /// The trusted CAs, and the known intermediate CAs that chain to one of them.
    public private(set) var current: [Certificate] = []
    /// The known CAs from which no chain leads to a trusted CA any more.
    public private(set) var former: [Certificate] = []
    private var trust = TrustStore([])

    public init(trusted: [Certificate] = []) { update(trusted: trusted, intermediates: []) }

    /// Replaces the trusted CAs and adds intermediates. Earlier intermediates are retained, because other daemons may
    /// still use them.
    public mutating func update(
        trusted: [Certificate], intermediates: [Certificate], cluster: ClusterBinding? = nil
    ) {
        trust = TrustStore(trusted, cluster: cluster)
        var seen = Set(trusted.map(\.der))
        let rest = (former + current + intermediates.filter(\.isAuthority)).filter {
            seen.insert($0.der).inserted
        }
        let found =
            trusted + rest.filter { trust.verify($0, intermediates: rest, at: .ignored) == nil }
        // One key may have several certificates, by the old authority and by the new.
        let keys = Set(found.map(\.publicKey))
        (current, former) = (found, rest.filter { !keys.contains($0.publicKey) })
    }

    /// Returns why a TLS handshake would reject this client certificate, or nil. `now` is in seconds since 1970.
    func verify(client certificate: Certificate, now: UInt64) -> TrustStore.Failure? {
        trust.verify(
            certificate, intermediates: current, at: .secondsSince1970(now), asClient: true)
    }

    /// The earliest expiry of the certificate and the CAs above it, in seconds since 1970.
    public func end(of certificate: Certificate) -> Int64 {
        var (last, end) = (certificate, certificate.validity.upperBound)
        var rest = current.sorted { $0.validity.upperBound > $1.validity.upperBound }
        while !last.isSigned(by: last), let index = rest.firstIndex(where: last.isSigned) {
            last = rest.remove(at: index)
            end = min(end, last.validity.upperBound)
        }
        return end
    }
}
