// Point-in-time recovery: a job plans the restore, and `table.restore` starts that plan.

import SecurityCore

extension API {
    public struct PlanTableRestore: APIRequest {
        public typealias Response = BackupJobView<RestorePlanView>
        public static let endpoint = Endpoint(
            "table.restore.plan", .viewer, .reads,
            "Plan the point-in-time recovery of a table; poll data-backup.job for the plan")

        public var table: String
        public var name: String
        /// The recovery point: `time:MILLISECONDS`, `ago:MILLISECONDS` or a sequencer. `before-flush` and `before-drop`
        /// select the point just before the table's last flush or drop. With a suffix, as in
        /// `before-drop:time:MILLISECONDS`, they select the last flush or drop up to that time.
        public var at: String
        /// The key range to restore; `to` is exclusive.
        public var from: String?
        public var to: String?
        /// If true, no restore will follow, so the backup's objects are only read and checked, and not compacted in
        /// preparation for a restore.
        public var dryRun: Bool?

        public init(
            table: String, name: String, at: String, from: String? = nil, to: String? = nil,
            dryRun: Bool? = nil
        ) {
            self.table = table
            self.name = name
            self.at = at
            self.from = from
            self.to = to
            self.dryRun = dryRun
        }
    }

    public struct PlanClusterRestore: APIRequest {
        public typealias Response = BackupJobView<ClusterRestoreView>
        public static let endpoint = Endpoint(
            "cluster.restore.plan", .viewer, .reads,
            "Plan the restore of a lost cluster; poll data-backup.job for the plan")

        /// The lost cluster's ID in hexadecimal. It is needed if the destination holds several
        /// clusters.
        public var cluster: String?
        /// The recovery point: `time:MILLISECONDS`, `ago:MILLISECONDS` or a sequencer. By default the latest available
        /// recovery points are used.
        public var at: String?
        /// If true, the plan is only for display, and no restore will follow. The same checks are run either way.
        public var dryRun: Bool?
        /// The location of the data backup, as an absolute path or `s3://` URL. Only admins may set it. The default is
        /// this cluster's own backup destination.
        public var from: String?
        public var secret: RestoreSecrets?
        /// The lost cluster's table definitions from its metadata backup: an encoded `MetadataTables`, in hexadecimal.
        public var tables: String?
        /// The runtime settings that the caller will apply before it starts the restore.
        public var settings: [Setting]?
        /// The maximum replication factor of the restored tables: 1, 3 or 5.
        public var replicas: Int?
        /// Whether to continue past a gap in the backup: the changes after the gap are restored, and the changes within
        /// it are lost.
        public var skipGaps: Bool?
        /// Whether to drop this cluster's table `_keys` (database 0), so that the backed-up table can be restored in
        /// its place. The caller must have found the table empty.
        public var replaceKeys: Bool?

        public struct Setting: Codable, Sendable {
            public var name: String
            public var value: String

            public init(name: String, value: String) {
                self.name = name
                self.value = value
            }
        }

        public init(cluster: String? = nil, at: String? = nil, dryRun: Bool? = nil) {
            self.cluster = cluster
            self.at = at
            self.dryRun = dryRun
        }
    }

    public struct SupplyRestoreSecrets: APIRequest {
        public static let endpoint = Endpoint(
            "cluster.restore.secrets", .admin, .reads,
            "Renew the credentials and keys of running restores, which a failover discards")

        public var from: String
        public var secret: RestoreSecrets

        public init(from: String, secret: RestoreSecrets) {
            self.from = from
            self.secret = secret
        }
    }

    public struct RestoreRevocations: APIRequest {
        public static let endpoint = Endpoint(
            "cluster.restore.revocations", .admin, .changes,
            "Apply the certificate revocations of a lost cluster", isInternal: true)

        public struct Entry: Codable, Sendable {
            public var kind: String
            public var name: String
            /// Certificates issued up to this time, in Unix milliseconds, are revoked.
            public var through: UInt64
        }

        public var revocations: [Entry]

        public init(_ revocations: [Revocation]) {
            self.revocations = revocations.map {
                Entry(kind: $0.identity.kind.rawValue, name: $0.identity.name, through: $0.through)
            }
        }
    }

    public struct RestoreTable: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "table.restore", .operator, .changes, "Start the restore that a job has planned")

        public var job: UInt64
        /// If the job planned a cluster restore, the name of the table in that plan to restore.
        public var table: String?

        public init(job: UInt64, table: String? = nil) {
            self.job = job
            self.table = table
        }
    }
}

/// The credentials and keys for reading a backup. They are never stored, logged or audited.
public struct RestoreSecrets: Codable, Sendable {
    public var accessKeyId: String?
    public var secretAccessKey: String?
    public var sessionToken: String?
    /// The content of the backup's encryption key file.
    public var encryptionKeys: String?

    public init() {}
}

public struct RestorePlanView: Codable, Sendable {
    public var table: String
    public var name: String
    /// The recovery point as a sequencer.
    public var moment: String
    /// The recovery point in milliseconds since 1970.
    public var at: UInt64
    public var partitioning: String
    public var engine: String
    public var replicas: Int
    public var shards: Int
    /// Bytes to read from the backup.
    public var bytes: UInt64
    /// The restore's duration, estimated from the rate of recent copies; null if there were none.
    public var seconds: Nullable<UInt64>
    /// Whether it is a quorum table.
    public var isLeaderless: Bool
    /// Describes the writes that the restored table may lack; null if it will have all of them.
    public var mayLack: Nullable<String>

    public init(
        table: String, name: String, moment: String, at: UInt64, partitioning: String,
        engine: String, replicas: Int, shards: Int, bytes: UInt64, seconds: Nullable<UInt64>,
        isLeaderless: Bool, mayLack: Nullable<String>
    ) {
        self.table = table
        self.name = name
        self.moment = moment
        self.at = at
        self.partitioning = partitioning
        self.engine = engine
        self.replicas = replicas
        self.shards = shards
        self.bytes = bytes
        self.seconds = seconds
        self.isLeaderless = isLeaderless
        self.mayLack = mayLack
    }
}

public struct ClusterRestoreView: Codable, Sendable {
    public var cluster: String
    /// The time of the latest write to the backup, in Unix milliseconds.
    public var newest: UInt64
    public var tables: [RestorePlanView]
    /// The tables that cannot be restored completely, each with the reason. If such a table is also in `tables`, it can
    /// be restored in part.
    public var problems: [BackupFindingView]
    /// The backup location that the request named in `from`, or empty if it uses this cluster's own destination.
    public var source = ""
    /// The names of the backed-up tables that already exist in this cluster. The restore leaves them unchanged.
    public var present: [String] = []
    /// Tables that an earlier attempt is still restoring.
    public var running: [RunningRestore] = []
    public var notes: [String] = []
    /// The collections that lost some of their changes in a gap of the backup, limited to 512 KiB of entries. Absent if
    /// there are none, and for callers other than admins.
    public var incompleteKeys: [IncompleteKey]?

    public static let incompleteKeysField = "incompleteKeys"

    public struct IncompleteKey: Codable, Sendable {
        public var table: String
        public var key: String
        /// `outdated` if the key is restored as it was before the gap, or `missing` if it is left
        /// out.
        public var state: String

        public init(table: String, key: String, state: String) {
            self.table = table
            self.key = key
            self.state = state
        }
    }

    public struct RunningRestore: Codable, Sendable {
        public var table: String
        public var operation: UInt32

        public init(table: String, operation: UInt32) {
            self.table = table
            self.operation = operation
        }
    }

    public init(
        cluster: String, newest: UInt64, tables: [RestorePlanView], problems: [BackupFindingView]
    ) {
        self.cluster = cluster
        self.newest = newest
        self.tables = tables
        self.problems = problems
    }
}
