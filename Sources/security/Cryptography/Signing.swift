import COpenSSL
import Glibc
import KVBase
import SecurityCore

/// A CA together with its private key.
public struct Signer: Sendable {
    public private(set) var certificate: Certificate
    private let key: PrivateKey
    private let name: String

    // From 2020 to 2120, so that a CA ends only by rotation, and never because a clock is wrong.
    private static let validity: ClosedRange<Int64> = 1_577_836_800...4_733_510_400

    /// Derives the cluster's CA of this number from the root secret. Every holder of the secret
    /// gets the same CA, whose certificates differ at most in their signature.
    public init(rootSecret: Bytes, number: UInt32) {
        let key = PrivateKey(derivedFrom: rootSecret, for: "rangekeeper authority \(number)")
        self.key = key
        name = "Rangekeeper authority \(number)"
        certificate = Self.make(
            .authority(name), serial: UInt64(number), publicKey: key.publicKey,
            validity: Self.validity, issuer: nil, key: key)
    }

    /// Returns this CA with a certificate signed by `former`, for peers that trust only `former`.
    public func crossSigned(by former: Signer) -> Signer {
        var crossSigned = self
        crossSigned.certificate = Self.make(
            .authority(name), serial: certificate.serial, publicKey: key.publicKey,
            validity: Self.validity, issuer: former.certificate, key: former.key)
        return crossSigned
    }

    /// Issues a certificate for `identity`. `publicKey` must be a valid SubjectPublicKeyInfo in DER, and `validity` is
    /// in seconds since 1970.
    public func sign(
        _ identity: Identity, publicKey: Bytes, serial: UInt64, validity: ClosedRange<Int64>
    ) -> Certificate {
        Self.make(
            .identity(identity), serial: serial, publicKey: publicKey, validity: validity,
            issuer: certificate, key: key)
    }

    /// Issues a certificate for clients that verify the host name or address. All `hosts` must satisfy `isHost`.
    public func sign(
        hosts: [String], publicKey: Bytes, serial: UInt64, validity: ClosedRange<Int64>
    ) -> Certificate {
        Self.make(
            .hosts(hosts), serial: serial, publicKey: publicKey, validity: validity,
            issuer: certificate, key: key)
    }

    /// Whether `text` is an address or a host name, whose first label may be `*`.
    public static func isHost(_ text: String) -> Bool {
        if isAddress(text) { return true }
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        return text.utf8.count <= 253
            && parts.enumerated().allSatisfy { index, part in
                index == 0 && part == "*" && parts.count > 2
                    || (1...63).contains(part.utf8.count)
                        && part.utf8.allSatisfy {
                            (0x30...0x39).contains($0) || (0x41...0x5A).contains($0)
                                || (0x61...0x7A).contains($0) || $0 == UInt8(ascii: "-")
                                || $0 == UInt8(ascii: "_")
                        }
            }
    }

    private static func isAddress(_ text: String) -> Bool {
        var address = in6_addr()
        return inet_pton(AF_INET, text, &address) == 1 || inet_pton(AF_INET6, text, &address) == 1
    }

    // MARK: Making

    private enum Subject {
        case authority(String)
        case identity(Identity)
        case hosts([String])
    }

    private static func make(
        _ subject: Subject, serial: UInt64, publicKey: Bytes, validity: ClosedRange<Int64>,
        issuer: Certificate?, key: PrivateKey
    ) -> Certificate {
        let made = checked(X509_new())
        let holder = checked(readDER(publicKey, { d2i_PUBKEY(nil, $0, $1) }, free: EVP_PKEY_free))
        defer { EVP_PKEY_free(holder) }
        var isMade =
            X509_set_version(made, Int(X509_VERSION_3)) == 1
            && ASN1_INTEGER_set_uint64(X509_get_serialNumber(made), serial) == 1
            && ASN1_TIME_set(X509_getm_notBefore(made), time_t(validity.lowerBound)) != nil
            && ASN1_TIME_set(X509_getm_notAfter(made), time_t(validity.upperBound)) != nil
            && X509_set_pubkey(made, holder) == 1
        let name = checked(X509_get_subject_name(made))
        var extensions: [(Int32, String)] = [(NID_subject_key_identifier, "hash")]
        if issuer != nil { extensions.append((NID_authority_key_identifier, "keyid:always")) }
        switch subject {
        case .authority(let text):
            isMade = isMade && setCommonName(text, of: name)
            extensions += [
                (NID_basic_constraints, "critical,CA:TRUE"),
                (NID_key_usage, "critical,keyCertSign,cRLSign"),
            ]
        case .identity(let identity):
            // Omit the common name, so that the URI is the only statement of identity.
            extensions += leaf + [(NID_subject_alt_name, "critical,URI:\(identity.uri)")]
        case .hosts(let hosts):
            precondition(!hosts.isEmpty && hosts.allSatisfy(isHost))
            let names = hosts.map { (isAddress($0) ? "IP:" : "DNS:") + $0 }
            extensions +=
                leaf + [(NID_subject_alt_name, "critical," + names.joined(separator: ","))]
        }
        let issuerName = issuer.map { X509_get_subject_name($0.certificate) } ?? name
        isMade = isMade && X509_set_issuer_name(made, issuerName) == 1
        for (kind, value) in extensions {
            isMade = isMade && add(kind, value, to: made, issuer: issuer?.certificate ?? made)
        }
        isMade = isMade && X509_sign(made, key.key, EVP_sha256()) > 0
        return checked(isMade ? Certificate(taking: made) : nil)
    }

    private static let leaf: [(Int32, String)] = [
        (NID_basic_constraints, "critical,CA:FALSE"),
        (NID_key_usage, "critical,digitalSignature"),
        (NID_ext_key_usage, "serverAuth,clientAuth"),
    ]

    private static func setCommonName(_ text: String, of name: OpaquePointer) -> Bool {
        X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_ASC, text, -1, -1, 0) == 1
    }

    private static func add(
        _ kind: Int32, _ value: String, to certificate: OpaquePointer, issuer: OpaquePointer
    ) -> Bool {
        var context = X509V3_CTX()
        rangekeeper_x509v3_start(&context, issuer, certificate)
        guard let made = X509V3_EXT_conf_nid(nil, &context, kind, value) else { return false }
        defer { X509_EXTENSION_free(made) }
        return X509_add_ext(certificate, made, -1) == 1
    }
}
