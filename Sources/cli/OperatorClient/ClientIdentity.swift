import Cryptography
import Glibc
import KVBase
import SecurityCore
import SecurityFiles

/// The certificate and key with which a client authenticates. They come from a directory that `kvctl user login` wrote,
/// from a daemon's security directory, or from the CA root secret and the cluster's security state.
public struct ClientIdentity: Sendable {
    public let identity: Identity
    /// The cluster's security state as saved beside the certificate, or nil if none was saved.
    public let state: SecurityState?
    let context: TLSContext
    /// The CAs by which daemons are verified.
    let authorities: [Certificate]
    private let certificate: Certificate
    private let key: PrivateKey

    /// The identity under which a client that has the CA root secret but no certificate signs a certificate for itself.
    private static let rootSecretIdentity = Identity(.controller, "seal")

    /// Reads the certificate and key from `directory`. Throws `.notFound` if the files cannot be read, and
    /// `.answered(.unauthenticated)` if they hold no valid certificate.
    public init(directory: String) throws(ClientError) {
        let content: SecurityDirectory.Content
        do throws(DatabaseError) {
            content = try SecurityDirectory([directory]).read().content
        } catch {
            throw Self.failure(error)
        }
        try self.init(content, from: directory)
    }

    /// Creates the identity from files that were already read. `location` names them in messages, and `trusted`
    /// replaces the CAs that `content` lists.
    public init(
        _ content: SecurityDirectory.Content, from location: String, trusted: [Certificate]? = nil
    ) throws(ClientError) {
        do throws(DatabaseError) {
            let now = Int64(time(nil))
            let key = content.key ?? PrivateKey()
            let identity = content.chain.first?.identity ?? Self.rootSecretIdentity
            var chain = content.chain
            if chain.first?.identity == nil || chain.first?.validity.contains(now) != true {
                guard let signed = Self.sign(identity, key, content, at: now) else {
                    throw DatabaseError(
                        .unauthenticated,
                        Self.describeMissingCertificate(of: content, location, at: now))
                }
                chain = signed
            }
            self.identity = identity
            self.key = key
            certificate = chain[0]
            state = content.state
            let known = (content.state?.authorities ?? []).compactMap {
                Certificate(der: $0.certificate)
            }
            authorities = trusted ?? (known.isEmpty ? Array(chain.dropFirst()) : known)
            context = try TLSContext(.dials, chain: chain, key: key, authorities: authorities)
        } catch {
            throw Self.failure(error)
        }
    }

    private static func describeMissingCertificate(
        of content: SecurityDirectory.Content, _ location: String, at now: Int64
    ) -> String {
        if let own = content.chain.first, own.identity != nil {
            return now < own.validity.lowerBound
                ? "the certificate in \(location) is not valid yet: check the clock of this machine"
                : "the certificate in \(location) has expired: run kvctl user login for a new one"
        }
        if !content.chain.isEmpty {
            return
                "the certificate in \(location) has no identity: it needs exactly one URI like rangekeeper://user/NAME"
        }
        guard content.rootSecret != nil else {
            return
                "\(location) has no certificate: kvctl user login creates one, and each controller "
                + "has one in DATA/security; with an external CA, put key.pem and "
                + "certificate.pem there"
        }
        return content.state?.signing == nil
            ? "\(location) has a CA root secret, but no 'state' file that names a CA: copy it from DATA/security of any node"
            : "the CA root secret in \(location) does not match the cluster's current CA"
    }

    private static func failure(_ error: DatabaseError) -> ClientError {
        let kind: ClientError.Kind =
            switch error.fault {
            case nil: .answered(error.code)
            case .newer: .newer
            default: .notFound
            }
        return ClientError(kind, error.message)
    }

    /// Returns a signed `Authorization` header for one request to an admin server. It is valid for a minute.
    public func authorization(for method: String, _ path: String) -> String {
        SignedAuthorization.make(method, path, certificate, key, now: UInt64(time(nil)))
    }

    /// Uses the CA root secret in `content` to sign a certificate for `identity` that expires in an hour, and returns
    /// it with the CA's certificate. This keeps a controller's files usable after its own certificate has expired.
    /// Returns nil without a root secret that matches the current CA.
    private static func sign(
        _ identity: Identity, _ key: PrivateKey, _ content: SecurityDirectory.Content, at now: Int64
    ) -> [Certificate]? {
        guard let rootSecret = content.rootSecret, let authority = content.state?.signing,
            let signer = RootSecret.signer(for: authority, rootSecret: rootSecret)
        else { return nil }
        let serial = CertificateSerial.make(
            at: UInt64(now) * 1_000, drawn: SecureRandom.number())
        let certificate = signer.sign(
            identity, publicKey: key.publicKey, serial: serial, validity: now - 3_600...now + 3_600)
        return [certificate, signer.certificate]
    }
}
