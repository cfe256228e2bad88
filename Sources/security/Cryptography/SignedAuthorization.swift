// Authentication for a daemon's restricted admin HTTP routes.
//
// The `Authorization` header holds a signature over method, path and time, and the signer's
// certificate. It needs no TLS or session and works with curl. An eavesdropper can replay the
// request for a minute.

import KVBase
import SecurityCore

/// Creates and verifies the value of the `Authorization` header.
public enum SignedAuthorization {
    private static let scheme = "Rangekeeper "
    /// The largest allowed difference, in seconds, between the time in the header and the verifier's clock. It covers
    /// clock skew and the time in transit.
    public static let secondsMax: UInt64 = 60

    /// Returns the header's value. `method` is in capitals, `path` excludes the query, and `now` is in seconds since
    /// 1970. `certificate` must belong to `key`.
    public static func make(
        _ method: String, _ path: String, _ certificate: Certificate, _ key: PrivateKey, now: UInt64
    ) -> String {
        var writer = ByteWriter()
        writer.write(now)
        writer.write(certificate.der)
        writer.write(key.sign(message(method, path, now)))
        var text: Bytes = []
        Base64.append(writer.take(), to: &text)
        return scheme + String(decoding: text, as: UTF8.self)
    }

    /// Verifies the header value `field`, and returns the signer's identity. Throws `.unauthenticated` with the cause
    /// unless the signature is recent and covers `method` and `path`, and the certificate is valid, from one of
    /// `issuers`, and not revoked in `state`. `now` is in seconds since 1970.
    public static func read(
        _ field: String, _ method: String, _ path: String, _ state: SecurityState,
        issuers: Issuers, now: UInt64
    ) throws(DatabaseError) -> Identity {
        func refuse(_ why: String) -> DatabaseError { DatabaseError(.unauthenticated, why) }
        guard field.hasPrefix(scheme),
            let bytes = Base64.decode(Bytes(field.dropFirst(scheme.count).utf8)),
            let (time, der, signature) = try? ByteReader.decode(
                bytes,
                { (reader) throws(DatabaseError) in
                    (try reader.readUInt64(), try reader.readBytes(), try reader.readBytes())
                }),
            let certificate = Certificate(der: der), let identity = certificate.identity
        else { throw refuse("invalid signed authorization header: use kvctl debug page") }
        guard max(time, now) - min(time, now) <= secondsMax else {
            throw refuse(
                "the request signature has expired or is not valid yet: try again, or synchronize the clocks"
            )
        }
        guard certificate.validity.contains(Int64(now)) else {
            throw refuse("the certificate of \(identity) has expired, or is not valid yet")
        }
        if let failure = issuers.verify(client: certificate, now: now) {
            throw refuse(
                failure.isUnknownIssuer
                    ? "the certificate of \(identity) was issued by an unknown CA, or by an"
                        + " intermediate CA missing from security.authorities"
                    : "the certificate of \(identity) is not accepted: \(failure)")
        }
        guard !state.isRevoked(certificate) else {
            throw refuse("the certificate of \(identity) was revoked")
        }
        guard certificate.verifies(signature, of: message(method, path, time)) else {
            throw refuse("authentication failed: the request signature is for another page")
        }
        return identity
    }

    /// Builds the signed message, with a prefix that nothing else signed by this key has.
    private static func message(_ method: String, _ path: String, _ time: UInt64) -> Bytes {
        Bytes("Rangekeeper page\n\(method) \(path)\n\(time)\n".utf8)
    }
}
