// The metadata backup. Times are milliseconds since 1970.

import SecurityCore

extension API {
    public struct BackupStatus: APIRequest {
        public typealias Response = BackupStatusView
        public static let endpoint = Endpoint(
            "backup.status", .viewer, .reads, "Show the lag and errors of the metadata backup")

        public init() {}
    }

    public struct BackUpMetadata: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "backup.now", .operator, .changes, "Take a snapshot of the metadata (no table data)")

        public init() {}
    }

    public struct ListBackup: APIRequest {
        public typealias Response = BackupJobView<BackupListView>
        public static let endpoint = Endpoint(
            "backup.list", .viewer, .reads,
            "List metadata snapshots; poll backup.job for the result")

        public init() {}
    }

    public struct ShowBackup: APIRequest {
        public typealias Response = BackupJobView<BackupContentsView>
        public static let endpoint = Endpoint(
            "backup.show", .viewer, .reads,
            "Summarize backed-up metadata; poll backup.job for the result")

        /// The state to show: `newest` (the default), `revision:N` or `time:MILLISECONDS`.
        public var at: String?

        public init(at: String? = nil) {
            self.at = at
        }
    }

    public struct VerifyBackup: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "backup.verify", .operator, .changes,
            "Check the metadata backup for damaged or missing objects")

        public init() {}
    }

    public struct ShowBackupVerification: APIRequest {
        public typealias Response = BackupVerificationView
        public static let endpoint = Endpoint(
            "backup.verified", .viewer, .reads,
            "Show the result of the latest backup.verify operation")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }

    public struct ShowBackupJob: APIRequest {
        public typealias Response = BackupJobView<JSONValue>
        public static let endpoint = Endpoint(
            "backup.job", .viewer, .reads, "Poll a job on the metadata backup")

        public var job: UInt64

        public init(job: UInt64) {
            self.job = job
        }
    }
}

/// The status and result of a background job on a backup, such as listing it. Unlike an operation, a job does not
/// survive a controller failover.
public struct BackupJobView<Output: Codable & Sendable>: Codable, Sendable {
    public var job: UInt64
    /// The name of the API call that started the job.
    public var verb: String
    /// `running`, `done` or `failed`.
    public var state: String
    /// The number of objects processed so far, out of `total`.
    public var done: Int
    public var total: Int
    /// The error code, if the job has failed.
    public var code: String?
    public var message: String?
    /// The job's result, once it is done.
    public var result: Output?

    public init(job: UInt64, verb: String, state: String, done: Int, total: Int) {
        self.job = job
        self.verb = verb
        self.state = state
        self.done = done
        self.total = total
    }
}

/// The lag and health of the metadata backup. Times are Unix milliseconds, and 0 means never.
public struct BackupStatusView: Codable, Sendable {
    public var destination: String
    public var revision: UInt64
    public var revisionAt: UInt64
    public var snapshot: UInt64
    public var snapshotAt: UInt64
    public var lastSuccess: UInt64
    public var lagSeconds: UInt64
    /// The number of objects written since this controller became active.
    public var objects: UInt64
    public var bytes: UInt64
    public var failures: UInt64
    /// Why the latest attempt failed; empty if it succeeded.
    public var problem: String
    public var snapshotEverySeconds: UInt64
    public var keepSeconds: UInt64
    /// Whether new objects are encrypted.
    public var isEncrypted: Bool?
    /// The value of `backup.destination`, which the metadata and data backups share. Absent if `backup.to` is used
    /// instead.
    public var sharedDestination: String?

    public init(
        destination: String, revision: UInt64, revisionAt: UInt64, snapshot: UInt64,
        snapshotAt: UInt64, lastSuccess: UInt64, lagSeconds: UInt64, objects: UInt64, bytes: UInt64,
        failures: UInt64, problem: String, snapshotEverySeconds: UInt64, keepSeconds: UInt64
    ) {
        self.destination = destination
        self.revision = revision
        self.revisionAt = revisionAt
        self.snapshot = snapshot
        self.snapshotAt = snapshotAt
        self.lastSuccess = lastSuccess
        self.lagSeconds = lagSeconds
        self.objects = objects
        self.bytes = bytes
        self.failures = failures
        self.problem = problem
        self.snapshotEverySeconds = snapshotEverySeconds
        self.keepSeconds = keepSeconds
    }
}

/// A metadata snapshot in the backup, and the log objects with the changes that follow it.
public struct BackupSnapshotView: Codable, Sendable {
    public var name: String
    public var revision: UInt64
    public var at: UInt64
    /// The number of log objects between this snapshot and the next.
    public var logs: Int
    /// The latest metadata revision that can be restored from this snapshot and the log objects after it.
    public var through: UInt64
    public var throughAt: UInt64

    public init(
        name: String, revision: UInt64, at: UInt64, logs: Int, through: UInt64, throughAt: UInt64
    ) {
        self.name = name
        self.revision = revision
        self.at = at
        self.logs = logs
        self.through = through
        self.throughAt = throughAt
    }
}

/// An inclusive range of revisions.
public struct BackupSpanView: Codable, Sendable {
    public var from: UInt64
    public var to: UInt64

    public init(from: UInt64, to: UInt64) {
        self.from = from
        self.to = to
    }
}

public struct BackupListView: Codable, Sendable {
    public var destination: String
    public var objects: Int
    public var snapshots: [BackupSnapshotView]
    /// The ranges of metadata revisions that can be restored.
    public var spans: [BackupSpanView]
    /// The names of objects at the destination that are not part of the backup.
    public var strangers: [String]

    public init(
        destination: String, objects: Int, snapshots: [BackupSnapshotView], spans: [BackupSpanView],
        strangers: [String]
    ) {
        self.destination = destination
        self.objects = objects
        self.snapshots = snapshots
        self.spans = spans
        self.strangers = strangers
    }
}

/// One revision of the backed-up metadata.
public struct BackupContentsView: Codable, Sendable {
    public struct TableLine: Codable, Sendable {
        public var name: String
        public var id: UInt32
        public var state: String
        public var shards: Int

        public init(name: String, id: UInt32, state: String, shards: Int) {
            self.name = name
            self.id = id
            self.state = state
            self.shards = shards
        }
    }

    public struct Summary: Codable, Sendable {
        /// The cluster's ID, as 16 hexadecimal digits.
        public var cluster: String
        public var controllerTerm: UInt64
        public var records: Int
        public var nodes: [String]
        public var groups: Int
        public var shards: Int
        public var openOperations: Int
        public var tables: [TableLine]

        public init(
            cluster: String, controllerTerm: UInt64, records: Int, nodes: [String], groups: Int,
            shards: Int, openOperations: Int, tables: [TableLine]
        ) {
            self.cluster = cluster
            self.controllerTerm = controllerTerm
            self.records = records
            self.nodes = nodes
            self.groups = groups
            self.shards = shards
            self.openOperations = openOperations
            self.tables = tables
        }
    }

    public var destination: String
    public var revision: UInt64
    public var at: UInt64
    /// The damaged objects that were skipped to rebuild this revision.
    public var damaged: [String]
    /// Why this revision may differ from the metadata at the requested time; nil if there is no such reason.
    public var doubt: String?
    public var summary: Summary

    public init(
        destination: String, revision: UInt64, at: UInt64, damaged: [String], doubt: String? = nil,
        summary: Summary
    ) {
        self.destination = destination
        self.revision = revision
        self.at = at
        self.damaged = damaged
        self.doubt = doubt
        self.summary = summary
    }
}

/// A problem with an object or a table in a backup.
public struct BackupFindingView: Codable, Sendable {
    public var name: String
    public var problem: String

    public init(name: String, problem: String) {
        self.name = name
        self.problem = problem
    }
}

public struct BackupVerificationView: Codable, Sendable {
    public var destination: String
    public var objects: Int
    public var bytes: UInt64
    /// The ranges of metadata revisions that can be restored.
    public var spans: [BackupSpanView]
    /// The ranges of metadata revisions that were lost before they were backed up.
    public var gaps: [BackupSpanView]
    public var findings: [BackupFindingView]

    public init(
        destination: String, objects: Int, bytes: UInt64, spans: [BackupSpanView],
        gaps: [BackupSpanView], findings: [BackupFindingView]
    ) {
        self.destination = destination
        self.objects = objects
        self.bytes = bytes
        self.spans = spans
        self.gaps = gaps
        self.findings = findings
    }
}
