// Reads a backup directly, without a controller.

import AdminAPI
import DataBackup
import DeployCore
import FoundationEssentials
import KVBase
import MetadataBackup
import ObjectStore
import OperatorClient
import Quantities

struct BackupSource {
    static let flags: [Flag] = [
        .option("from", "LOCATION", "read the backup directly from this directory or s3:// URL"),
        .option(
            "credentials", "FILE",
            "S3 credentials file (access keys or credential_process); default: the environment"
        ),
        .option("key", "FILE", "encryption key file of the backup (the daemons' backup.key)"),
    ]
    /// `--data-from`, for the commands that read both the metadata backup and the data backup.
    static let dataFlag = Flag.option(
        "data-from", "LOCATION", "the data backup, if it has its own destination (data-backup.to)")
    static let recoveryPointFlag = Flag.option(
        "at", "REVISION|TIME",
        "a revision, a point in time (2026-03-01T12:00:00Z, 2026-03-01) or an age (10m, 7d)"
    )

    /// The metadata backup. It has no metadata objects unless `hasMetadata` is true.
    let archive: BackupArchive
    /// False if `--from` names only a data backup.
    let hasMetadata: Bool
    /// The directory or `s3://` URL of the data backup. Nil if there is only a metadata backup.
    let dataLocation: String?
    /// The path given with `--credentials`.
    let credentials: String?
    let keys: ArchiveKeys
    var location: String { archive.destination.description }

    /// Opens the backup that `--from` or `--data-from` names. Returns nil without these flags.
    init?(_ invocation: Invocation) throws(Failure) {
        let separateData = invocation.string("data-from")
        guard let location = invocation.string("from") ?? separateData else { return nil }
        let credentials = invocation.string("credentials")
        self.credentials = credentials
        keys = try Self.readKeys(invocation.string("key"))
        // Rejects an invalid location before it is searched.
        let store = try Self.open(location, credentials: credentials)
        let found = try failing(library: BackupLocations(at: location, credentials: credentials))
        hasMetadata = found.metadata != nil
        dataLocation = separateData ?? found.data
        archive = BackupArchive(
            try Self.open(found.metadata ?? location, credentials: credentials), keys: keys)
        for folder in Self.restoredFolders(in: store, at: location) {
            invocation.warn(
                "\(location) also has the backup of a cluster that was restored from it; to read "
                    + "that one, append /\(folder) to the path")
        }
    }

    /// Returns the folders under `location` that hold the backups of clusters restored from this backup with `cluster
    /// apply --restore-from`.
    private static func restoredFolders(in store: any ObjectStore, at location: String) -> [String]
    {
        let names =
            location.hasPrefix("s3://")
            ? try? store.list(prefix: BackupLocation.restoredPrefix)
            : try? FileManager.default.contentsOfDirectory(atPath: location)
        return BackupLocation.restoredFolders(among: names ?? [])
    }

    static func readKeys(_ file: String?) throws(Failure) -> ArchiveKeys {
        do throws(DatabaseError) {
            return try ArchiveKeys(file: file)
        } catch {
            throw Failure(.usage, error.message)
        }
    }

    static func open(_ location: String, credentials: String?) throws(Failure) -> any ObjectStore {
        do throws(DatabaseError) {
            return try ObjectStoreLocation.open(location, credentials: credentials)
        } catch {
            // No request was sent yet: the command lacks credentials.
            throw error.code == .unauthenticated
                ? Failure(.usage, error.message) : Failure(library: error)
        }
    }

    func list() throws(Failure) -> BackupListView {
        try failing(library: BackupListView(try archive.catalog(), destination: location))
    }

    func show(
        _ recoveryPoint: BackupPoint, _ progress: (Int, Int) -> Void
    ) throws(Failure) -> BackupContentsView {
        let state = try failing(
            library: archive.state(at: recoveryPoint, now: Clock.now, progress: progress))
        return try failing(library: BackupContentsView(state, destination: location))
    }

    func verify(_ progress: (Int, Int) -> Void) throws(Failure) -> BackupVerificationView {
        try failing(
            library: BackupVerificationView(
                try archive.verify(progress: progress), destination: location))
    }
}

extension Invocation {
    /// Parses `--at` as a revision or time in the metadata backup. The default is the newest.
    func metadataRecoveryPoint() throws(Failure) -> BackupPoint {
        guard let text = string("at") else { return .newest }
        if let revision = UInt64(text) { return .revision(Revision(revision)) }
        if let date = Clock.date(text) {
            return .time(UInt64(date.timeIntervalSince1970 * 1_000) + 999)
        }
        guard let ago = Quantity.distance(text) else {
            throw usage(
                "--at takes a revision, a time with its zone (2026-03-01T12:00:00Z, 2026-03-01T13:00:00+01:00), a day in "
                    + "UTC (2026-03-01), or how long ago in ms, s, m, h and d (10m, 1h30m, 7d), not '\(text)'"
            )
        }
        return .time(UInt64(max(0, Date.now.timeIntervalSince1970 - ago) * 1_000))
    }
}

extension Failure {
    /// Converts an error of the database's own libraries.
    init(library error: DatabaseError) {
        self =
            error.fault == .newer
            ? Failure(.newer, error.message)
            : Failure(ClientError(.answered(error.code), error.message))
    }
}

/// Evaluates a call of the database's own libraries, and converts its error to a `Failure`.
func failing<Result>(
    library body: @autoclosure () throws(DatabaseError) -> Result
) throws(Failure) -> Result {
    do throws(DatabaseError) { return try body() } catch { throw Failure(library: error) }
}
