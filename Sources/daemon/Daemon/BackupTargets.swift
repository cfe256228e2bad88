import Configuration
import KVBase

/// Where a daemon stores backups: under `backup.destination`, or at the separate `backup.to` and
/// `data-backup.to`.
public struct BackupTargets: Sendable {
    public struct Target: Hashable, Sendable {
        public var location: String
        public var credentials: String?
        public var keyFile: String?
    }

    /// The targets of the data backup and of the metadata backup. Each is nil if that backup is off.
    public private(set) var data: Target?
    public private(set) var metadata: Target?
    /// Whether both locations are `backup.destination`, where each backup has a subdirectory.
    public let isShared: Bool
    public private(set) var warnings: [String] = []

    /// Derives the targets from the settings, and throws if they conflict. Nodes have no
    /// `backup.to`.
    public init(_ settings: Settings, isController: Bool) throws(DatabaseError) {
        func exclude(_ name: String, by other: String, _ remedy: String) throws(DatabaseError) {
            guard settings.isSet(name), settings.isSet(other) else { return }
            throw DatabaseError(
                .invalidRequest,
                "\(settings.origin(name)): \(name) cannot be used with \(other); \(remedy)")
        }
        let shared = "backup.destination"
        let both = "\(shared) covers both data and metadata, so remove one of them"
        try exclude("data-backup.to", by: shared, both)
        try exclude("data-backup.credentials", by: shared, "use backup.credentials")
        try exclude("data-backup.key", by: shared, "use backup.key")
        try exclude("data-backup.key", by: "backup.key", "put all keys into backup.key")
        if isController {
            try exclude("backup.to", by: shared, both)
        } else {
            try exclude("backup.credentials", by: "data-backup.to", "use data-backup.credentials")
        }

        var warnings: [String] = []
        func target(_ name: String, credentials: String, key: String?) throws(DatabaseError)
            -> Target?
        {
            guard settings.isSet(name) else { return nil }
            let location = try settings.directory(name)
            if let warning = location.warning { warnings.append(warning) }
            return Target(
                location: location.value, credentials: settings.optionalString(credentials),
                keyFile: key)
        }
        let key = settings.optionalString("backup.key")
        isShared = settings.isSet(shared)
        if isShared {
            data = try target(shared, credentials: "backup.credentials", key: key)
            if isController { metadata = data }
        } else {
            if isController {
                metadata = try target("backup.to", credentials: "backup.credentials", key: key)
            }
            data = try target(
                "data-backup.to", credentials: "data-backup.credentials",
                key: key ?? settings.optionalString("data-backup.key"))
        }
        self.warnings = warnings
    }
}
