// The continuous backup of table data. Times are milliseconds since 1970.

import SecurityCore

extension API {
    public struct DataBackupStatus: APIRequest {
        public typealias Response = DataBackupStatusView
        public static let endpoint = Endpoint(
            "data-backup.status", .viewer, .reads,
            "Show the lag (current RPO) and errors of the data backup")

        public init() {}
    }

    public struct BackUpData: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "data-backup.now", .operator, .changes, "Flush all earlier writes to the data backup")

        public init() {}
    }

    public struct ListDataBackup: APIRequest {
        public typealias Response = BackupJobView<DataBackupListView>
        public static let endpoint = Endpoint(
            "data-backup.list", .viewer, .reads,
            "List the recovery window of each table; poll data-backup.job for the result")

        public init() {}
    }

    public struct VerifyDataBackup: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "data-backup.verify", .operator, .changes,
            "Check the data backup for damaged or missing objects")

        public init() {}
    }

    public struct ShowDataVerification: APIRequest {
        public typealias Response = DataVerificationView
        public static let endpoint = Endpoint(
            "data-backup.verified", .viewer, .reads,
            "Show the result of the latest data-backup.verify operation")

        public var operation: UInt32

        public init(operation: UInt32) {
            self.operation = operation
        }
    }

    public struct StartDrill: APIRequest {
        public typealias Response = StartedView
        public static let endpoint = Endpoint(
            "data-backup.drill", .operator, .changes,
            "Restore a table, compare it with the original, and drop the copy")

        /// The table to restore as a test of the backup. By default it is the least recently tested table.
        public var table: String?

        public init(table: String? = nil) {
            self.table = table
        }
    }

    public struct KeepRecoveryPoint: APIRequest {
        public typealias Response = BackupJobView<NothingView>
        public static let endpoint = Endpoint(
            "data-backup.keep", .operator, .changes,
            "Keep a recovery point beyond the retention period; poll data-backup.job")

        /// The recovery point: `time:MILLISECONDS`, `ago:MILLISECONDS` or a sequencer.
        public var at: String
        /// True (the default) keeps the recovery point beyond the retention period. False lets a kept recovery point
        /// expire again.
        public var enabled: Bool?
        /// A note for the list of recovery points.
        public var value: String?

        public init(at: String, enabled: Bool? = nil, value: String? = nil) {
            self.at = at
            self.enabled = enabled
            self.value = value
        }
    }

    public struct ShowDataBackupJob: APIRequest {
        public typealias Response = BackupJobView<JSONValue>
        public static let endpoint = Endpoint(
            "data-backup.job", .viewer, .reads, "Poll a job on the data backup")

        public var job: UInt64

        public init(job: UInt64) {
            self.job = job
        }
    }
}

/// The lag and health of the data backup. Times are Unix milliseconds, and 0 means never.
public struct DataBackupStatusView: Codable, Sendable {
    public struct GroupLine: Codable, Sendable {
        public var group: UInt32
        /// The node that uploads the group's changes, or null while none can.
        public var node: Nullable<String>
        /// The age of the group's oldest change that is not in the backup yet, in milliseconds.
        public var lagMillis: UInt64
        /// The highest index of the group's log entries that were lost before they were backed up, or 0 if none were.
        public var gap: UInt64
        /// The number of the group's key ranges of which a full copy has yet to be uploaded.
        public var pagesDue: UInt32

        public init(
            group: UInt32, node: Nullable<String>, lagMillis: UInt64, gap: UInt64, pagesDue: UInt32
        ) {
            self.group = group
            self.node = node
            self.lagMillis = lagMillis
            self.gap = gap
            self.pagesDue = pagesDue
        }
    }

    public struct NodeLine: Codable, Sendable {
        public var node: String
        /// Why the node's uploads fail, or empty if they succeed.
        public var problem: String
        public var heldBytes: UInt64
        public var spooledBytes: UInt64

        public init(node: String, problem: String, heldBytes: UInt64, spooledBytes: UInt64) {
            self.node = node
            self.problem = problem
            self.heldBytes = heldBytes
            self.spooledBytes = spooledBytes
        }
    }

    /// Tables without a current recovery point: changes were lost, or the first copy is pending.
    public struct GapLine: Codable, Sendable {
        public var tables: [String]
        /// The latest time to which these tables can be restored, in Unix milliseconds, or 0 if there is none.
        public var since: UInt64
        /// The estimated time at which these tables will have a current recovery point again, in Unix milliseconds.
        public var until: UInt64

        public init(tables: [String], since: UInt64, until: UInt64) {
            self.tables = tables
            self.since = since
            self.until = until
        }
    }

    public var destination: String
    public var isEncrypted: Bool
    /// The current recovery point objective (RPO): the highest backup lag of any group, in milliseconds.
    public var lagMillis: UInt64
    public var groups: [GroupLine]
    public var nodes: [NodeLine]
    /// The names of running nodes that have no data backup destination configured.
    public var nodesWithout: [String]
    public var gap: Nullable<GapLine>
    public var catalogueAt: UInt64
    public var oldest: UInt64
    public var objects: Int
    public var bytes: UInt64
    /// Why the backup's data or its catalogue of tables cannot be stored; empty if there is no problem.
    public var problem: String
    /// Why expired backup objects cannot be deleted; empty if there is no problem.
    public var retentionProblem: String
    public var keepSeconds: UInt64
    public var lastVerify: Nullable<TrialView>
    public var lastDrill: Nullable<TrialView>
    /// The time between uploads.
    public var intervalMillis: UInt64?
    /// The time up to which every table can be restored, in Unix milliseconds; 0 if unknown.
    public var recoveryPoint: UInt64?

    public init(
        destination: String, isEncrypted: Bool, lagMillis: UInt64, groups: [GroupLine],
        nodes: [NodeLine], nodesWithout: [String], gap: Nullable<GapLine>, catalogueAt: UInt64,
        oldest: UInt64, objects: Int, bytes: UInt64, problem: String, retentionProblem: String,
        keepSeconds: UInt64, lastVerify: Nullable<TrialView>, lastDrill: Nullable<TrialView>
    ) {
        self.destination = destination
        self.isEncrypted = isEncrypted
        self.lagMillis = lagMillis
        self.groups = groups
        self.nodes = nodes
        self.nodesWithout = nodesWithout
        self.gap = gap
        self.catalogueAt = catalogueAt
        self.oldest = oldest
        self.objects = objects
        self.bytes = bytes
        self.problem = problem
        self.retentionProblem = retentionProblem
        self.keepSeconds = keepSeconds
        self.lastVerify = lastVerify
        self.lastDrill = lastDrill
    }
}

/// The result of a data backup verification, or of a drill, which is a test restore of one table.
public struct TrialView: Codable, Sendable {
    public var operation: UInt32
    public var endedAt: UInt64
    public var succeeded: Bool
    public var outcome: String

    public init(operation: UInt32, endedAt: UInt64, succeeded: Bool, outcome: String) {
        self.operation = operation
        self.endedAt = endedAt
        self.succeeded = succeeded
        self.outcome = outcome
    }
}

public struct DataBackupListView: Codable, Sendable {
    public struct TableLine: Codable, Sendable {
        public var name: String
        public var id: UInt32
        public var partitioning: String
        public var engine: String
        /// When the table was created, in Unix milliseconds, or 0 if that was before the backup began.
        public var since: UInt64
        /// When the table was dropped, in Unix milliseconds, or 0 if it still exists.
        public var until: UInt64
        /// The start of the table's latest gap-free recovery window, which ends at `newest`. Both are Unix
        /// milliseconds, and 0 if there is no such window.
        public var oldest: UInt64
        public var newest: UInt64

        public init(
            name: String, id: UInt32, partitioning: String, engine: String, since: UInt64,
            until: UInt64, oldest: UInt64, newest: UInt64
        ) {
            self.name = name
            self.id = id
            self.partitioning = partitioning
            self.engine = engine
            self.since = since
            self.until = until
            self.oldest = oldest
            self.newest = newest
        }
    }

    /// A recovery point that an operator has chosen to keep beyond the retention period.
    public struct KeptLine: Codable, Sendable {
        /// The recovery point as a sequencer.
        public var moment: String
        public var at: UInt64
        public var note: String

        public init(moment: String, at: UInt64, note: String) {
            self.moment = moment
            self.at = at
            self.note = note
        }
    }

    /// A flush of a database or a drop of a table.
    public struct DeletionLine: Codable, Sendable {
        public var table: String
        /// `flush` or `drop`.
        public var kind: String
        public var at: UInt64
        /// The recovery point just before the flush or drop, in the form that the `at` argument of a restore accepts.
        public var point: String

        public init(table: String, kind: String, at: UInt64, point: String) {
            self.table = table
            self.kind = kind
            self.at = at
            self.point = point
        }
    }

    public var destination: String
    public var pages: Int
    public var changeSets: Int
    public var bytes: UInt64
    public var tables: [TableLine]
    public var kept: [KeptLine]
    /// The names of damaged or missing objects.
    public var unusable: [String]
    /// The latest 1,000 flushes and drops, newest first.
    public var deletions: [DeletionLine]?

    public init(
        destination: String, pages: Int, changeSets: Int, bytes: UInt64, tables: [TableLine],
        kept: [KeptLine], unusable: [String]
    ) {
        self.destination = destination
        self.pages = pages
        self.changeSets = changeSets
        self.bytes = bytes
        self.tables = tables
        self.kept = kept
        self.unusable = unusable
    }
}

public struct DataVerificationView: Codable, Sendable {
    public struct TableLine: Codable, Sendable {
        public var name: String
        /// False if some of the table's changes are missing from the backup.
        public var isComplete: Bool
        /// The latest time to which the whole table can be restored, in Unix milliseconds, or 0 if there is none.
        public var latestRestorable: UInt64
        /// The names of the missing or damaged objects that make the table's backup incomplete, as far as they are
        /// known.
        public var objects: [String]

        public init(name: String, isComplete: Bool, latestRestorable: UInt64, objects: [String]) {
            self.name = name
            self.isComplete = isComplete
            self.latestRestorable = latestRestorable
            self.objects = objects
        }
    }

    public var destination: String
    public var objects: Int
    public var bytes: UInt64
    /// Missing or damaged objects, then the reasons why a restore would be incomplete.
    public var findings: [BackupFindingView]
    /// Whether the newest state can be restored completely. It can be true despite damaged objects that are not needed.
    public var isRestorable: Bool
    public var tables: [TableLine]

    public init(
        destination: String, objects: Int, bytes: UInt64, findings: [BackupFindingView],
        isRestorable: Bool, tables: [TableLine]
    ) {
        self.isRestorable = isRestorable
        self.tables = tables
        self.destination = destination
        self.objects = objects
        self.bytes = bytes
        self.findings = findings
    }
}
