import ControllerCore
import KVBase
import Metrics
import QuorumCore
import ShardCore
import Synchronization

/// The metrics of quorum tables: shards with too few live owners, stored hints and tombstones, and repairs that wait
/// for unresponsive owners.
struct OwnerMetrics: Sendable {
    static let states = ["whole", "changing", "short"]

    private let shards: [Gauge]
    private let keptWrites: Gauge
    private let keptWritesAge: Gauge
    private let keptDeletesAge: Gauge
    private let awaited = Box()

    private final class Box: Sendable {
        let samples = Mutex<[MetricSample]>([])
    }

    init(_ registry: MetricsRegistry, shownBy active: MetricsSwitch) {
        shards = Self.states.map {
            registry.gauge(
                "kvcontroller_leaderless_shards", "Shards of quorum tables.",
                MetricLabel("state", $0), shownBy: active)
        }
        keptWrites = registry.gauge(
            "kvcontroller_kept_writes", "Hints stored for hinted handoff.",
            shownBy: active)
        keptWritesAge = registry.gauge(
            "kvcontroller_kept_writes_age_seconds",
            "Longest time that a node has held hints; 0 without hints.", shownBy: active)
        keptDeletesAge = registry.gauge(
            "kvcontroller_kept_deletes_age_seconds",
            "Age of the oldest tombstone in quorum tables; 0 without one.",
            shownBy: active)
        let awaited = awaited
        registry.collector(
            "kvcontroller_awaited_shards", .gauge,
            "Shards waiting for anti-entropy repair with this node."
        ) { active.isOn ? awaited.samples.withLock { $0 } : [] }
    }

    func update(_ controller: Controller, now: Instant, wallClock: UInt64) {
        var counts = [Int64](repeating: 0, count: Self.states.count)
        var (kept, since, oldest) = (UInt64(0), now, UInt64.max)
        // The number of shards that wait for each node. It is only looked up, never iterated.
        var silent: [NodeID: Int] = [:]
        for status in controller.records.owners.elements {
            counts[state(of: status, controller)] += 1
            kept += status.hintCount
            since = min(since, status.hintsSince ?? now)
            oldest = min(oldest, status.oldestDelete ?? .max)
            let group = controller.records.groups[status.group]
            for node in Set(status.silent.compactMap { group?.placement(of: $0)?.node }) {
                silent[node, default: 0] += 1
            }
        }
        for (gauge, count) in zip(shards, counts) { gauge.set(count) }
        keptWrites.set(Int64(kept))
        keptWritesAge.set(Int64((now - since).count / 1_000_000_000))
        keptDeletesAge.set(Int64((wallClock - min(wallClock, oldest)) / 1_000_000_000))
        let samples = controller.nodes.elements.map { node in
            MetricSample(
                labels: [MetricLabel("node", node.record.name)],
                value: Double(silent[node.record.id] ?? 0))
        }
        awaited.samples.withLock { $0 = samples }
    }

    /// Returns the index in `states` of the shard's state: `short` if it has too few live owners, `changing` while its
    /// owners are being changed, and otherwise `whole`.
    private func state(of status: OwnerStatus, _ controller: Controller) -> Int {
        let group = controller.records.groups[status.group]
        let live = status.placement.readers.count { replica in
            group?.placement(of: replica).map { controller.nodes[$0.node]?.isLive == true } ?? false
        }
        guard live >= group?.wanted ?? 0 else { return 2 }
        return status.placement.isSettled ? 0 : 1
    }
}
