// What a Redis server reports about itself, and whether that makes it a valid source of an import.

public struct SourceStatus: Sendable {
    /// Why the server's data may be incomplete or outdated. The raw values appear in `kvctl database import -o json`.
    public enum Problem: String, Sendable {
        case unknownRole = "unknown-role"
        case sentinel
        case loading
        case disconnectedReplica = "disconnected-replica"
        case unverifiedReplica = "unverified-replica"
        case unverifiedClusterNode = "unverified-cluster-node"
        case silentPrimary = "silent-primary"

        public var text: String {
            switch self {
            case .unknownRole:
                "it answers neither INFO replication nor HELLO, so it may be a stale replica or one node of a cluster; "
                    + "grant the user +info"
            case .sentinel: "it is a Sentinel, which holds no keys; import from the primary"
            case .loading: "it is still loading its data; wait until that has finished"
            case .disconnectedReplica:
                "it is a replica whose link to the primary is down, so it lacks all writes since then; "
                    + "import from the primary"
            case .unverifiedReplica:
                "it is a replica and refuses INFO replication, so it may lack writes; "
                    + "import from the primary, or grant the user +info"
            case .unverifiedClusterNode:
                "it is one node of a Redis Cluster and refuses INFO, and the keys of the other nodes are missing; "
                    + "grant the user +info, and import from each primary"
            case .silentPrimary:
                "it is a replica that receives nothing from its primary, so it may lack writes; "
                    + "import from the primary"
            }
        }
    }

    public struct KeyCount: Equatable, Sendable {
        public var total: Int
        /// The number of keys without a TTL.
        public var persistent: Int
    }

    private let info: [String: String]
    private let hello: [String: String]

    /// `info` holds the INFO sections server, replication, persistence and cluster. `hello` holds
    /// the fields of HELLO, which every user may send.
    public init(info: [String: String], hello: [String: String]) {
        self.info = info
        self.hello = hello
    }

    /// Parses the keyspace section of INFO into key counts by database number.
    public static func keyCounts(in keyspace: [String: String]) -> [Int: KeyCount] {
        var counts: [Int: KeyCount] = [:]
        for (name, line) in keyspace where name.hasPrefix("db") {
            guard let number = Int(name.dropFirst(2)) else { continue }
            func value(_ prefix: String) -> Int {
                let field = line.split(separator: ",").first { $0.hasPrefix(prefix) }
                return field.flatMap { UInt32($0.dropFirst(prefix.count)) }.map { Int($0) } ?? 0
            }
            let total = value("keys=")
            counts[number] = KeyCount(total: total, persistent: total - value("expires="))
        }
        return counts
    }

    public var isReplica: Bool { role != nil && role != "master" }
    private var isClusterNode: Bool { info["cluster_enabled"] == "1" || mode == "cluster" }
    /// The replication offset, which advances with every write and ping that a replica receives.
    public var replicationOffset: String? {
        info["slave_repl_offset"] ?? info["master_repl_offset"]
    }

    /// The reason that the server is not a valid import source, or nil if this status shows none. It is never
    /// `silentPrimary`, which can be detected only by comparing two statuses.
    public var problem: Problem? {
        if mode == "sentinel" { return .sentinel }
        if role == nil { return .unknownRole }
        if info["loading"] == "1" || info["async_loading"] == "1" { return .loading }
        if isReplica {
            guard let link = info["master_link_status"] else { return .unverifiedReplica }
            if link != "up" { return .disconnectedReplica }
        }
        return isClusterNode && info["role"] == nil ? .unverifiedClusterNode : nil
    }

    /// Describes how the server's role, `problem` or primary has changed since `earlier`. Returns nil if none has
    /// changed.
    public func change(since earlier: SourceStatus) -> String? {
        if isReplica != earlier.isReplica {
            return "it has become a \(isReplica ? "replica" : "primary")"
        }
        if problem != earlier.problem { return problem?.text ?? "it has received other data" }
        // A primary also changes this ID when its first replica connects.
        return isReplica && info["master_replid"] != earlier.info["master_replid"]
            ? "it replicates another primary" : nil
    }

    /// Returns true only if clients have certainly written since `earlier`. It is always false for a replica, which
    /// counts expired keys as writes. A save resets Redis's change counter, which can hide writes.
    public func hasWrites(since earlier: SourceStatus) -> Bool {
        guard !isReplica, let changes, let before = earlier.changes else { return false }
        return changes > before
    }

    private var role: String? { info["role"] ?? hello["role"] }
    private var mode: String? { info["redis_mode"] ?? info["server_mode"] ?? hello["mode"] }
    private var changes: Int? { info["rdb_changes_since_last_save"].flatMap { Int($0) } }
}
