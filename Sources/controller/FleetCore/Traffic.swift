// Client load and data volume in a simulated cluster, as reported by group leaders.

import KVBase
import ShardCore

struct Traffic: FleetTraffic {
    /// The report of a simulated group leader.
    private struct LeaderReport: Sendable {
        var load: GroupLoad
        /// The load of the group's busiest shards, busiest first, up to `LoadReport.shardsMax`.
        var busiest: [ShardLoad] = []
        var sizes: [ShardReport] = []
        var bytes: UInt64 = 0
        /// Whether the shard sizes in `sizes` have yet to be sent to the controller.
        var hasUnsentSizes = true
    }

    private var shards = SortedRecords<ShardID, Shard>()
    private var demands = SortedRecords<ShardID, ShardDemand>()
    /// The shards of each group. Its iteration order is never used.
    private var shardsOf: [GroupID: [ShardID]] = [:]
    /// The cached report of each group, which is discarded when the group changes.
    private var leaderReports: [GroupID: LeaderReport] = [:]
    private(set) var requests = Growth()
    private(set) var data = Growth()

    /// Creates traffic that reproduces the shard sizes and load in the heartbeats of real nodes. Group load that no
    /// listed shard accounts for is spread evenly over the group's other shards.
    init(_ shards: some Sequence<Shard>, _ reports: [NodeHeartbeat]) {
        for shard in shards {
            self.shards.set(shard, for: shard.id)
            demands.set(ShardDemand(table: shard.table), for: shard.id)
            shardsOf[shard.group, default: []].append(shard.id)
        }
        for size in reports.flatMap(\.shards) {
            demands.update(size.shard) { demand in
                demand.data = Weight(size.bytes, size.spread, middle: size.middle)
                demand.records = size.records
            }
        }
        // For look-up only.
        var named: [GroupID: (requests: UInt64, cost: LoadCost)] = [:]
        for load in reports.flatMap({ $0.load?.shards ?? [] }) {
            guard let group = self.shards[load.shard]?.group else { continue }
            named[group, default: (0, .zero)].requests += load.operations
            named[group, default: (0, .zero)].cost += load.cost
            demands.update(load.shard) { demand in
                demand.requests = Weight(load.operations, load.spread, middle: load.median)
                demand.reads =
                    load.operations == 0 ? 0 : UInt64(load.reads) * 1_000 / load.operations
                demand.cost = load.cost
                demand.hottest = load.hottest ?? []
                demand.hottestPercent = UInt64(load.hottestPercent)
            }
        }
        for load in reports.flatMap({ $0.load?.groups ?? [] }) {
            let known = named[load.group] ?? (0, .zero)
            let others = (shardsOf[load.group] ?? []).filter { demands[$0]?.cost == .zero }
            guard load.operations > known.requests, !others.isEmpty else { continue }
            let share = (load.operations - known.requests) / UInt64(others.count)
            for shard in others {
                demands.update(shard) { demand in
                    demand.requests.amount = share
                    demand.cost = (load.cost - known.cost).share(1, of: UInt64(others.count))
                    demand.reads = UInt64(load.reads) * 1_000 / load.operations
                }
            }
        }
    }

    // MARK: Changes

    mutating func grow(requests: Growth, data: Growth) {
        guard (requests, data) != (self.requests, self.data) else { return }
        (self.requests, self.data) = (requests, data)
        leaderReports = [:]
    }

    mutating func resendSizes() { leaderReports = [:] }

    mutating func follow(_ changes: [MapChange]) {
        for change in changes {
            switch change {
            case .shard(let shard):
                removeFromGroup(of: shard.id)
                shards.set(shard, for: shard.id)
                if demands[shard.id] == nil {
                    demands.set(ShardDemand(table: shard.table), for: shard.id)
                }
                shardsOf[shard.group, default: []].append(shard.id)
                leaderReports[shard.group] = nil
            case .shardRemoved(let id, _):
                removeFromGroup(of: id)
                shards.remove(id)
                demands.remove(id)
            case .tableRemoved(let table):
                for shard in shards.elements where shard.table == table {
                    removeFromGroup(of: shard.id)
                    shards.remove(shard.id)
                    demands.remove(shard.id)
                }
            case .table, .group, .groupRemoved, .node, .nodeRemoved, .leader, .owners: break
            }
        }
    }

    private mutating func removeFromGroup(of id: ShardID) {
        guard let group = shards[id]?.group else { return }
        shardsOf[group]?.removeAll { $0 == id }
        leaderReports[group] = nil
    }

    mutating func apply(_ command: ShardCommand) {
        switch command {
        case .split(let shard, _, let key, let upper): cut(shard, at: key, into: upper)
        case .merge(let shard, _, let neighbour, _): join(neighbour, to: shard)
        default: break
        }
    }

    private mutating func cut(_ id: ShardID, at key: Bytes, into upper: ShardID) {
        guard demands[upper] == nil, var lower = demands[id] else { return }
        demands.set(lower.cut(at: key), for: upper)
        demands.set(lower, for: id)
    }

    private mutating func join(_ neighbour: ShardID, to id: ShardID) {
        guard let upper = demands[neighbour], let key = shards[neighbour]?.range.start else {
            return
        }
        demands.update(id) { $0.join(upper, at: key) }
        demands.set(ShardDemand(table: upper.table), for: neighbour)
    }

    // MARK: Reports

    private mutating func leaderReport(of group: GroupID) -> LeaderReport {
        if let known = leaderReports[group] { return known }
        var report = LeaderReport(load: GroupLoad(group: group, reads: 0, writes: 0))
        for id in shardsOf[group] ?? [] {
            guard let shard = shards[id], let demand = demands[id] else { continue }
            let size = demand.size(of: shard, data)
            report.sizes.append(size)
            report.bytes += size.bytes
            let load = demand.load(of: shard, requests)
            guard load.operations > 0 || load.cost != .zero else { continue }
            report.load.cost += load.cost
            report.load.reads += min(load.reads, .max - report.load.reads)
            report.load.writes += min(load.writes, .max - report.load.writes)
            report.busiest.append(load)
        }
        report.busiest = Self.busiest(report.busiest)
        leaderReports[group] = report
        return report
    }

    private static func busiest(_ loads: [ShardLoad]) -> [ShardLoad] {
        Array(
            loads.sorted { ($1.cost.leader, $0.shard) < ($0.cost.leader, $1.shard) }
                .prefix(LoadReport.shardsMax))
    }

    mutating func load(of node: NodeID, leading groups: [GroupID]) -> LoadReport? {
        let leaderReports = groups.map { leaderReport(of: $0) }
        return LoadReport(
            groups: leaderReports.map(\.load),
            shards: Self.busiest(leaderReports.flatMap(\.busiest)))
    }

    /// Returns the shard sizes of those `groups` whose report has changed since it was last sent, and marks them as
    /// sent.
    mutating func takeSizes(of groups: [GroupID]) -> [ShardReport] {
        var news: [ShardReport] = []
        for group in groups {
            let report = leaderReport(of: group)
            guard report.hasUnsentSizes else { continue }
            news += report.sizes
            leaderReports[group]?.hasUnsentSizes = false
        }
        return news
    }

    /// The size of the records in a group's shards.
    mutating func bytes(of group: GroupID) -> UInt64 { leaderReport(of: group).bytes }

    func bytes(of shard: ShardID) -> UInt64 {
        demands[shard].map { data.of($0.data.amount, in: $0.table) } ?? 0
    }

    func records(of shard: ShardID) -> UInt64 {
        demands[shard].map { data.of($0.records, in: $0.table) } ?? 0
    }
}
