import Configuration
import Cryptography
import Glibc
import KVBase
import SecurityCore

/// The configured locations of a daemon's certificates, keys and tokens.
public struct KeyringSettings: Sendable {
    /// Certificate files from an operator's own CA. The operator replaces them before they expire.
    public struct Files: Hashable, Sendable {
        /// The PEM file with the certificate chain, leaf first.
        public var certificate: String
        /// The PEM file with the private key.
        public var key: String
        /// The PEM file with all trusted CAs, of which there are several during a rotation.
        public var authorities: String
        /// The organizational unit (OU) that peers' certificates must have. See `ClusterBinding`.
        public var cluster: String
    }

    public var identity: Identity
    /// The directories that each hold a copy of the files. Empty if there is nowhere to store them.
    public var directories: [String]
    /// The path of the file with a `JoinToken`.
    public var token: String?
    /// The data directory of a controller on this machine. A daemon that can read the root secret there needs no join
    /// token.
    public var controller: String?
    /// For controllers, the file with the root secret, in the format of `RootSecretText`.
    public var rootSecretFile: String?
    public var files: Files?
    /// For routers, the oldest TLS version that Redis clients may use.
    private(set) var clientTLSVersion = TLSContext.Version.tls13
    /// Names and addresses at which clients and browsers reach this daemon.
    public private(set) var hosts: [String] = []
    /// Whether to add the address from which this machine reaches the controllers to `hosts`.
    public private(set) var namesOwnAddress = false
    /// Whether the operator has declared the cluster open to anonymous peers on other hosts.
    public var isOpen = false
    /// Whether this controller is founding a cluster that requires authentication.
    public var bootstrapsWithAuthentication = false
    /// Whether this controller is the only founder, and so may generate the root secret.
    public var bootstrapsAlone = true

    public init(identity: Identity, directories: [String]) {
        self.identity = identity
        self.directories = directories
    }

    // MARK: Declarations

    /// The default of `security.mode`. The cluster's mode is then `open`, but only for each daemon's own host.
    private static let localMode = "local"

    /// Declares the common settings. `directory` describes the files' default location.
    public static func declarations(directory: String) -> [Setting] {
        [
            Setting(
                "join.token", .path, credential: true,
                help:
                    "File with the token by which this daemon joins its cluster (kvctl join-token create). It is not read"
                    + " any more once the daemon has a certificate."),
            Setting(
                "security.dir", .path,
                help: "Directory of this daemon's key and certificate; default: \(directory)."),
            Setting(
                "security.hosts", .list,
                help:
                    "Additional host names and addresses (subject alternative names) for the"
                    + " certificate shown to clients and browsers, such as a load balancer's."),
            Setting(
                "security.certificate", .path,
                help:
                    "PEM file with this daemon's certificate, if issued by your own CA."
                    + " Requires security.key and security.authorities; all three are reloaded"
                    + " every minute."),
            Setting(
                "security.key", .path, credential: true,
                help: "PEM file with the key of security.certificate."),
            Setting(
                "security.authorities", .path, alias: "security.ca",
                help:
                    "PEM file with the trusted CA certificates; it holds several during a CA rotation."
            ),
            Setting(
                "security.cluster", .string,
                help:
                    "The organizational unit (OU) that the subjects of daemon and user certificates must have, so that"
                    + " other clusters under the same CA have no access. Required with security.certificate."
            ),
        ]
    }

    /// The additional settings of nodes and routers.
    public static let memberDeclarations: [Setting] = [
        Setting(
            "join.controller", .path,
            help:
                "Data directory of a controller on this machine: a daemon that can read it joins without a token."
        ),
        Setting(
            "security.mode", .choice([localMode, SecurityMode.open.name]), default: localMode,
            help:
                "Who may connect without authentication, unless the cluster requires it. local: only"
                + " programs on this host. open: everybody who reaches a port."),
    ]

    public static let routerDeclarations: [Setting] = [
        Setting(
            "clients.tls-min-version", .choice(TLSContext.Version.allCases.map(\.rawValue)),
            default: TLSContext.Version.tls13.rawValue,
            help:
                "The oldest TLS version that Redis clients may use. 1.2 offers only ECDHE with AES-GCM or"
                + " ChaCha20-Poly1305.")
    ]

    public static let controllerDeclarations: [Setting] = [
        Setting(
            "security.mode",
            .choice([localMode, SecurityMode.open.name, SecurityMode.require.name]),
            default: localMode,
            help:
                "Who may connect without authentication, unless the cluster requires it. local: only"
                + " programs on this host. open: everybody who reaches a port. require: as local, and a"
                + " new cluster requires authentication, with mTLS between daemons."),
        Setting(
            "security.seal", .path, credential: true, alias: "security.root-secret",
            help:
                "File with the CA root secret, the same on all controllers that bootstrap a"
                + " cluster with authentication (openssl rand -hex 32). A single controller"
                + " generates its own."),
        Setting(
            "controllers", .addressList,
            help:
                "Controller addresses to contact when joining with join.token; default: those in peers."
        ),
    ]

    // MARK: Reading

    /// Reads the settings. Unless `security.dir` is set, the files go into `security` under each directory in `data`.
    public init(
        _ settings: Settings, _ identity: Identity, data: [String]
    ) throws(DatabaseError) {
        let directories = data.map { $0 + "/security" }
        self.init(
            identity: identity,
            directories: settings.optionalString("security.dir").map { [$0] } ?? directories)
        hosts = settings.list("security.hosts")
        if let wrong = hosts.first(where: { !Signer.isHost($0) }) {
            throw DatabaseError(
                .invalidRequest,
                "\(settings.origin("security.hosts")): security.hosts: \(wrong) is not a host name or address"
            )
        }
        token = settings.optionalString("join.token")
        isOpen = settings.string("security.mode") == SecurityMode.open.name
        let cluster = settings.optionalString("security.cluster")
        let names = ["security.certificate", "security.key", "security.authorities"]
        let paths = names.map { settings.optionalString($0) }
        if let certificate = paths[0], let key = paths[1], let authorities = paths[2] {
            guard let cluster else {
                throw DatabaseError(
                    .invalidRequest,
                    "security.cluster is missing: without it, every cluster under the same CA would have"
                        + " access. Issue all certificates with OU=NAME, and set security.cluster = NAME"
                )
            }
            files = Files(
                certificate: certificate, key: key, authorities: authorities, cluster: cluster)
        } else if let missing = paths.firstIndex(of: nil), paths.contains(where: { $0 != nil }) {
            throw DatabaseError(
                paths[0] != nil && paths[2] != nil ? .unauthenticated : .invalidRequest,
                "\(names[missing]) is missing: \(names.joined(separator: ", ")) must be set together"
            )
        } else if cluster != nil {
            throw DatabaseError(
                .invalidRequest,
                "\(settings.origin("security.cluster")): security.cluster requires security.certificate: the"
                    + " built-in CA signs for one cluster only")
        }
    }

    public mutating func readRouterSettings(_ settings: Settings) {
        // The choice admits nothing else.
        clientTLSVersion = TLSContext.Version(rawValue: settings.string("clients.tls-min-version"))!
    }

    /// Adds to `hosts` the names and addresses at which clients reach the `listening` and `announced` addresses. A
    /// listener on all interfaces adds the loopback names and the machine's host name, and sets `namesOwnAddress`.
    public mutating func addHosts(_ listening: SocketAddress?, _ announced: SocketAddress?) {
        var found = hosts + [announced?.host, listening?.host].compactMap(\.self)
        if let listening, listening.isEveryInterface || listening.isLoopback {
            found += ["localhost", "127.0.0.1", "::1"]
        }
        if listening?.isEveryInterface == true {
            var name = Bytes(repeating: 0, count: 256)
            name.withUnsafeMutableBytes { buffer in
                _ = gethostname(
                    buffer.baseAddress!.assumingMemoryBound(to: CChar.self), buffer.count - 1)
            }
            found.append(String(decoding: name.prefix { $0 != 0 }, as: UTF8.self))
            namesOwnAddress = true
        }
        hosts = []
        for host in found
        where Signer.isHost(host) && !["::", "0.0.0.0"].contains(host) && !hosts.contains(host) {
            hosts.append(host)
        }
    }
}
