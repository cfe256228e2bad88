// The metadata backend, and migrations between backends. IDs are 16 hexadecimal digits.

import SecurityCore

extension API {
    public struct MigrateMetadata: PlannableRequest {
        public typealias Response = MigrationPlanView
        public typealias Plan = MigrationPlanView
        public static let endpoint = Endpoint(
            "metadata.migrate", .admin, .plans,
            "Migrate the metadata to or from etcd; poll metadata.home for progress")

        /// The new backend: `etcd` or `embedded`.
        public var to: String
        /// The URLs and the key prefix of etcd.
        public var endpoints: [String]?
        public var prefix: String?

        public init(to: String) {
            self.to = to
        }
    }

    public struct ShowMetadataBackend: APIRequest {
        public typealias Response = MetadataBackendView
        public static let endpoint = Endpoint(
            "metadata.home", .viewer, .reads, "Show the metadata backend of this controller",
            isServedByStandby: true)

        public init() {}
    }

    public struct CheckMigration: APIRequest {
        public typealias Response = PeerCheck
        public static let endpoint = Endpoint(
            "metadata.check", .admin, .reads,
            "Check that this controller can use a metadata backend", isServedByStandby: true,
            isInternal: true)

        /// The backend to check: `etcd` or `embedded`.
        public var to: String
        /// The URLs and the key prefix of etcd.
        public var endpoints: [String]?
        public var prefix: String?

        public init(to: String, endpoints: [String]? = nil, prefix: String? = nil) {
            self.to = to
            self.endpoints = endpoints
            self.prefix = prefix
        }
    }

    public struct PrepareMigration: APIRequest {
        public typealias Response = PreparedView
        public static let endpoint = Endpoint(
            "metadata.prepare", .admin, .reads,
            "Write this controller's embedded copy of the metadata", isServedByStandby: true,
            isInternal: true)

        /// The description of the migration: an encoded `MetadataMove`, in hexadecimal.
        public var move: String
        /// The key-value pairs that commit the migration, in hexadecimal.
        public var changes: [[String]]

        public init(move: String, changes: [[String]]) {
            self.move = move
            self.changes = changes
        }
    }
}

/// A committed migration of the metadata from one backend to another.
public struct MoveView: Codable, Sendable {
    public var id: String
    public var to: String
    /// The last revision in the old backend.
    public var revision: UInt64
    public var atMillis: UInt64
    public var caller: String
    public var endpoints: [String]
    public var prefix: String
    public var members: [String]

    public init(
        id: String, to: String, revision: UInt64, atMillis: UInt64, caller: String,
        endpoints: [String], prefix: String, members: [String]
    ) {
        self.id = id
        self.to = to
        self.revision = revision
        self.atMillis = atMillis
        self.caller = caller
        self.endpoints = endpoints
        self.prefix = prefix
        self.members = members
    }
}

/// The migration that a controller is running, or its last failed one.
public struct MigrationView: Codable, Sendable {
    public var id: String
    public var to: String
    public var phase: String
    public var copied: Int
    /// The total number of records to copy, or 0 until it is known.
    public var records: Int
    public var failure: String?

    public init(
        id: String, to: String, phase: String, copied: Int, records: Int, failure: String? = nil
    ) {
        self.id = id
        self.to = to
        self.phase = phase
        self.copied = copied
        self.records = records
        self.failure = failure
    }
}

/// The metadata backend of one controller.
public struct MetadataBackendView: Codable, Sendable {
    public var name: String
    /// The backend in use.
    public var form: String
    /// The backend that the controller's settings name.
    public var configured: String
    public var acting: Bool
    /// Why the controller cannot become active, or nil if nothing prevents it.
    public var obstacle: String?
    public var cluster: String
    public var revision: UInt64
    public var move: MoveView?
    /// `move` in its stored encoding, in hexadecimal, for other controllers.
    public var moveBytes: String?
    public var migration: MigrationView?
    /// What to change in the controller's settings, or nil if they match the backend.
    public var staleness: String?
    /// The ID of the latest upgrade finalization for which this controller has written the new version marker to its
    /// disk. Nil with the etcd backend.
    public var marked: UInt64?

    public init(
        name: String, form: String, configured: String, isActive: Bool, obstacle: String? = nil,
        cluster: String, revision: UInt64, move: MoveView? = nil, moveBytes: String? = nil,
        migration: MigrationView? = nil, staleness: String? = nil, marked: UInt64? = nil
    ) {
        self.name = name
        self.form = form
        self.configured = configured
        self.acting = isActive
        self.obstacle = obstacle
        self.cluster = cluster
        self.revision = revision
        self.move = move
        self.moveBytes = moveBytes
        self.migration = migration
        self.staleness = staleness
        self.marked = marked
    }
}

public struct PeerCheck: Codable, Sendable {
    /// The name of the responding controller.
    public var name: String

    public init(name: String) {
        self.name = name
    }
}

public struct PreparedView: Codable, Sendable {
    public var records: Int
    /// The SHA-256 of the metadata copy that the controller has written, in hexadecimal.
    public var digest: String

    public init(records: Int, digest: String) {
        self.records = records
        self.digest = digest
    }
}

/// A migration that has started or, in a dry run, would start.
public struct MigrationPlanView: Codable, Sendable {
    public var id: String
    public var from: String
    public var to: String
    public var endpoints: [String]
    public var prefix: String
    public var records: Int
    public var revision: UInt64
    /// The names of the controllers that switch to the new backend immediately.
    public var controllers: [String]
    /// The names of unreachable controllers, which switch to the new backend when they next start.
    public var absent: [String]
    public var dryRun: Bool

    public init(
        id: String, from: String, to: String, endpoints: [String], prefix: String, records: Int,
        revision: UInt64, controllers: [String], absent: [String], dryRun: Bool
    ) {
        self.id = id
        self.from = from
        self.to = to
        self.endpoints = endpoints
        self.prefix = prefix
        self.records = records
        self.revision = revision
        self.controllers = controllers
        self.absent = absent
        self.dryRun = dryRun
    }
}
