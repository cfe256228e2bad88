import ClusterReports
import ControllerCore
import EventLoop
import KVBase
import Metrics
import RPC
import ShardCore
import Synchronization

/// The controller's metrics. Gauges of the cluster's state are exported only while it is active.
struct ControllerMetrics: Sendable {
    static let nodeStates = ["up", "ill", "suspect", "down", "spare", "draining", "maintenance"]
    static let shardHealths = ["ok", "under_replicated", "unavailable", "misplaced"]
    static let groupHealths = ["ok", "under_replicated", "no_leader", "no_quorum"]

    /// The core's last seen totals of heartbeats, ignored heartbeats, leader changes and nominations, from which
    /// `update` computes the counters' increments.
    private final class TermTotals: Sendable {
        let list = Mutex([TermTotal](repeating: TermTotal(), count: 4))
    }

    let isServing: Gauge
    let isLeader: Gauge
    let hasLeader: Gauge
    let isOutdated: Gauge
    let revision: Gauge
    let heartbeats: Counter
    let heartbeatsIgnored: Counter
    let leaderChanges: Counter
    let nominations: Counter
    let tableRequests: Counter
    let proceduresInFlight: Gauge
    let retiredReplicas: Gauge
    let fsyncDuration: DurationHistogram
    let tickDuration: DurationHistogram
    let lastTick: Gauge
    let level: Gauge
    let irreplaceable: Gauge
    let storeRecords: Gauge
    let storeBytes: Gauge
    private let restored: Gauge
    private let operations: OperationMetrics
    private let owners: OwnerMetrics
    private let balance: BalanceMetrics
    private let nodes: [Gauge]
    private let routers: [Gauge]
    private let maintenances = Samples()
    private let probations = Samples()
    private let termTotals = TermTotals()
    private let shards: [Gauge]
    private let groups: [Gauge]
    let connections: Gauge
    let clock = ClusterClock()
    /// Exports the cluster's metrics only while this controller is active, because a standby's view is incomplete.
    private let active = MetricsSwitch()

    /// The samples of one per-node metric, which appear and disappear with their nodes.
    private final class Samples: Sendable {
        let list = Mutex<[MetricSample]>([])
    }

    init(_ registry: MetricsRegistry) {
        isServing = registry.gauge(
            "kvcontroller_serving", "1 while this controller is active and serving.")
        isLeader = registry.gauge(
            "kvcontroller_is_leader", "1 while this is the active controller.")
        hasLeader = registry.gauge(
            "kvcontroller_has_leader", "1 while this controller knows of an active controller.")
        isOutdated = registry.gauge(
            "kvcontroller_metadata_outdated",
            "1 once this controller has halted because nodes have seen newer metadata.")
        revision = registry.gauge(
            "kvcontroller_metadata_revision", "The newest revision of the metadata store.")
        heartbeats = registry.counter(
            "kvcontroller_heartbeats_total", "Heartbeats received from nodes.",
            MetricLabel("result", "taken"))
        heartbeatsIgnored = registry.counter(
            "kvcontroller_heartbeats_total", "Heartbeats received from nodes.",
            MetricLabel("result", "ignored"))
        leaderChanges = registry.counter(
            "kvcontroller_leader_changes_total", "Group leader changes observed.")
        nominations = registry.counter(
            "kvcontroller_nominations_total", "Replicas nominated to stand for election.")
        tableRequests = registry.counter(
            "kvcontroller_table_requests_total", "Requests to create or drop a table.")
        proceduresInFlight = registry.gauge(
            "kvcontroller_operations_in_flight", "Operations in progress.",
            MetricLabel("kind", "table"), shownBy: active)
        fsyncDuration = registry.histogram(
            "kvcontroller_metadata_fsync_duration_seconds", "Syncs of the metadata log.")
        tickDuration = registry.histogram(
            "kvcontroller_reconcile_duration_seconds", "Duration of one reconciliation pass.")
        lastTick = registry.gauge(
            "kvcontroller_reconcile_last_success_timestamp_seconds",
            "When the cluster was last checked, in seconds since 1970.", shownBy: active)
        operations = OperationMetrics(registry, shownBy: active)
        owners = OwnerMetrics(registry, shownBy: active)
        balance = BalanceMetrics(registry, shownBy: active)
        retiredReplicas = registry.gauge(
            "kvcontroller_retired_replicas", "Replaced replicas pending deletion.",
            shownBy: active)
        level = registry.gauge(
            "kv_cluster_level", "Cluster format version, as this controller knows it.")
        irreplaceable = registry.gauge(
            "kvcontroller_replicas_irreplaceable",
            "Replicas for which no replacement node is available if their node fails.",
            shownBy: active)
        storeRecords = registry.gauge(
            "kvcontroller_metadata_records", "Records in the metadata store.")
        storeBytes = registry.gauge(
            "kvcontroller_metadata_memory_bytes", "Memory used by the metadata store.")
        restored = registry.gauge(
            "kvcontroller_metadata_restored_timestamp_seconds",
            "When the metadata was last restored from a backup or from the nodes, in seconds since 1970; 0: never.",
            shownBy: active)
        connections = registry.gauge(
            "kvcontroller_connections",
            "Open connections of nodes, routers, tools and controllers.")
        let (active, clock) = (active, clock)
        registry.gauge(ClusterClock.metricName, ClusterClock.metricHelp) {
            clock.offsetSeconds
        }
        nodes = Self.nodeStates.map {
            registry.gauge(
                "kvcontroller_nodes", "Nodes by state.", MetricLabel("state", $0), shownBy: active)
        }
        routers = RouterMember.State.allCases.map {
            registry.gauge(
                "kvcontroller_router_members", "Registered routers by state.",
                MetricLabel("state", "\($0)"), shownBy: active)
        }
        let probations = probations
        registry.collector(
            "kvcontroller_node_probation", .gauge, "1 for a node on probation, else 0."
        ) { active.isOn ? probations.list.withLock { $0 } : [] }
        let maintenances = maintenances
        registry.collector(
            "kvcontroller_node_maintenance", .gauge, "1 for a node in maintenance, else 0."
        ) { active.isOn ? maintenances.list.withLock { $0 } : [] }
        groups = Self.groupHealths.map {
            registry.gauge(
                "kvcontroller_groups", "Groups by health.", MetricLabel("health", $0),
                shownBy: active)
        }
        shards = Self.shardHealths.map {
            registry.gauge(
                "kvcontroller_shards", "Shards by the health of their group.",
                MetricLabel("health", $0), shownBy: active)
        }
    }

    /// Must be called with each new core, before its first step.
    func didTakeOver(_ controller: Controller) {
        operations.didTakeOver(
            finished: controller.storedOperations.map(\.record).filter(\.isFinished))
    }

    /// Copies the state of the cluster into the metrics. `wallClock` is in nanoseconds since 1970.
    func update(
        _ controller: Controller, progress: [OperationRecord.Kind: Int], now: Instant,
        wallClock: UInt64
    ) {
        isLeader.set(controller.isActive ? 1 : 0)
        hasLeader.set(controller.isActive ? 1 : 0)
        isServing.set(controller.isActive ? 1 : 0)
        revision.set(Int64(controller.revision.rawValue))
        let counts = [
            (heartbeats, controller.heartbeatCount),
            (heartbeatsIgnored, controller.heartbeatsIgnoredCount),
            (leaderChanges, controller.leaderChangeCount),
            (nominations, controller.nominationCount),
        ]
        termTotals.list.withLock { totals in
            for (index, (counter, count)) in counts.enumerated() {
                counter.increment(by: totals[index].advance(to: count, in: controller))
            }
        }
        operations.update(controller, progress)
        balance.update(controller)
        owners.update(controller, now: now, wallClock: wallClock)
        restored.set(Int64(controller.restoredAt / 1_000))
        retiredReplicas.set(Int64(controller.pendingDeletions.retired.count))
        proceduresInFlight.set(Int64(controller.proceduresInFlight))
        var nodeCounts = [Int64](repeating: 0, count: Self.nodeStates.count)
        for node in controller.nodes.elements {
            if let index = Self.nodeStates.firstIndex(of: node.stateName) { nodeCounts[index] += 1 }
        }
        for (gauge, count) in zip(nodes, nodeCounts) { gauge.set(count) }
        for (gauge, state) in zip(routers, RouterMember.State.allCases) {
            gauge.set(Int64(controller.routers.count(state)))
        }
        let maintained = controller.nodes.elements.map { node in
            MetricSample(
                labels: [MetricLabel("node", node.record.name)], value: node.isInMaintenance ? 1 : 0
            )
        }
        maintenances.list.withLock { $0 = maintained }
        let onProbation = controller.nodes.elements.map { node in
            MetricSample(
                labels: [MetricLabel("node", node.record.name)],
                value: node.probation.isActive ? 1 : 0)
        }
        probations.list.withLock { $0 = onProbation }
        var shardCounts = [Int64](repeating: 0, count: Self.shardHealths.count)
        var groupCounts = [Int64](repeating: 0, count: Self.groupHealths.count)
        let zones = Set(controller.nodes.elements.filter(\.isLive).map(\.record.zone))
        for group in controller.groups.elements {
            let health = group.health(in: controller)
            let shardHealth =
                health == .healthy && group.isMisplaced(in: controller, zones: zones)
                ? Self.misplaced : health.rawValue
            shardCounts[shardHealth] += Int64(controller.shards.count(in: group.record.id))
            let hasNoQuorum = health == .unavailable && !group.hasLiveMajority(in: controller)
            groupCounts[hasNoQuorum ? Self.noQuorum : health.rawValue] += 1
        }
        for (gauge, count) in zip(shards, shardCounts) { gauge.set(count) }
        for (gauge, count) in zip(groups, groupCounts) { gauge.set(count) }
        active.isOn = controller.isActive
    }

    /// Marks this controller as not active, and stops exporting the cluster's metrics, which the next active controller
    /// exports.
    func standDown() {
        isServing.set(0)
        isLeader.set(0)
        active.isOn = false
    }

    private static let misplaced = 3
    private static let noQuorum = 3

    /// Returns why this controller is neither active nor able to take over, or nil if it is ready.
    func unreadiness(obstacle: String?) -> String? {
        guard isServing.value != 1 else { return nil }
        return obstacle ?? (hasLeader.value == 1 ? nil : "no active controller is known")
    }

    /// Returns a one-line summary of the controller's state for `systemctl status`.
    func sentence(_ raft: MetadataRaftMetrics, obstacle: String?) -> String {
        guard isServing.value == 1 else {
            if let obstacle { return "cannot become active: \(obstacle)" }
            if hasLeader.value == 1 { return "standing by: another controller is active" }
            return "waiting for a majority of the controllers: \(raft.reachable.value) of "
                + "\(raft.members.value) reachable"
        }
        func listed(_ gauges: [Gauge], _ names: [String]) -> String {
            let parts = zip(gauges, names).filter { $0.0.value > 0 }.map { "\($0.0.value) \($0.1)" }
            return parts.isEmpty ? "none" : parts.joined(separator: " ")
        }
        return "acting: nodes \(listed(nodes, Self.nodeStates)); shards "
            + listed(shards, Self.shardHealths)
            + "; metadata revision \(revision.value)"
    }
}
