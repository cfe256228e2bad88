// Whose signature counts where only a certificate is at hand, without its chain: on a connection that stands, or in a
// `PageProof`.

/// Goes by signatures alone, so that a clock that is wrong for a moment shuts nobody out for longer.
public struct Issuers: Sendable {
    /// The trusted authorities, and the known intermediates below them.
    public private(set) var current: [Certificate] = []
    /// Known ones that lead to no trusted authority any more.
    public private(set) var former: [Certificate] = []

    public init() {}

    /// Earlier ones are remembered: others keep their intermediate when this daemon gets another.
    public mutating func update(trusted: [Certificate], intermediates: [Certificate]) {
        var seen = Set(trusted.map(\.der))
        var rest = (former + current + intermediates.filter(\.isAuthority)).filter {
            seen.insert($0.der).inserted
        }
        var found = trusted
        while let place = rest.firstIndex(where: { found.contains(where: $0.isSigned) }) {
            found.append(rest.remove(at: place))
        }
        // One key may have several certificates, by the old authority and by the new.
        let keys = Set(found.map(\.publicKey))
        (current, former) = (found, rest.filter { !keys.contains($0.publicKey) })
    }

    /// When it ends, or an authority above it if that is earlier: in seconds since 1970.
    public func end(of certificate: Certificate) -> Int64 {
        var (last, end) = (certificate, certificate.validity.upperBound)
        var rest = current.sorted { $0.validity.upperBound > $1.validity.upperBound }
        while !last.isSigned(by: last), let place = rest.firstIndex(where: last.isSigned) {
            last = rest.remove(at: place)
            end = min(end, last.validity.upperBound)
        }
        return end
    }
}
