// How one node is configured.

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
    /// The bytes of checkpointed entries that stay in memory for followers that lag a little.
    var retainedBytes: Int
    /// Most bytes of entries kept on each disk for replicas that are further behind.
    var spillBytes: Int
    /// The most bytes of hints that the node keeps for other replicas.
    var hintsBytes: UInt64
    /// Memory for decompressed blocks of all LSM engines of the node together.
    var cacheBytes: Int
    /// Most look-ups in engines at a time, that of the loop included. Above zero.
    var readThreads: Int
    /// A request that takes longer is logged as slow. Zero turns that off.
    var slowRequest: Nanoseconds
    /// The time between two scrubs of a disk. With zero, scrubs run only on request.
    var scrubPeriod: Nanoseconds
    /// Most bytes per second that the check of one disk reads. Above zero.
    var scrubBytesPerSecond: UInt64
    /// The destination of data backups; nil if this node uploads none.
    var dataBackup: DataBackupDestination?
    /// The most bytes of changes that wait on disk to be stored there.
    var backupSpoolBytes: UInt64
}
