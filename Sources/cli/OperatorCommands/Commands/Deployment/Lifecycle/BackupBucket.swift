import DataBackup
import DeployCore
import Glibc
import KVBase
import MetadataBackup
import ObjectStore

/// The S3 destination of a cluster's backup, reached from the operator's machine.
struct BackupBucket {
    /// The byte range of the cluster ID in the header of a metadata backup object. The header is never encrypted.
    private static let clusterBytes = 9..<17

    private let data: any ObjectStore
    private let metadata: any ObjectStore

    /// Opens the backup at `destination`, or returns nil if it is not in S3. Throws if the bucket cannot be listed, so
    /// that an access problem is found before the command changes anything.
    init?(_ destination: String?, credentials source: Topology.SecretSource?) throws(DeployError) {
        guard let destination, !BackupLocation(destination).isDirectory else { return nil }
        let credentials = try source.map(Self.file)
        let layout = BackupLayout(destination)
        do throws(DatabaseError) {
            data = try ObjectStoreLocation.open(layout.data, credentials: credentials)
            metadata = try ObjectStoreLocation.open(layout.metadata, credentials: credentials)
            _ = try metadata.list(prefix: "snapshot-")
        } catch {
            throw DeployError(
                .refused, "cannot reach the backup from this machine: \(error.message)")
        }
    }

    /// Deletes the data and metadata backup objects of the cluster `clusterID`. Other clusters' objects and
    /// unrecognized objects are kept.
    func deleteObjects(of clusterID: String) throws(DeployError) {
        guard let cluster = UInt64(hex: clusterID) else {
            throw DeployError(.failed, "'\(clusterID)' is not a cluster ID")
        }
        let (data, metadata) = (data, metadata)
        let header = withUnsafeBytes(of: cluster.littleEndian) { Bytes($0) }
        do throws(DatabaseError) {
            let objects = try data.list(prefix: clusterID + "-").filter { ObjectID($0) != nil }
            try Self.forEach(objects, in: data) { (name) throws(DatabaseError) in
                try data.delete(name)
            }
            try Self.forEach(try metadata.list().filter { BackupName($0) != nil }, in: metadata) {
                (name) throws(DatabaseError) in
                if try metadata.get(name, .bytes(Self.clusterBytes)) == header {
                    try metadata.delete(name)
                }
            }
        } catch {
            throw DeployError(.failed, "cannot delete the backup: \(error.message)")
        }
    }

    private static func forEach(
        _ names: [String], in store: any ObjectStore,
        _ request: @escaping @Sendable (String) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try store.pool.forEach(names, request: request) { (_, result) throws(DatabaseError) in
            try result.get()
        }
    }

    /// Returns the path of a file that holds the secret. A secret from an environment variable is written to an unnamed
    /// temporary file, which disappears when the process exits.
    private static func file(of source: Topology.SecretSource) throws(DeployError) -> String {
        switch source {
        case .file(let path): return path
        case .environment(let variable):
            guard let value = getenv(variable), let file = tmpfile(), fputs(value, file) >= 0,
                fflush(file) == 0
            else { throw DeployError(.refused, "cannot read the environment variable \(variable)") }
            return "/proc/self/fd/\(fileno(file))"
        }
    }
}
