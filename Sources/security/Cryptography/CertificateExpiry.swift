import COpenSSL
import Glibc
import KVBase

/// Reads the expiry of certificates (RFC 5280, section 4.1.2.5) with OpenSSL.
public enum CertificateExpiry {
    /// Returns the earliest expiry time of the certificates in a PEM file, in seconds since 1970. Returns nil if the
    /// file has no certificate, or an expiry time cannot be read.
    public static func earliest(pem: Bytes) -> Int64? {
        readPEM(pem) { source in
            var earliest: Int64?
            while let certificate = PEM_read_bio_X509(source, nil, nil, nil) {
                defer { X509_free(certificate) }
                guard let end = end(of: certificate) else { return nil }
                earliest = min(earliest ?? end, end)
            }
            return earliest
        }
    }

    private static func end(of certificate: OpaquePointer) -> Int64? {
        var fields = tm()
        guard let time = X509_get0_notAfter(certificate), ASN1_TIME_to_tm(time, &fields) == 1
        else { return nil }
        return Int64(timegm(&fields))
    }
}
