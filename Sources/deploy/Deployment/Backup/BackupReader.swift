// What deployments need to know about a backup. kvctl implements it, because it has the code for the formats.

import DeployCore
import KVBase
import ObjectStore

/// Opens backup locations from one place: a host, or the operator's machine.
public protocol BackupStores: Sendable {
    /// Opens a location. A missing directory is listed as empty, and a subdirectory as `NAME/`.
    func open(_ location: BackupLocation) throws(DatabaseError) -> any ObjectStore
}

public protocol BackupReader: Sendable {
    /// Returns whose backup `location` holds, or nil if it holds none.
    func contents(of location: BackupLocation, in stores: any BackupStores) throws(DatabaseError)
        -> BackupContents?

    /// Reads from the backup of `cluster` what a restore needs to know. Throws unless the backup key and the CA root
    /// secret in `inputs` belong to that backup.
    func lostCluster(
        _ cluster: String, at location: BackupLocation, in stores: any BackupStores,
        _ inputs: RestoreInputs
    ) throws(DatabaseError) -> LostCluster
}

/// What the operator supplies for `apply --restore-from`.
public struct RestoreInputs: Sendable {
    public var source: BackupLocation
    /// The contents of the S3 credentials file. If `credentials` or `key` is nil, the secret that the topology file
    /// names is used instead.
    public var credentials: Bytes?
    public var key: Bytes?
    /// The text of the lost cluster's CA root secret, or nil if the new cluster gets another CA or none.
    public var rootSecret: Bytes?
    public var cluster: String?
    /// Whether the operator accepts a restore that lacks parts of the backup.
    public var acceptsLoss = false
    /// Further flags for `kvctl backup restore`.
    public var flags: [String] = []

    public init(source: BackupLocation) { self.source = source }
}

public struct LostCluster: Sendable {
    public var id: String
    public var location: BackupLocation
    /// The name of one object of the data backup, which each host reads to test its access.
    public var sample: String
    /// The text of the root secret that the new controllers need.
    public var rootSecret: Bytes?
    /// The number of the CA that clients trust. It starts at 1, and rises with each rotation.
    public var authority: UInt32 = 1

    public init(id: String, location: BackupLocation, sample: String) {
        (self.id, self.location, self.sample) = (id, location, sample)
    }
}

extension BackupReader {
    /// Returns the backup at `location`, if any, followed by the backups that restored clusters keep in its subfolders.
    func allContents(of location: BackupLocation, in stores: any BackupStores) throws(DatabaseError)
        -> [BackupContents]
    {
        let names = try stores.open(location).list(prefix: BackupLocation.restoredPrefix)
        let folders = BackupLocation.restoredFolders(among: names.filter { $0.contains("/") })
        var found: [BackupContents] = []
        for place in [location] + folders.map(location.appending) {
            if let contents = try contents(of: place, in: stores) { found.append(contents) }
        }
        return found
    }
}
