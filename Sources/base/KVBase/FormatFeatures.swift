/// The format version that each feature needs.
///
/// A gate names its feature, as in `formatVersion >= .programs`, so that a search finds all of its
/// uses. The numbers of released features never change.
extension FormatVersion {
    // MARK: Version 2

    /// Replicas evaluate read-modify-write updates from the log, which plain keys and transactions
    /// need.
    @inlinable public static var loggedUpdates: Self { .second }
    /// Unsafe quorum recovery, and nodes that keep a retired replica's data without running it.
    @inlinable public static var quorumRecovery: Self { .second }

    // MARK: Version 3

    /// Certificates, users, and authenticated identities in the audit log.
    @inlinable public static var authentication: Self { .third }
    /// Decisions record their kind, their subject and the command that caused them.
    @inlinable public static var decisionOrigins: Self { .third }

    // MARK: Version 4

    /// Continuous data backup, and restores of tables.
    @inlinable public static var dataBackup: Self { .fourth }
    /// Acknowledgement and read levels per table and per request.
    @inlinable public static var consistencyLevels: Self { .fourth }

    // MARK: Version 5

    /// Tables that use quorum replication instead of Raft.
    @inlinable public static var quorumTables: Self { .fifth }
    /// Raft heartbeats can ask followers for a shorter lease.
    @inlinable public static var briefLeases: Self { .fifth }
    /// A recovered group adopts the shards that the controller assigns to it.
    @inlinable public static var adoptedShards: Self { .fifth }

    // MARK: Version 6

    /// Leaders evaluate collections and scripts, and log their effects.
    @inlinable public static var programs: Self { .sixth }
    /// Numbered databases, and flushing them.
    @inlinable public static var databases: Self { .sixth }
    /// Publish and subscribe.
    @inlinable public static var pubSub: Self { .sixth }
    /// Quotas per user and table.
    @inlinable public static var quotas: Self { .sixth }
    /// Reads of several keys in one operation, and transactions that abort on an error.
    @inlinable public static var multiKeyOperations: Self { .sixth }
    /// The format version from which a hash that is converted to a table keeps its sequencer and permissions.
    @inlinable public static var hashConversion: Self { .sixth }
    /// Snapshots and shard copies are pulled in sorted slices, outside the Raft log, and can resume.
    @inlinable public static var bulkTransfers: Self { .sixth }
    /// Scans that count keys go in the order of routed keys, which lets a node skip unchanged data.
    @inlinable public static var incrementalCounts: Self { .sixth }
    /// Owners of a quorum table detect that they lost acknowledged writes.
    @inlinable public static var quorumRollbackDetection: Self { .sixth }
    /// Node heartbeats report request costs, health measurements and the tables that serve transactions.
    @inlinable public static var loadReports: Self { .sixth }
    /// The event log stores typed events beside their text.
    @inlinable public static var typedEvents: Self { .sixth }
    /// A node's probation is stored in the metadata, so that it survives a controller failover.
    @inlinable public static var storedProbation: Self { .sixth }
    /// The metadata lists the routers.
    @inlinable public static var routerMembers: Self { .sixth }
    /// API tokens and idempotency keys.
    @inlinable public static var apiTokens: Self { .sixth }
    /// The setting `cluster.name`.
    @inlinable public static var clusterNames: Self { .sixth }
    /// A leader transfer can wait for approval.
    @inlinable public static var proposedTransfers: Self { .sixth }
    /// Two tables can exchange their names.
    @inlinable public static var tableSwaps: Self { .sixth }
    /// Backup destinations and intervals in the metadata, and restores from other destinations.
    @inlinable public static var backupDestinations: Self { .sixth }

    // MARK: Version 7

    /// A shard moves between groups on the same disks without a copy.
    @inlinable public static var handovers: Self { .seventh }
    /// Colocated tables and transaction scopes, and the reports of the tables that transactions link.
    @inlinable public static var colocation: Self { .seventh }
    /// Groups compute digests of shards and check split keys.
    @inlinable public static var shardInspection: Self { .seventh }
    /// Hash fields and members that are longer than a key.
    @inlinable public static var largeFields: Self { .seventh }
    /// A leader's reply names the large hashes that a router with the setting `hashes.convert` should turn into tables.
    @inlinable public static var conversionRequests: Self { .seventh }
    /// `XINFO`, `MEMORY USAGE` and descriptions of large hashes.
    @inlinable public static var keyIntrospection: Self { .seventh }
    /// Nodes report the measured CPU time of requests, and tell their peers how overloaded they
    /// are.
    @inlinable public static var measuredLoad: Self { .seventh }
    /// The setting `copy.rate`.
    @inlinable public static var copyRateLimit: Self { .seventh }
    /// Grace periods and other timers survive a controller failover.
    @inlinable public static var storedTimers: Self { .seventh }
    /// A node that returns after its replacement becomes a spare.
    @inlinable public static var spareReturn: Self { .seventh }
    /// A shard's history records automatic splits and moves.
    @inlinable public static var shardHistory: Self { .seventh }
    /// A decommission is an operation of the controller.
    @inlinable public static var decommissions: Self { .seventh }
    /// A program can run for longer than a router waits for other requests.
    @inlinable public static var longPrograms: Self { .seventh }
    /// The effects of one program can span several log entries.
    @inlinable public static var largeCommits: Self { .seventh }
    /// A program carries the source of each script once.
    @inlinable public static var sharedScripts: Self { .seventh }
    /// Programs name their user, and leaders report the CPU time and written bytes that quotas charge.
    @inlinable public static var fairShares: Self { .seventh }
    /// Access rules can name a database.
    @inlinable public static var databasePermissions: Self { .seventh }
    /// Routers and leaders count the requests that a sharded database would refuse.
    @inlinable public static var shardingVerdicts: Self { .seventh }
    /// A blocked command stays registered at its leader until a write wakes it or its router cancels it.
    @inlinable public static var registeredWaits: Self { .seventh }
    /// Subscriptions continue at a new hub, and belong to a user.
    @inlinable public static var hubHandovers: Self { .seventh }
    /// The consumer groups of streams.
    @inlinable public static var consumerGroups: Self { .seventh }
    /// `KEYS`, `SCAN` and `DBSIZE` in scripts and transactions.
    @inlinable public static var keyspacePrograms: Self { .seventh }
}
