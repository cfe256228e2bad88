/// The format version that each feature needs.
///
/// A gate names its feature, as in `formatVersion >= .programs`, so that a search finds all of its
/// uses. The numbers of released features never change.
extension FormatVersion {
    // MARK: Version 2

    /// The first format version in which replicas evaluate read-modify-write updates from the log, which plain keys and
    /// transactions need.
    @inlinable public static var loggedUpdates: Self { .second }
    /// The first format version with unsafe quorum recovery, and in which nodes can keep a retired replica's data
    /// without running it.
    @inlinable public static var quorumRecovery: Self { .second }

    // MARK: Version 3

    /// The first format version with certificates, users, and authenticated identities in the audit log.
    @inlinable public static var authentication: Self { .third }
    /// The first format version in which the controller's decision log records each entry's kind, its subject and the
    /// command that caused it.
    @inlinable public static var decisionOrigins: Self { .third }

    // MARK: Version 4

    /// The first format version with continuous data backup and table restores.
    @inlinable public static var dataBackup: Self { .fourth }
    /// The first format version with write acknowledgement and read consistency levels per table and per request.
    @inlinable public static var consistencyLevels: Self { .fourth }

    // MARK: Version 5

    /// The first format version with tables that use quorum replication instead of Raft.
    @inlinable public static var quorumTables: Self { .fifth }
    /// The first format version in which Raft heartbeats can ask followers for a shorter lease.
    @inlinable public static var briefLeases: Self { .fifth }
    /// The first format version in which a group, after an unsafe quorum recovery, adopts the shards that the
    /// controller assigns to it.
    @inlinable public static var adoptedShards: Self { .fifth }

    // MARK: Version 6

    /// The first format version with programs: leaders evaluate collection commands and scripts, and log their effects.
    @inlinable public static var programs: Self { .sixth }
    /// The first format version with numbered Redis databases, and with flushing them.
    @inlinable public static var databases: Self { .sixth }
    /// The first format version with Redis publish/subscribe.
    @inlinable public static var pubSub: Self { .sixth }
    /// The first format version with quotas per user and table.
    @inlinable public static var quotas: Self { .sixth }
    /// The first format version with reads of several keys in one operation, and with transactions that abort on an
    /// error.
    @inlinable public static var multiKeyOperations: Self { .sixth }
    /// The first format version in which a hash that is converted to a table keeps its sequencer and permissions.
    @inlinable public static var hashConversion: Self { .sixth }
    /// The first format version in which snapshots and shard copies are pulled in sorted batches, outside the Raft log,
    /// and can resume.
    @inlinable public static var bulkTransfers: Self { .sixth }
    /// The first format version in which scans that count keys go in the order of routed keys, which lets a node skip
    /// unchanged data.
    @inlinable public static var incrementalCounts: Self { .sixth }
    /// The first format version in which node heartbeats report request costs, health measurements and the tables that
    /// serve transactions.
    @inlinable public static var loadReports: Self { .sixth }
    /// The first format version in which the event log stores typed events beside their text.
    @inlinable public static var typedEvents: Self { .sixth }
    /// The first format version in which the probation of a node that keeps failing is stored in the metadata, so that
    /// it survives a controller failover.
    @inlinable public static var storedProbation: Self { .sixth }
    /// The first format version in which the metadata lists the routers.
    @inlinable public static var routerMembers: Self { .sixth }
    /// The first format version with API tokens and idempotency keys.
    @inlinable public static var apiTokens: Self { .sixth }
    /// The first format version with the setting `cluster.name`.
    @inlinable public static var clusterNames: Self { .sixth }
    /// The first format version in which a leader transfer can be stored as a proposal that waits for approval.
    @inlinable public static var proposedTransfers: Self { .sixth }
    /// The first format version in which two tables can exchange their names.
    @inlinable public static var tableSwaps: Self { .sixth }
    /// The first format version that stores backup destinations and intervals in the metadata, and allows restores from
    /// other destinations.
    @inlinable public static var backupDestinations: Self { .sixth }

    // MARK: Version 7

    /// The first format version in which a shard can move between groups on the same disks without being copied.
    @inlinable public static var handovers: Self { .seventh }
    /// The first format version with colocated tables and transaction scopes, and in which nodes report which tables
    /// are used together in transactions.
    @inlinable public static var colocation: Self { .seventh }
    /// The first format version in which groups compute digests of shards and check split keys.
    @inlinable public static var shardInspection: Self { .seventh }
    /// The first format version in which hash fields and collection members may be longer than a key.
    @inlinable public static var largeFields: Self { .seventh }
    /// The first format version in which every command on a hash that is not a table runs as a program (Redis commands
    /// that a leader evaluates).
    @inlinable public static var hashPrograms: Self { .seventh }
    /// The first format version with `XINFO`, `MEMORY USAGE` and descriptions of large hashes.
    @inlinable public static var keyIntrospection: Self { .seventh }
    /// The first format version in which nodes report the measured CPU time of requests, and tell their peers how
    /// overloaded they are.
    @inlinable public static var measuredLoad: Self { .seventh }
    /// The first format version with the setting `copy.rate`.
    @inlinable public static var copyRateLimit: Self { .seventh }
    /// The first format version in which grace periods and other timers survive a controller failover.
    @inlinable public static var storedTimers: Self { .seventh }
    /// The first format version in which a failed node that returns after its replicas were replaced can become a
    /// spare.
    @inlinable public static var spareReturn: Self { .seventh }
    /// The first format version in which a shard's history records automatic splits and moves.
    @inlinable public static var shardHistory: Self { .seventh }
    /// The first format version in which the controller runs a decommission as one of its multi-step operations.
    @inlinable public static var decommissions: Self { .seventh }
    /// The first format version in which a program (Redis commands that a leader evaluates) may run past a router's
    /// usual request timeout.
    @inlinable public static var longPrograms: Self { .seventh }
    /// The first format version in which the writes of one program (Redis commands that a leader evaluates) can span
    /// several log entries.
    @inlinable public static var largeCommits: Self { .seventh }
    /// The first format version in which a program (Redis commands sent to a leader) carries each script's source only
    /// once, however often it calls the script.
    @inlinable public static var sharedScripts: Self { .seventh }
    /// The first format version in which programs (Redis commands sent to a leader) name their user, and leaders report
    /// the CPU time and written bytes to charge to quotas.
    @inlinable public static var fairShares: Self { .seventh }
    /// The first format version in which access rules can name a database.
    @inlinable public static var databasePermissions: Self { .seventh }
    /// The first format version in which routers and leaders count the requests that would be refused if their database
    /// were sharded.
    @inlinable public static var shardingVerdicts: Self { .seventh }
    /// The first format version in which a blocked command stays registered at its leader until a write wakes it or its
    /// router cancels it.
    @inlinable public static var registeredWaits: Self { .seventh }
    /// The first format version in which subscriptions survive a change of the pub/sub hub, and belong to a user.
    @inlinable public static var hubHandovers: Self { .seventh }
    /// The first format version with consumer groups for Redis streams.
    @inlinable public static var consumerGroups: Self { .seventh }
    /// The first format version that allows `KEYS`, `SCAN` and `DBSIZE` in scripts and transactions.
    @inlinable public static var keyspacePrograms: Self { .seventh }

    // MARK: Version 8

    /// The first format version in which a failed `IF` on a hash that is not a table aborts its whole transaction.
    @inlinable public static var abortingConditions: Self { .eighth }
    /// The first format version in which a transaction can run `KV.PUT` on a hash that cannot get pages.
    @inlinable public static var recordsInHashes: Self { .eighth }
    /// The first format version in which nodes report how many keys have a TTL.
    @inlinable public static var expiryCounts: Self { .eighth }
    /// The first format version in which a stream's consumers have both the time of their last attempt and that of
    /// their last delivery.
    @inlinable public static var consumerActivity: Self { .eighth }
    /// The first format version in which scan cursors have at most 14 digits.
    @inlinable public static var shortCursors: Self { .eighth }
    /// The first format version in which routers mark the retry of a blocked command.
    @inlinable public static var markedRetries: Self { .eighth }
    /// The first format version in which routers report lost messages of committed writes to the pub/sub hub.
    @inlinable public static var lossReports: Self { .eighth }
    /// The first format version in which each log entry carries the time against which it checks expiry.
    @inlinable public static var loggedTime: Self { .eighth }
    /// The first format version in which daemons witness how far each other's disks and the metadata have come.
    @inlinable public static var witnesses: Self { .eighth }
    /// The first format version in which the controller compares replicas by itself, and replaces those that differ.
    @inlinable public static var replicaComparisons: Self { .eighth }
    /// The first format version in which a store keeps the records of a range until its disk has their replacement.
    @inlinable public static var retainedRanges: Self { .eighth }
    /// The first format version in which nodes keep copies of the metadata.
    @inlinable public static var metadataCopies: Self { .eighth }
}
