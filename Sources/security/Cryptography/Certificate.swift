import COpenSSL
import Glibc
import KVBase
import SecurityCore

/// An X.509 certificate. It is immutable, and therefore thread-safe.
public final class Certificate: @unchecked Sendable {
    /// The underlying OpenSSL `X509`.
    let certificate: OpaquePointer
    public let der: Bytes
    /// The public key, as SubjectPublicKeyInfo in DER.
    public let publicKey: Bytes
    /// The identity in the certificate's `rangekeeper://` URI; nil unless there is exactly one such URI and it is
    /// valid. URIs of other schemes are ignored.
    public let identity: Identity?
    /// The DNS names and IP addresses among the subject alternative names, at which clients may reach the certificate's
    /// holder.
    public let hosts: [String]
    /// The serial number, or 0 if it does not fit into 64 bits. Serial numbers from the cluster's own CA always fit.
    public let serial: UInt64
    /// The validity period, in seconds since 1970.
    public let validity: ClosedRange<Int64>

    /// Takes ownership of an OpenSSL `X509`. Fails if its times are unreadable, or OpenSSL does not know its key type.
    init?(taking certificate: OpaquePointer) {
        self.certificate = certificate
        der = derBytes { i2d_X509(certificate, $0) }
        let names = Self.names(in: certificate)
        identity = Identity(among: names.uris)
        hosts = names.hosts
        var number: UInt64 = 0
        let isNumber = ASN1_INTEGER_get_uint64(&number, X509_get0_serialNumber(certificate)) == 1
        serial = isNumber ? number : 0
        ERR_clear_error()
        guard let key = X509_get0_pubkey(certificate),
            let start = Self.seconds(X509_get0_notBefore(certificate)),
            let end = Self.seconds(X509_get0_notAfter(certificate)), start <= end
        else {
            X509_free(certificate)
            return nil
        }
        publicKey = derBytes { i2d_PUBKEY(key, $0) }
        validity = start...end
    }

    deinit { X509_free(certificate) }

    public convenience init?(der: Bytes) {
        guard let certificate = readDER(der, { d2i_X509(nil, $0, $1) }, free: X509_free) else {
            return nil
        }
        self.init(taking: certificate)
    }

    /// Returns all certificates of a PEM file, ignoring other text; nil if any certificate cannot be read.
    public static func all(inPEM pem: Bytes) -> [Certificate]? {
        readPEM(pem) { source in
            var all: [Certificate] = []
            while let read = PEM_read_bio_X509(source, nil, nil, nil) {
                guard let certificate = Certificate(taking: read) else { return nil }
                all.append(certificate)
            }
            // The file is intact only if reading ended because no further certificate begins.
            return ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE ? all : nil
        }
    }

    public var pem: Bytes { PEM.write { PEM_write_bio_X509($0, certificate) } }

    var isAuthority: Bool { X509_check_ca(certificate) != 0 }

    /// Whether the certificate permits both client and server authentication.
    public var isForBothSides: Bool {
        [X509_PURPOSE_SSL_CLIENT, X509_PURPOSE_SSL_SERVER].allSatisfy {
            X509_check_purpose(certificate, $0, 0) == 1
        }
    }

    /// Whether `authority` signed this certificate. Validity periods are ignored.
    public func isSigned(by authority: Certificate) -> Bool {
        defer { ERR_clear_error() }
        return X509_check_issued(authority.certificate, certificate) == X509_V_OK
            && X509_verify(certificate, X509_get0_pubkey(authority.certificate)) == 1
    }

    /// Returns whether `signature` is a valid signature of `message` by this certificate's key.
    public func verifies(_ signature: Bytes, of message: Bytes) -> Bool {
        let context = checked(EVP_MD_CTX_new())
        defer { EVP_MD_CTX_free(context) }
        defer { ERR_clear_error() }
        let key = X509_get0_pubkey(certificate)
        return EVP_DigestVerifyInit(context, nil, digest(for: key), nil, key) == 1
            && EVP_DigestVerify(context, signature, signature.count, message, message.count) == 1
    }

    public var organizationalUnits: [String] { Self.organizationalUnits(in: certificate) }

    static func organizationalUnits(in certificate: OpaquePointer) -> [String] {
        let subject = X509_get_subject_name(certificate)
        return (0..<X509_NAME_entry_count(subject)).compactMap { index in
            let entry = X509_NAME_get_entry(subject, index)
            let isUnit =
                OBJ_obj2nid(X509_NAME_ENTRY_get_object(entry)) == NID_organizationalUnitName
            return isUnit ? text(X509_NAME_ENTRY_get_data(entry)) : nil
        }
    }

    static func identity(in certificate: OpaquePointer) -> Identity? {
        Identity(among: names(in: certificate).uris)
    }

    private static func seconds(_ time: UnsafePointer<ASN1_TIME>?) -> Int64? {
        var fields = tm()
        guard let time, ASN1_TIME_to_tm(time, &fields) == 1 else { return nil }
        return Int64(timegm(&fields))
    }

    private static func names(
        in certificate: OpaquePointer
    ) -> (uris: [String], hosts: [String]) {
        guard let names = X509_get_ext_d2i(certificate, NID_subject_alt_name, nil, nil) else {
            return ([], [])
        }
        let list = OpaquePointer(names)
        defer { GENERAL_NAMES_free(list) }
        var (uris, hosts): ([String], [String]) = ([], [])
        for index in 0..<OPENSSL_sk_num(list) {
            guard let value = OPENSSL_sk_value(list, index) else { continue }
            let name = value.assumingMemoryBound(to: GENERAL_NAME.self).pointee
            switch name.type {
            case GEN_URI: uris.append(text(name.d.uniformResourceIdentifier))
            case GEN_DNS: hosts.append(text(name.d.dNSName))
            case GEN_IPADD: hosts.append(address(name.d.iPAddress))
            default: break
            }
        }
        return (uris, hosts)
    }

    private static func bytes(_ string: UnsafePointer<ASN1_STRING>?) -> UnsafeBufferPointer<UInt8> {
        UnsafeBufferPointer(
            start: ASN1_STRING_get0_data(string), count: Int(ASN1_STRING_length(string)))
    }

    private static func text(_ string: UnsafePointer<ASN1_STRING>?) -> String {
        String(decoding: bytes(string), as: UTF8.self)
    }

    private static func address(_ string: UnsafePointer<ASN1_STRING>?) -> String {
        let bytes = bytes(string)
        var text = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
        let family = bytes.count == 4 ? AF_INET : AF_INET6
        guard [4, 16].contains(bytes.count),
            inet_ntop(family, bytes.baseAddress, &text, socklen_t(text.count)) != nil
        else { return "" }
        return text.withUnsafeBufferPointer { String(cString: $0.baseAddress!) }
    }
}
