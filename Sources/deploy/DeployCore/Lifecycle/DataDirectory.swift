/// A directory in which a service keeps its data, and the entries in it that are the service's.
public struct DataDirectory: Equatable, Sendable {
    /// What a host reports about the directory.
    public struct Facts: Equatable, Sendable {
        /// The cluster ID in the directory's identity file, which nodes and controllers write. Nil without such a file.
        public var clusterID: String?
        public var hasData: Bool
        /// The symbolic link or mount point that stands in the way of deleting the data, or nil.
        public var barrier: String?

        public init(clusterID: String? = nil, hasData: Bool = true, barrier: String? = nil) {
            (self.clusterID, self.hasData, self.barrier) = (clusterID, hasData, barrier)
        }
    }

    public var host: String
    public var path: String
    /// Shell patterns for the service's files and subdirectories, in the order of deletion. The entry that identifies
    /// the cluster comes last, so that after an interrupted deletion the remaining data can still be attributed to it.
    public var entries: [String]

    public init(host: String, path: String, entries: [String]) {
        self.host = host
        self.path = "/" + path.split(separator: "/").joined(separator: "/")
        self.entries = entries
    }

    /// Returns patterns for the files and subdirectories that a daemon creates in its data directory, as listed in
    /// docs/internals/files.md. A file's `.tmp` sibling is implied.
    static func entries(of role: DaemonRole) -> [String] {
        let own =
            switch role {
            case .router: [String]()
            case .controller:
                [
                    "heat", "heat-nodes", "heat-clients", "witness", "etcd", "home", "metadata",
                    "metadata.converted", "quorum.moved-*", "quorum.incoming-*", "quorum",
                ]
            case .node:
                [
                    "log", "spill", "lsm", "btree", "scrub", "reclaims", "reserve",
                    "reserve-for-drops", "rolled-back-[0-9]*", "fill-[0-9]*", "data-backup",
                    "data-backup-stored", "peers", "witness", "metadata-copy", "identity",
                ]
            }
        return ["LOCK", "running", "security"] + own
    }

    /// The names of the files that a daemon keeps in the directory set by `security.dir`.
    static let securityEntries = ["state", "seal", "host.pem", "key.pem", "certificate.pem"]
}
