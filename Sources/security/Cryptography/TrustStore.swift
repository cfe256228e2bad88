// Certificate verification by OpenSSL: the same rules for TLS handshakes, renewed certificates and admin pages.

import COpenSSL

/// Restricts a shared external CA to one cluster: a certificate with an identity must have the cluster's name as an
/// organizational unit (OU) of its subject. The name is in the subject because release 0.3 ignores the subject, whereas
/// it would refuse a second URI.
public struct ClusterBinding: Sendable {
    let name: String
    let builtIn: [Certificate]

    /// Creates a binding to the cluster `name`. `builtIn` has the cluster's own CAs, which sign for no other cluster,
    /// so their certificates need no OU.
    public init(name: String, builtIn: [Certificate]) {
        self.name = name
        self.builtIn = builtIn
    }

    /// Whether the chain belongs to this cluster. `chain` is a verified `STACK_OF(X509)`, leaf first.
    fileprivate func allows(_ chain: OpaquePointer?) -> Bool {
        guard let leaf = OpaquePointer(OPENSSL_sk_value(chain, 0)),
            let anchor = OpaquePointer(OPENSSL_sk_value(chain, OPENSSL_sk_num(chain) - 1))
        else { return false }
        // A certificate without an identity grants nothing; its holder may still log in with a password.
        return Certificate.organizationalUnits(in: leaf).contains(name)
            || Certificate.identity(in: leaf) == nil
            || builtIn.contains { X509_cmp($0.certificate, anchor) == 0 }
    }
}

/// A set of trusted CAs. It is immutable, and therefore thread-safe.
public final class TrustStore: @unchecked Sendable {
    struct Failure: CustomStringConvertible {
        /// One of `X509_V_ERR_...`.
        let code: Int32

        var isUnknownIssuer: Bool { code == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY }

        var description: String {
            code == X509_V_ERR_APPLICATION_VERIFICATION
                ? "the certificate is not for this cluster: its subject has no OU that matches security.cluster"
                : String(cString: X509_verify_cert_error_string(Int(code)))
        }
    }

    /// The time at which all certificates of a chain must be valid.
    enum Time {
        case now
        case secondsSince1970(UInt64)
        case ignored
    }

    /// OpenSSL's `X509_STORE`. It points back at this object, which must outlive every use of it.
    let store: OpaquePointer
    private let cluster: ClusterBinding?

    /// The `ex_data` index at which `store` keeps its pointer to this object. OpenSSL reserves it for applications.
    private static let ownerIndex: Int32 = 0

    /// The minimum strength of keys and signatures that this system requires in handshakes.
    private static let securityLevel: Int32 = {
        let context = checked(SSL_CTX_new(TLS_method()))
        defer { SSL_CTX_free(context) }
        return SSL_CTX_get_security_level(context)
    }()

    /// Creates a store that trusts `authorities`. An intermediate CA among them is trusted without its root. With
    /// `cluster`, a chain must also satisfy that `ClusterBinding`.
    public init(_ authorities: [Certificate], cluster: ClusterBinding? = nil) {
        store = checked(X509_STORE_new())
        self.cluster = cluster
        X509_STORE_set_flags(store, UInt(X509_V_FLAG_PARTIAL_CHAIN))
        for authority in authorities { X509_STORE_add_cert(store, authority.certificate) }
        guard cluster != nil else { return }
        X509_STORE_set_ex_data(store, Self.ownerIndex, Unmanaged.passUnretained(self).toOpaque())
        X509_STORE_set_verify_cb(store) { isValid, check in
            guard isValid == 1, X509_STORE_CTX_get_error_depth(check) == 0 else { return isValid }
            let owner = X509_STORE_get_ex_data(
                X509_STORE_CTX_get0_store(check), TrustStore.ownerIndex)
            let cluster = Unmanaged<TrustStore>.fromOpaque(checked(owner)).takeUnretainedValue()
                .cluster
            if cluster?.allows(X509_STORE_CTX_get0_chain(check)) == true { return 1 }
            X509_STORE_CTX_set_error(check, X509_V_ERR_APPLICATION_VERIFICATION)
            return 0
        }
    }

    deinit { X509_STORE_free(store) }

    /// Verifies that a valid path leads from `certificate` to a trusted CA. Returns nil if so, and otherwise the
    /// reason. `intermediates` are not trusted by themselves. With `asClient`, the path must also permit client
    /// authentication.
    func verify(
        _ certificate: Certificate, intermediates: [Certificate], at time: Time,
        asClient: Bool = false
    ) -> Failure? {
        // OpenSSL only borrows these.
        defer { withExtendedLifetime((self, certificate, intermediates)) {} }
        let untrusted = checked(OPENSSL_sk_new_null())
        defer { OPENSSL_sk_free(untrusted) }
        for one in intermediates { OPENSSL_sk_push(untrusted, UnsafeRawPointer(one.certificate)) }
        let check = checked(X509_STORE_CTX_new())
        defer { X509_STORE_CTX_free(check) }
        defer { ERR_clear_error() }
        guard X509_STORE_CTX_init(check, store, certificate.certificate, untrusted) == 1,
            !asClient || X509_STORE_CTX_set_purpose(check, X509_PURPOSE_SSL_CLIENT) == 1
        else { return Failure(code: X509_V_ERR_UNSPECIFIED) }
        X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(check), Self.securityLevel)
        switch time {
        case .now: break
        case .secondsSince1970(let seconds):
            X509_STORE_CTX_set_time(check, 0, Int(clamping: seconds))
        case .ignored: X509_STORE_CTX_set_flags(check, UInt(X509_V_FLAG_NO_CHECK_TIME))
        }
        return X509_verify_cert(check) == 1 ? nil : Failure(code: X509_STORE_CTX_get_error(check))
    }
}
