import DataBackup
import Glibc
import KVBase
import ObjectStore

/// The locations of the metadata and data backups at a destination, or nil for one that is not there. The setting
/// `backup.destination` stores both, `backup.to` only the metadata, and `data-backup.to` only the data.
public struct BackupLocations: Hashable, Sendable {
    public var metadata: String?
    public var data: String?

    /// Finds the backups at `location` by listing objects. A location without any backup counts as an empty metadata
    /// backup. If only one of the `data` and `metadata` folders has objects, both are still returned, so that reading
    /// them reports the loss.
    public init(at location: String, credentials: String?) throws(DatabaseError) {
        // Each new store may run a credential_process.
        var stores: [String: any ObjectStore] = [:]
        func names(in path: String, prefix: String = "") throws(DatabaseError) -> [String] {
            if !path.hasPrefix("s3://"), access(path + "/", F_OK) != 0,
                errno == ENOENT || errno == ENOTDIR
            {
                return []
            }
            if let store = stores[path] { return try store.list(prefix: prefix, after: "") }
            let store = try ObjectStoreLocation.open(path, credentials: credentials)
            stores[path] = store
            return try store.list(prefix: prefix, after: "")
        }
        func lastMetadataWrite(in path: String) throws(DatabaseError) -> UInt64? {
            let found = try names(in: path, prefix: "snapshot-") + names(in: path, prefix: "log-")
            return found.compactMap { BackupName($0)?.at }.max()
        }
        func holdsData(_ path: String) throws(DatabaseError) -> Bool {
            try names(in: path).contains { ObjectID($0) != nil }
        }

        let layout = BackupLayout(location)
        let direct = try lastMetadataWrite(in: location)
        let nested = try lastMetadataWrite(in: layout.metadata)
        // Both exist if the value of `backup.to` was reused for `backup.destination`.
        if let direct, direct >= nested ?? 0 {
            metadata = location
        } else if nested != nil {
            (metadata, data) = (layout.metadata, layout.data)
        } else if try holdsData(layout.data) {
            (metadata, data) = (layout.metadata, layout.data)
        } else if try holdsData(location) {
            data = location
        } else {
            metadata = location
        }
    }
}
