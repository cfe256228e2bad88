import DataBackup
import KVBase
import Trust

/// The node's configuration, parsed and validated.
struct NodeSettings: Sendable {
    /// Problems with the settings that are logged for the operator.
    var warnings: [String]
    var name: String
    var dataDirectories: [String]
    var rpcAddress: SocketAddress
    /// The address that is announced to other processes in place of `rpcAddress`.
    var announcedAddress: SocketAddress?
    /// The address of the admin HTTP server, or empty if there is none.
    var adminAddress: String
    var controllers: [SocketAddress]
    var keyring: KeyringSettings
    /// The limit for each disk's copy traffic in bytes per second, or `IOBudget.unlimited`. It is above zero.
    var copyBytesPerSecond: UInt64
    var zone: String
    var isSpare: Bool
    /// The bytes logged on a disk after which its engines are checkpointed.
    var checkpointBytes: Int
    /// The bytes of checkpointed entries that stay in memory for followers that lag a little.
    var retainedBytes: Int
    /// Most bytes of entries kept on each disk for replicas that are further behind.
    var spillBytes: Int
    /// The most bytes of hints that the node keeps for other replicas.
    var hintsBytes: UInt64
    /// The bytes of memory for the block and record caches of all the node's LSM engines together.
    var cacheBytes: Int
    /// The most threads that read from engines at a time, including the event loop's. It is above zero.
    var readThreads: Int
    /// A request that takes longer is logged as slow. Zero turns that off.
    var slowRequest: Nanoseconds
    /// The time between two scrubs of a disk. With zero, scrubs run only on request.
    var scrubPeriod: Nanoseconds
    /// The most bytes per second that the scrub of one disk reads. It is above zero.
    var scrubBytesPerSecond: UInt64
    /// The destination of data backups; nil if this node uploads none.
    var dataBackup: DataBackupDestination?
    /// The most bytes of changes that may wait on the local disk for their upload to the backup.
    var backupSpoolBytes: UInt64
}
