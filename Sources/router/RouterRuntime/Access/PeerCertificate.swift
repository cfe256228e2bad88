// An X.509 certificate as the connection core sees it.

import Cryptography
import KVBase
import RouterCore
import SecurityCore

struct PeerCertificate: ClientCertificate {
    private let certificate: Certificate

    init(_ certificate: Certificate) { self.certificate = certificate }

    var der: Bytes { certificate.der }
    var identity: Identity? { certificate.identity }
    var notAfter: Int64 { certificate.validity.upperBound }

    func isRevoked(in state: SecurityState) -> Bool { state.isRevoked(certificate) }

    func isSigned(by authority: Bytes) -> Bool {
        Certificate(der: authority).map(certificate.isSigned) ?? false
    }
}
