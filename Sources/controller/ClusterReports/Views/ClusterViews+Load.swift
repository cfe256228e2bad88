// The load of tables, groups and shards, for `kvctl load top`.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ClusterViews {
    /// Returns the tables, groups and shards with the highest CPU cost, at most `limit` of each.
    public func top(limit: Int) -> TopView {
        // One walk over the shards, however many groups there are.
        var totals = SortedRecords<GroupID, (bytes: UInt64, records: UInt64)>()
        for group in controller.records.groups.elements { totals.set((0, 0), for: group.record.id) }
        for shard in controller.records.shards.elements {
            guard let report = controller.records.shards.reports[shard.id] else { continue }
            totals.update(shard.group) {
                $0.bytes += report.bytes
                $0.records += report.records
            }
        }
        let groups = controller.records.groups.elements.map(\.record.id)
            .map { (id: $0, cost: totalCost(load(of: $0)?.cost ?? .zero, in: $0)) }
            .sorted { ($1.cost, $0.id) < ($0.cost, $1.id) }
        // For look-up only.
        var tableCosts: [String: UInt64] = [:]
        var shards: [(load: ShardLoad, cost: UInt64)] = []
        for load in busyShards {
            guard let shard = controller.records.shards[load.shard] else { continue }
            let cost = totalCost(load.cost, in: shard.group)
            shards.append((load, cost))
            tableCosts[controller.records.tables[shard.table]?.name ?? "", default: 0] += cost
        }
        shards.sort { ($1.cost, $0.load.shard) < ($0.cost, $1.load.shard) }
        let tables = loadsOfTables().elements.map { (line: $0, cost: tableCosts[$0.name] ?? 0) }
            .sorted { ($1.cost, $0.line.name) < ($0.cost, $1.line.name) }
        // Just after a move, the shards' reports may be ahead of their groups'.
        let sum = max(1, groups.reduce(0) { $0 + $1.cost }, shards.reduce(0) { $0 + $1.cost })
        func percent(_ cost: UInt64) -> UInt8 { UInt8((cost * 100 + sum / 2) / sum) }
        return TopView(
            tables: tables.prefix(limit).map { entry in
                var line = entry.line
                line.costPercent = percent(entry.cost)
                return line
            },
            groups: groups.prefix(limit).map { entry in
                var line = self.line(entry.id, totals[entry.id] ?? (0, 0))
                line.costPercent = percent(entry.cost)
                return line
            },
            shards: shards.prefix(limit).compactMap { entry in
                var line = self.line(entry.load)
                line?.costPercent = percent(entry.cost)
                return line
            })
    }

    /// Returns the CPU cost summed over all replicas of the group: the leader cost plus the follower cost for each
    /// follower.
    private func totalCost(_ cost: LoadCost, in group: GroupID) -> UInt64 {
        let followers = max(0, (controller.records.groups[group]?.record.placements.count ?? 0) - 1)
        return UInt64(cost.leader) + UInt64(followers) * UInt64(cost.follower)
    }

    /// Returns the reads and writes per second of each table, summed over the shards in the load reports. A report
    /// lists only the 64 busiest shards, so the sums can be too low.
    func loadsOfTables() -> SortedRecords<TableID, TopView.TableLine> {
        var loads = SortedRecords<TableID, TopView.TableLine>()
        for load in busyShards {
            guard let shard = controller.records.shards[load.shard],
                let table = controller.records.tables[shard.table]
            else { continue }
            if loads[table.id] == nil {
                loads.set(TopView.TableLine(name: table.name, reads: 0, writes: 0), for: table.id)
            }
            loads.update(table.id) {
                $0.reads += UInt64(load.reads)
                $0.writes += UInt64(load.writes)
            }
        }
        return loads
    }

    func load(of group: GroupID) -> GroupLoad? {
        hasCurrentLoad(group) ? controller.records.loads.groups[group] : nil
    }

    /// Returns whether the group is serving requests. Otherwise it sends no load reports, and its last report is stale.
    func hasCurrentLoad(_ group: GroupID) -> Bool {
        controller.records.groups[group].map { controller.records.serves($0) } ?? false
    }

    private var busyShards: [ShardLoad] {
        controller.records.loads.shards.elements.filter { load in
            // A slow script may run less than once a second.
            guard load.operations > 0 || load.cost != .zero,
                let shard = controller.records.shards[load.shard]
            else { return false }
            return hasCurrentLoad(shard.group)
        }
    }

    private func line(
        _ id: GroupID, _ total: (bytes: UInt64, records: UInt64)
    ) -> TopView.GroupLine {
        let group = controller.records.groups[id]
        let load = load(of: id)
        let leader = group.flatMap { $0.hasLeader ? nodeName($0.leader.node) : nil }
        return TopView.GroupLine(
            id: id.rawValue, leader: Nullable(leader),
            leaderless: group?.record.isRaftGroup == false ? true : nil, reads: load?.reads,
            writes: load?.writes, shards: controller.records.shards.count(in: id),
            bytes: total.bytes,
            records: total.records)
    }

    private func line(_ load: ShardLoad) -> TopView.ShardLine? {
        guard let shard = controller.records.shards[load.shard],
            let table = controller.records.tables[shard.table]
        else { return nil }
        let view = view(shard, table)
        return TopView.ShardLine(
            id: view.id, table: view.table, start: view.start, end: view.end, group: view.group,
            reads: load.reads, writes: load.writes, bytes: view.bytes, records: view.records,
            hottest: load.hottest.map { routedKey($0, table) },
            hottestPercent: load.hottest == nil ? nil : load.hottestPercent,
            median: load.median.map { KeyText.bound($0, of: table.partitioning) })
    }

    /// Shortens a key for use in a sentence, since a key may be a megabyte long.
    func shortened(_ key: String) -> String { key.utf8.count > 64 ? "\(key.prefix(64))..." : key }

    /// Formats a stored key as clients know it, without the hash prefix that a HASH table adds.
    func routedKey(_ routed: Bytes, _ table: Table) -> String {
        guard case .hash = table.partitioning else { return KeyText.text(routed) }
        return KeyText.text(routed.dropFirst(2))
    }
}
