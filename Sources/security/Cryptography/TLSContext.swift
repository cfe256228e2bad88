import COpenSSL
import KVBase

/// A TLS configuration. It is immutable and thread-safe, so new certificates need a new context.
public final class TLSContext: @unchecked Sendable {
    public enum Side: Sendable {
        case dials
        /// A client that accepts any server without authenticating it, in order to inspect the server's certificate.
        case dialsAnybody
        /// A server. With `asks`, it requests an optional client certificate, and the caller decides about clients
        /// without one.
        case accepts(asks: Bool)
    }

    /// A TLS protocol version. The raw values are its spellings in settings.
    public enum Version: String, CaseIterable, Sendable {
        case tls12 = "1.2"
        case tls13 = "1.3"
    }

    let context: OpaquePointer
    private let trust: TrustStore
    let side: Side
    let checksPeer: Bool
    let fingerprint: Bytes?
    let host: String?

    /// Creates the configuration for one side of a connection. `chain` starts with this side's certificate; a client
    /// may omit `chain` and `key`.
    ///
    /// The peer's certificate must be signed by one of `authorities` or, if `fingerprint` is set, by the CA in the
    /// peer's chain whose public key has that SHA-256. The certificate must also name `host`; if `host` is nil, the
    /// caller checks the peer's identity instead.
    ///
    /// Throws `.invalidRequest` if the key and the certificate do not match.
    public init(
        _ side: Side, chain: [Certificate], key: PrivateKey?, authorities: [Certificate],
        fingerprint: Bytes? = nil, host: String? = nil, cluster: ClusterBinding? = nil,
        minimumVersion: Version = .tls13
    ) throws(DatabaseError) {
        ERR_clear_error()
        let method =
            switch side {
            case .dials, .dialsAnybody: TLS_client_method()
            case .accepts: TLS_server_method()
            }
        context = checked(SSL_CTX_new(method))
        self.side = side
        self.fingerprint = fingerprint
        self.host = host
        trust = TrustStore(authorities, cluster: cluster)
        guard rangekeeper_tls_configure(context) == 1,
            minimumVersion == .tls13 || rangekeeper_tls_allow_1_2(context) == 1
        else {
            fatalError("OpenSSL: \(openSSLReason())")
        }
        TLSWire.observeMessages(of: context)
        SSL_CTX_set1_cert_store(context, trust.store)
        checksPeer =
            switch side {
            case .dials: fingerprint == nil
            case .dialsAnybody: false
            case .accepts(let asks): asks
            }
        SSL_CTX_set_verify(context, checksPeer ? SSL_VERIFY_PEER : SSL_VERIFY_NONE, nil)
        guard let own = chain.first, let key else { return }
        guard SSL_CTX_use_certificate(context, own.certificate) == 1,
            SSL_CTX_use_PrivateKey(context, key.key) == 1,
            SSL_CTX_check_private_key(context) == 1
        else {
            throw DatabaseError(
                .invalidRequest, "the certificate and key do not match: \(openSSLReason())")
        }
        for further in chain.dropFirst() {
            // The context keeps it, and frees it.
            X509_up_ref(further.certificate)
            guard
                SSL_CTX_ctrl(
                    context, SSL_CTRL_EXTRA_CHAIN_CERT, 0,
                    UnsafeMutableRawPointer(further.certificate)) == 1
            else { fatalError("OpenSSL: \(openSSLReason())") }
        }
    }

    deinit { SSL_CTX_free(context) }

    /// Why a handshake would reject this chain (leaf first) now, or nil if it would not.
    public func objection(to chain: [Certificate]) -> String? {
        guard let own = chain.first else { return "no certificate was given" }
        return trust.verify(own, intermediates: Array(chain.dropFirst()), at: .now)?.description
    }
}
