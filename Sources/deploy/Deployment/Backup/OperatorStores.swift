import DeployCore
import Glibc
import KVBase
import ObjectStore

/// Reads a backup in S3 from the operator's machine, while no host has kvctl installed to do so.
struct OperatorStores: BackupStores {
    /// The size limit of the credentials, in bytes. It is the minimum capacity of a pipe, so writing them to one never
    /// blocks.
    private static let credentialsBytesMax = 4_096

    private let keys: S3Keys

    /// Returns nil unless `credentials`, the contents of a credentials file, hold access keys. A `credential_process`
    /// is meant for the hosts, and is not run here.
    init?(credentials: Bytes?) {
        var ends: [Int32] = [0, 0]
        guard let credentials, credentials.count <= Self.credentialsBytesMax,
            !credentials.contains(Bytes("credential_process".utf8)), pipe(&ends) == 0
        else { return nil }
        defer { close(ends[0]) }
        // The parser takes a path, and a pipe keeps the secret off the disk.
        let written = write(ends[1], credentials, credentials.count)
        close(ends[1])
        guard written == credentials.count, let keys = try? S3Keys.find("/dev/fd/\(ends[0])")
        else { return nil }
        self.keys = keys
    }

    func open(_ location: BackupLocation) throws(DatabaseError) -> any ObjectStore {
        do throws(DatabaseError) {
            return try S3Store(ObjectStoreLocation.settings(location.description)) { [keys] in keys
            }
        } catch {
            // The URL may name a CA file that only the hosts have.
            throw DatabaseError(.unavailable, error.message)
        }
    }
}
