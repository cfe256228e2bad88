// Opens the backup that a restore reads.

import KVBase
import ObjectStore
import ShardCore
import Synchronization

/// The backup that a restore reads: one at a location from the request, or else the cluster's own. It cannot be written
/// through this type.
public final class SourceBackup: Sendable {
    private final class SharedCredentials: Sendable {
        let value = Mutex(RestoreSource.Credentials())
    }

    public let backup: DataBackupDestination
    private let credentials = SharedCredentials()
    private let ownsStore: Bool

    /// Prepares to read `source`, without any I/O. If `source` has no location, it reads `own`, the daemon's own backup
    /// destination. The credentials and keys of `own` are never used for a location from a request.
    public init(_ source: RestoreSource, own: DataBackupDestination?) throws(DatabaseError) {
        ownsStore = !source.location.isEmpty
        guard ownsStore else {
            guard let own else {
                throw DatabaseError(
                    .refused, "neither backup.destination nor data-backup.to is set on it")
            }
            backup = DataBackupDestination(readOnly: own.store, keys: own.keys)
            return
        }
        credentials.value.withLock { $0 = source.secrets.credentials }
        backup = DataBackupDestination(
            readOnly: try Self.store(at: source.location, credentials),
            keys: source.secrets.keys.isEmpty ? .none : try ArchiveKeys(text: source.secrets.keys))
    }

    public var currentCredentials: RestoreSource.Credentials { credentials.value.withLock { $0 } }

    /// Sets new credentials, which take effect when the store rejects the previous ones.
    public func renew(_ renewed: RestoreSource.Credentials) {
        credentials.value.withLock { $0 = renewed }
    }

    /// Aborts the pending requests to the object store, unless the store is the daemon's own backup destination.
    public func abort() {
        if ownsStore { backup.store.abort() }
    }

    /// Checks that this machine can list, read and decrypt an object.
    public func probe(_ object: String, of cluster: UInt64) throws(DatabaseError) {
        _ = try backup.store.list(prefix: object)
        _ = try backup.archive(of: cluster).object(object, in: backup.store)
    }

    private static func store(
        at location: String, _ credentials: SharedCredentials
    ) throws(DatabaseError) -> any ObjectStore {
        if location.hasPrefix("/") { return DirectoryStore(path: location, creates: false) }
        guard location.hasPrefix("s3://") else {
            throw DatabaseError(
                .invalidRequest,
                "the source of a restore must be an absolute path or s3://..., not '\(location)'")
        }
        guard credentials.value.withLock({ !$0.access.isEmpty && !$0.secret.isEmpty }) else {
            throw DatabaseError(
                .invalidRequest, "a restore from \(location) needs S3 credentials in the request")
        }
        return try S3Store(try ObjectStoreLocation.settings(location)) {
            () throws(DatabaseError) in
            credentials.value.withLock {
                S3Keys(
                    access: $0.access, secret: $0.secret, token: $0.token.isEmpty ? nil : $0.token)
            }
        }
    }
}
