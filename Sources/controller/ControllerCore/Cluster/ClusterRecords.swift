import KVBase
import ShardCore

/// What the controller knows about the cluster: the stored records, and the latest reports of the nodes. It answers
/// queries and makes no decisions. The controller's components change it, while rules, planners and operation state
/// machines only read it.
///
/// No copy of this value may be kept while the controller handles an event, or the next write would copy whole
/// collections.
public struct ClusterRecords: ClusterView, Sendable {
    /// The cluster's ID, which was chosen at random when the cluster was created.
    public let clusterID: UInt64
    /// When the metadata was last restored, in milliseconds since 1970; 0 for never.
    public let restoredAt: UInt64
    public let settings: ControllerSettings
    /// The runtime settings that are durable and in effect.
    var runtime: RuntimeSettings
    /// The runtime settings including the changes that are not durable yet.
    var configured: RuntimeSettings
    public internal(set) var formatUpgrade: FormatUpgrade
    var ids: IDAllocators

    /// The time of the event that is being handled.
    var now = Instant.origin
    /// When this controller became active, or `.origin` before that.
    var activeSince = Instant.origin
    /// The last wall-clock reading, in milliseconds since 1970, and the monotonic time at which it arrived.
    var clock: (at: Instant, milliseconds: UInt64)?

    public internal(set) var nodes = Nodes()
    /// The nodes that announced their shutdown and have not returned. Unlike nodes in maintenance, they count as down.
    var cleanStops: NodeTimers
    /// The controllers and routers, as the runtime last reported them.
    var otherDaemons: [FormatUpgrade.Daemon] = []
    public internal(set) var groups = Groups()
    var formations = GroupFormations()
    var leaderTransfers = LeaderTransfers()
    public internal(set) var tables: Tables
    public internal(set) var shards: Shards
    /// When each shard was last split, moved or merged. Only shards that an operation has worked on have an entry.
    var histories = SortedRecords<ShardID, ShardHistory>()
    public internal(set) var owners = Owners()
    public internal(set) var loads = Loads()
    var prices = PriceEstimate()

    var operations: Operations
    /// The operation records that have been sent to the metadata store but are not durable yet, oldest first.
    var storingOperations: [OperationRecord] = []
    public internal(set) var pendingDeletions: PendingDeletions
    public internal(set) var dataBackup = DataBackup()
    public internal(set) var restoreSources = RestoreSources()

    /// The state of the rules, which includes what they have concluded, such as which replicas lag.
    var rules = RuleSet()
    var refusals = Refusals()
    /// The newest decision that an earlier controller logged with a load balancing prediction or its verdict, or nil if
    /// there is none.
    let inheritedCheck: Decision?

    /// Loads the stored records, except the runtime settings, which the caller passes to `adopt`. `clusterCandidate`
    /// becomes the cluster's ID if the store is empty.
    init(
        _ durable: DurableState = DurableState(), standby: StandbyShards? = nil,
        settings: ControllerSettings,
        clusterCandidate: UInt64, now: Instant
    ) {
        clusterID = durable.cluster == 0 ? clusterCandidate : durable.cluster
        restoredAt = durable.restoredAt
        self.settings = settings
        runtime = RuntimeSettings(settings)
        configured = runtime
        formatUpgrade = durable.formatUpgrade
        ids = durable.ids
        cleanStops = NodeTimers(durable.stops, now: now, key: StoreKey.stop)
        shards = Shards(standby, durable.shards)
        tables = Tables(durable.tables, &shards)
        operations = Operations(durable.operations, next: durable.nextOperation, now: now)
        pendingDeletions = PendingDeletions(durable.retired, durable.former)
        inheritedCheck = durable.decisions.last { $0.check != nil }
        for node in durable.nodes { nodes.add(node, now: now) }
        for record in durable.groups { groups.insert(record, on: &nodes) }
        for record in durable.owners {
            guard let shard = shards[record.shard] else { continue }
            owners.applyStored(record, in: shard.group, isShown: true)
            if shard.state == .dropping { owners.drop(shard.id) }
        }
        for (group, nomination) in durable.nominations {
            groups.update(group) { $0.nomination = nomination }
        }
        for id in durable.held { nodes.update(id) { $0.isHeld = true } }
        for history in durable.histories { histories.set(history, for: history.shard) }
        rules.repair = RepairRule(durable, now: now)
        rules.coldShards = ColdShardRule(stored: durable.cold)
        for (node, weight) in durable.weights { nodes.update(node) { $0.weight = weight } }
        for (node, record) in durable.probations where settings.detectsGrayFailures {
            nodes.update(node) { $0.probation = Probation(record, now: now) }
        }
        for (node, _) in durable.maintenances {
            nodes.update(node) { $0.maintenanceEnd = .distantFuture }
        }
    }

    public var proceduresInFlight: Int { tables.procedures.count }

    /// Returns whether a matching operation record has been sent to the metadata store but is not durable yet.
    func isStoring(_ matches: (OperationRecord) -> Bool) -> Bool {
        storingOperations.contains(where: matches)
    }

    // MARK: Planners

    public var shardPlanner: ShardOperationPlanner { ShardOperationPlanner(cluster: self) }
    public var replicaPlanner: ReplacementPlanner { ReplacementPlanner(cluster: self) }
    public var rebalancePlanner: RebalancePlanner { RebalancePlanner(cluster: self) }
    var shardTargets: ShardTargetChooser { ShardTargetChooser(cluster: self) }
}
