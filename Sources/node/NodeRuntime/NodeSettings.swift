// How one node is configured.

import DataBackup
import KVBase
import Trust

/// What a node is told by its configuration.
struct NodeSettings: Sendable {
    /// What a person should look at.
    var warnings: [String]
    var name: String
    var dataDirectories: [String]
    var rpcAddress: SocketAddress
    /// What others are told instead.
    var announcedAddress: SocketAddress?
    /// Empty when there is no admin HTTP.
    var adminAddress: String
    var controllers: [SocketAddress]
    var keyring: KeyringSettings
    /// The limit for the copies of each disk, or `IOBudget.unlimited`. Above zero.
    var copyBytesPerSecond: UInt64
    var zone: String
    var isSpare: Bool
    /// Log bytes of a disk after which its engines are made durable.
    var checkpointBytes: Int
    /// Entries kept in memory behind that point for followers that lag a little.
    var retainedBytes: Int
    /// Most bytes of entries kept on each disk for replicas that are further behind.
    var spillBytes: Int
    /// The most bytes of hints that the node keeps for other replicas.
    var hintsBytes: UInt64
    /// Memory for decompressed blocks of all LSM engines of the node together.
    var cacheBytes: Int
    /// Most look-ups in engines at a time, that of the loop included. Above zero.
    var readThreads: Int
    /// A request that takes longer is told in the log; zero tells none.
    var slowRequest: Nanoseconds
    /// Between two checks of data at rest; zero for none but those that are asked for.
    var scrubPeriod: Nanoseconds
    /// Most bytes per second that the check of one disk reads. Above zero.
    var scrubBytesPerSecond: UInt64
    /// Nil: this node stores nothing of a backup of the data.
    var dataBackup: DataBackupDestination?
    /// The most bytes of changes that wait on disk to be stored there.
    var backupSpoolBytes: UInt64
}
