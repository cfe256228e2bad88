// The credentials and TLS options of kvbench, which follow those of redis-cli.

import Cryptography
import FoundationEssentials
import KVBase

struct BenchSecurity {
    var usesTLS = false
    /// The paths of the PEM files with the CAs, the client certificate and its key.
    var authorities: String?
    var certificate: String?
    var key: String?
    var user: String?
    /// The password. It comes from the environment, because other users can read a command line.
    var password: Bytes?

    private var isSecure: Bool { usesTLS || authorities != nil || certificate != nil }

    /// The command that each connection sends first: AUTH if there is a password, else PING with TLS, else nil. The
    /// PING is needed because a client finishes its TLS handshake before the server, so only a reply shows that both
    /// are done.
    var greeting: [Bytes]? {
        guard let password else { return isSecure ? [Bytes("PING".utf8)] : nil }
        return [Bytes("AUTH".utf8)] + [user.map { Bytes($0.utf8) }, password].compactMap(\.self)
    }

    /// Creates the TLS configuration; nil for plaintext.
    func context(host: String) throws(DatabaseError) -> TLSContext? {
        guard isSecure else { return nil }
        let known = try certificates("--ca", authorities)
        let chain = try certificates("--cert", certificate)
        let key = Self.read(key).flatMap { PrivateKey(pem: $0) }
        guard chain.isEmpty || key != nil else {
            throw DatabaseError(
                .invalidRequest, "--cert requires --key FILE, an unencrypted PEM key")
        }
        return try TLSContext(
            known.isEmpty ? .dialsAnybody : .dials, chain: chain, key: key, authorities: known,
            host: known.isEmpty ? nil : host)
    }

    private func certificates(
        _ flag: String, _ path: String?
    ) throws(DatabaseError) -> [Certificate] {
        guard let path else { return [] }
        guard let all = Self.read(path).flatMap({ Certificate.all(inPEM: $0) }), !all.isEmpty else {
            throw DatabaseError(
                .invalidRequest, "\(flag) \(path): cannot read a PEM certificate")
        }
        return all
    }

    private static func read(_ path: String?) -> Bytes? {
        path.flatMap { FileManager.default.contents(atPath: $0) }.map { Bytes($0) }
    }
}
