// Where the load is.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ClusterViews {
    /// The busiest groups and shards, at most `limit` of each.
    public func top(limit: Int) -> TopView {
        let busiest = busyShards.sorted { ($1.operations, $0.shard) < ($0.operations, $1.shard) }
        // One walk over the shards, however many groups there are.
        var totals = SortedRecords<GroupID, (bytes: UInt64, records: UInt64)>()
        for group in controller.groups.elements { totals.set((0, 0), for: group.record.id) }
        for shard in controller.shards.elements {
            guard let report = controller.shards.reports[shard.id] else { continue }
            totals.update(shard.group) {
                $0.bytes += report.bytes
                $0.records += report.records
            }
        }
        let groups = controller.groups.elements.map(\.record.id).sorted {
            let (left, right) = (operations(of: $0), operations(of: $1))
            return left != right ? left > right : $0 < $1
        }
        return TopView(
            tables: Array(busyTables().prefix(limit)),
            groups: groups.prefix(limit).map { line($0, totals[$0] ?? (0, 0)) },
            shards: busiest.prefix(limit).compactMap(line))
    }

    private func busyTables() -> [TopView.TableLine] {
        loadsOfTables().elements.sorted {
            ($1.reads + $1.writes, $0.name) < ($0.reads + $0.writes, $1.name)
        }
    }

    /// Those that get requests. Leaders name their 64 busiest shards.
    func loadsOfTables() -> SortedRecords<TableID, TopView.TableLine> {
        var loads = SortedRecords<TableID, TopView.TableLine>()
        for load in busyShards {
            guard let shard = controller.shards[load.shard],
                let table = controller.tables[shard.table]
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

    func operations(of group: GroupID) -> UInt64 {
        hasCurrentLoad(group) ? controller.loads.operations(of: group) : 0
    }

    func load(of group: GroupID) -> GroupLoad? {
        hasCurrentLoad(group) ? controller.loads.groups[group] : nil
    }

    /// The controller keeps a group's last report until the next one, which an unavailable group
    /// does not send.
    func hasCurrentLoad(_ group: GroupID) -> Bool {
        controller.groups[group].map { controller.serves($0) } ?? false
    }

    private var busyShards: [ShardLoad] {
        controller.loads.shards.elements.filter { load in
            guard load.operations > 0, let shard = controller.shards[load.shard] else {
                return false
            }
            return hasCurrentLoad(shard.group)
        }
    }

    private func line(
        _ id: GroupID, _ total: (bytes: UInt64, records: UInt64)
    ) -> TopView.GroupLine {
        let group = controller.groups[id]
        let load = load(of: id)
        let leader = group.flatMap { $0.hasLeader ? nodeName($0.leader.node) : nil }
        return TopView.GroupLine(
            id: id.rawValue, leader: Nullable(leader),
            leaderless: group?.record.isLed == false ? true : nil, reads: load?.reads,
            writes: load?.writes, shards: controller.shards.count(in: id), bytes: total.bytes,
            records: total.records)
    }

    private func line(_ load: ShardLoad) -> TopView.ShardLine? {
        guard let shard = controller.shards[load.shard], let table = controller.tables[shard.table]
        else { return nil }
        let view = view(shard, table)
        return TopView.ShardLine(
            id: view.id, table: view.table, start: view.start, end: view.end, group: view.group,
            reads: load.reads, writes: load.writes, bytes: view.bytes, records: view.records,
            hottest: load.hottest.map { routedKey($0, table) },
            hottestPercent: load.hottest == nil ? nil : load.hottestPercent,
            median: load.median.map { KeyText.bound($0, of: table.partitioning) })
    }

    /// The text of a key for a sentence: it may have a megabyte.
    func shortened(_ key: String) -> String { key.utf8.count > 64 ? "\(key.prefix(64))..." : key }

    /// A key that was reported as a routed one, as its writer knows it.
    func routedKey(_ routed: Bytes, _ table: Table) -> String {
        guard case .hash = table.partitioning else { return KeyText.text(routed) }
        return KeyText.text(routed.dropFirst(2))
    }
}
