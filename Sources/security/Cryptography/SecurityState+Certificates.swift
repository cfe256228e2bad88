import SecurityCore

extension SecurityState {
    /// Returns the cluster's own CA that signed the certificate; nil if an external CA, or a CA that has been dropped,
    /// signed it.
    public func clustersAuthority(of certificate: Certificate) -> CertificateAuthority? {
        authorities.first {
            $0.number > 0 && Certificate(der: $0.certificate).map(certificate.isSigned) == true
        }
    }

    /// Returns when the certificate was issued, in milliseconds since 1970. The cluster's own certificates have that
    /// time in their serial number; for others, the start of validity is used.
    public func issueTime(of certificate: Certificate) -> UInt64 {
        clustersAuthority(of: certificate) == nil
            ? UInt64(clamping: certificate.validity.lowerBound) * 1_000
            : CertificateSerial.issuedAt(certificate.serial)
    }

    public func isRevoked(_ certificate: Certificate) -> Bool {
        // Most identities have no revocation, and cost no check of a signature.
        guard let identity = certificate.identity, isRevoked(identity, issuedAt: 0) else {
            return false
        }
        return isRevoked(identity, issuedAt: issueTime(of: certificate))
    }
}
