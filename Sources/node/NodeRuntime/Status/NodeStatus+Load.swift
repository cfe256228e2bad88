import KVBase
import Metrics
import NodeCore
import ShardCore

/// Cumulative CPU times by label value, such as a table id or command name, for one metric.
struct CPUSeries: Sendable {
    private static let otherName = "(other)"

    private var nanoseconds: [String: UInt64] = [otherName: 0]

    init() {}

    /// Labels each counter with `name(key)`. Keys for which that is nil, such as dropped tables, are left out.
    init<Key>(_ counters: CPUCounters<Key>, name: (Key) -> String?) {
        nanoseconds[Self.otherName] = counters.other.count
        for (key, time) in counters.totals {
            if let name = name(key) { nanoseconds[name, default: 0] += time.count }
        }
    }

    func samples(label: String) -> [MetricSample] {
        nanoseconds.sorted { $0.key < $1.key }.map {
            MetricSample(labels: [MetricLabel(label, $0.key)], value: Double($0.value) / 1e9)
        }
    }
}

extension NodeStatus {
    /// Only this many of the busiest groups and shards get metric series of their own, so that a scrape stays small.
    private static let groupsMax = 64
    private static let shardsMax = 16

    func registerLoad(in registry: MetricsRegistry) {
        registry.collector(
            "kvnode_group_operations_total", .counter,
            "Requests received by the 64 busiest groups led by this node."
        ) { [self] in
            read().groups.flatMap { totals in
                Self.samples(
                    MetricLabel("group", "\(totals.group)"), reads: totals.reads,
                    writes: totals.writes)
            }
        }
        registry.collector(
            "kvnode_shard_operations_per_second", .gauge,
            "Requests per second of the 16 busiest shards led here, over the last ten seconds."
        ) { [self] in
            read().load.shards.prefix(Self.shardsMax).flatMap { load in
                Self.samples(
                    MetricLabel("shard", "\(load.shard)"), reads: UInt64(load.reads),
                    writes: UInt64(load.writes))
            }
        }
        registry.collector(
            "kvnode_shard_hottest_key_percent", .gauge,
            "Percentage of a shard's load on its hottest key, for the 16 busiest shards, if 10 or more."
        ) { [self] in
            read().load.shards.prefix(Self.shardsMax).filter { $0.hottestPercent > 0 }.map {
                MetricSample(
                    labels: [MetricLabel("shard", "\($0.shard)")],
                    value: Double($0.hottestPercent))
            }
        }
        registry.collector(
            "kvnode_table_cpu_seconds_total", .counter,
            "CPU time of the requests served here, with their replication on all nodes, for up to 64 tables."
        ) { [self] in read().tableTimes.samples(label: "table_id") }
        registry.collector(
            "kvnode_command_cpu_seconds_total", .counter,
            "CPU time of the requests served here, with their replication on all nodes, for up to 64 commands."
        ) { [self] in read().commandTimes.samples(label: "command") }
        registry.counter(
            "kvnode_load_keys_skipped_total",
            "Requests left out of hot-key sampling because their key is too long."
        ) { [self] in Double(read().keysSkipped) }
    }

    /// Returns the totals of the `groupsMax` groups with the most operations in `load`, or all of `totals` if there are
    /// no more than that. Their order is preserved.
    static func busiest(
        _ totals: [LoadMeter.GroupTotals], by load: LoadReport
    ) -> [LoadMeter.GroupTotals] {
        guard totals.count > groupsMax else { return totals }
        let shown = Set(
            load.groups.sorted { $0.operations > $1.operations }.prefix(groupsMax).map(\.group))
        return totals.filter { shown.contains($0.group) }
    }

    private static func samples(
        _ label: MetricLabel, reads: UInt64, writes: UInt64
    ) -> [MetricSample] {
        [("read", reads), ("write", writes)].map { kind, count in
            MetricSample(labels: [label, MetricLabel("kind", kind)], value: Double(count))
        }
    }
}
