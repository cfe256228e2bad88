import ControllerCore
import KVBase
import Metrics
import ShardCore
import Synchronization

/// The metrics of operations and load. Groups and shards are labelled by their rank in load, so that the number of
/// series is bounded.
struct OperationMetrics: Sendable {
    static let kinds: [OperationRecord.Kind] = [
        .replaceReplica, .addReplica, .replaceNode, .drain, .transfer, .split, .move, .merge,
        .rebalance, .backup, .verifyBackup, .backupData, .verifyData, .restoreTable, .drill,
        .swapTables, .verifyTables, .decommission, .alterTables,
    ]
    static let results: [OperationRecord.Step] = [.done, .cancelled, .failed]
    /// How many of the busiest groups, and of the busiest shards, have their load exported.
    static let ranksMax = 10

    /// What has been counted already, so that each event increments a counter once.
    private struct Counted {
        /// The operations that had finished at the last update or takeover.
        var ended: Set<OperationID> = []
        var copiedBytes = TermTotal()
        var copiedRecords = TermTotal()
    }

    /// The gauges of running operations, in the order of `kinds`.
    private let inFlight: [Gauge]
    private let percents: [Gauge]
    private let paused: Gauge
    private let proposals: [Gauge]
    /// The counters of finished operations, indexed like `kinds` and then like `results`.
    private let ended: [[Counter]]
    private let durations: [DurationHistogram]
    private let copies: Gauge
    private let copiesThrottled: Gauge
    private let copiedBytes: Counter
    private let copiedRecords: Counter
    private let groupLoads: [Gauge]
    private let shardLoads: [Gauge]
    private let counted = Box()

    private final class Box: Sendable {
        let value = Mutex(Counted())
    }

    init(_ registry: MetricsRegistry, shownBy active: MetricsSwitch) {
        inFlight = Self.kinds.map { kind in
            registry.gauge(
                "kvcontroller_operations_in_flight", "Operations in progress.",
                MetricLabel("kind", "\(kind)"), shownBy: active)
        }
        percents = Self.kinds.map { kind in
            registry.gauge(
                "kvcontroller_operation_progress_percent",
                "Progress of the oldest running operation; 0 without one.",
                MetricLabel("kind", "\(kind)"), shownBy: active)
        }
        paused = registry.gauge(
            "kvcontroller_operations_paused", "Operations that are paused.",
            shownBy: active)
        proposals = Self.kinds.map { kind in
            registry.gauge(
                "kvcontroller_proposals", "Operations proposed by rules and not yet applied.",
                MetricLabel("kind", "\(kind)"), shownBy: active)
        }
        ended = Self.kinds.map { kind in
            Self.results.map { result in
                registry.counter(
                    "kvcontroller_operations_total", "Operations that ended.",
                    MetricLabel("kind", "\(kind)"), MetricLabel("result", "\(result)"))
            }
        }
        durations = Self.kinds.map { kind in
            registry.histogram(
                "kvcontroller_operation_duration_seconds", "Operations that succeeded.",
                MetricLabel("kind", "\(kind)"), scale: .operations)
        }
        copies = registry.gauge(
            "kvcontroller_copies", "Shards that are being copied.", shownBy: active)
        copiesThrottled = registry.gauge(
            "kvcontroller_copies_throttled",
            "Copies slowed down for clients or for a repair.", shownBy: active)
        copiedBytes = registry.counter(
            "kvcontroller_copied_bytes_total", "Keys and values copied between groups.")
        copiedRecords = registry.counter(
            "kvcontroller_copied_records_total", "Records copied between groups.")
        let ranks = (1...Self.ranksMax).map { MetricLabel("rank", "\($0)") }
        groupLoads = ranks.map {
            registry.gauge(
                "kvcontroller_group_requests_per_second",
                "Requests to the busiest groups, by rank.", $0, shownBy: active)
        }
        shardLoads = ranks.map {
            registry.gauge(
                "kvcontroller_shard_requests_per_second",
                "Requests to the busiest shards, by rank.", $0, shownBy: active)
        }
    }

    func update(_ controller: Controller, _ progress: [OperationRecord.Kind: Int]) {
        let operations = controller.storedOperations.map(\.record)
        let open = operations.filter { !$0.isFinished }
        for (kind, (gauge, proposed)) in zip(Self.kinds, zip(inFlight, proposals)) {
            let ofKind = open.filter { $0.kind == kind }
            let waiting = ofKind.count { $0.step == .proposed }
            gauge.set(Int64(ofKind.count - waiting))
            proposed.set(Int64(waiting))
        }
        for (kind, gauge) in zip(Self.kinds, percents) { gauge.set(Int64(progress[kind] ?? 0)) }
        paused.set(Int64(open.count { $0.isPaused }))
        let reports = Array(controller.shards.copies.elements)
        copies.set(Int64(reports.count { !$0.isWhole }))
        copiesThrottled.set(Int64(reports.count { $0.isThrottled && !$0.isWhole }))
        count(finished: operations.filter(\.isFinished))
        counted.value.withLock { counted in
            let copied = controller.shards.copied
            copiedBytes.increment(by: counted.copiedBytes.advance(to: copied.bytes, in: controller))
            copiedRecords.increment(
                by: counted.copiedRecords.advance(to: copied.records, in: controller))
        }
        rank(controller.loads.groups.elements.map(\.operations), groupLoads)
        rank(controller.loads.shards.elements.map(\.operations), shardLoads)
    }

    /// Treats `finished` as counted, because these operations ended under earlier controllers.
    func didTakeOver(finished: [OperationRecord]) {
        counted.value.withLock { $0.ended = Set(finished.map(\.id)) }
    }

    /// Adds the operations that have finished since the last call or takeover to the metrics.
    func count(finished: [OperationRecord]) {
        let known = counted.value.withLock { exchange(&$0.ended, with: Set(finished.map(\.id))) }
        for record in finished where !known.contains(record.id) {
            guard let kind = Self.kinds.firstIndex(of: record.kind),
                let result = Self.results.firstIndex(of: record.step)
            else { continue }
            ended[kind][result].increment()
            if record.step == .done, record.endedAt >= record.startedAt {
                durations[kind].observe(
                    .milliseconds(record.endedAt - record.startedAt))
            }
        }
    }

    private func rank(_ loads: [UInt64], _ gauges: [Gauge]) {
        let busiest = loads.sorted(by: >)
        for (rank, gauge) in gauges.enumerated() {
            gauge.set(rank < busiest.count ? Int64(busiest[rank]) : 0)
        }
    }
}
