// Routes a workload to shards, and reports it to the controller as nodes would.

import FleetCore
import KVBase
import ShardCore

final class GeneratedTraffic: FleetTraffic {
    struct PlacedShard {
        var shard: Shard
        /// Index into `tables`.
        var table: Int
        var keys: Range<Int>
        fileprivate var meter = ShardMeter()
        /// The second in which its size is reported next.
        fileprivate var sizeDue = 0
    }

    /// Seconds until a leader has measured a shard that changed, and between later measurements.
    private static let sizeDelay = 2
    private static let sizeInterval = 30

    var tables: [TableModel]
    /// False for nodes that only count their requests.
    var timesScripts = true
    private(set) var shards: [PlacedShard] = []
    /// The workload's clock.
    private(set) var second = 0
    private var recentIntensity = 0.0
    private var draw: SeededRandom

    // For look-up only.
    private var tableIndex: [TableID: Int] = [:]
    private var shardIndex: [ShardID: Int] = [:]
    private var shardsOfGroup: [GroupID: [Int]] = [:]
    /// A cache, valid until time passes or the map changes.
    private var bytesOfGroup: [GroupID: UInt64] = [:]
    private var leaders: [GroupID: NodeID] = [:]
    /// Of upper halves that the map does not have yet.
    private var splitMeters: [ShardID: ShardMeter] = [:]
    /// Of the nodes whose report of this second is due.
    private var vitals: [NodeID: NodeVitals] = [:]

    init(tables: [TableModel], seed: UInt64) {
        self.tables = tables
        draw = SeededRandom(seed: seed)
    }

    /// The true rates, at an intensity of 1.
    func requests(of group: GroupID) -> Requests {
        shardsOfGroup[group, default: []].reduce(Requests()) {
            $0 + tables[shards[$1].table].requests(in: shards[$1].keys, at: second)
        }
    }

    /// A second before the workload starts.
    func idle(nodes: [NodeID]) {
        for node in nodes { vitals[node] = NodeVitals() }
    }

    /// Counts the requests of `seconds`. The next heartbeat of each node reports them.
    func serve(intensity: Double, vitals: [NodeID: NodeVitals], seconds: Int = 1) {
        second += seconds
        self.vitals = vitals
        bytesOfGroup.removeAll(keepingCapacity: true)
        // Only the seconds that a report covers reduce its noise.
        let span = Double(min(seconds, ShardMeter.window))
        recentIntensity = max(intensity, recentIntensity * 0.9)
        for index in shards.indices {
            var counted = Requests()
            for stream in tables[shards[index].table].streams {
                let share = stream.keys.share(of: shards[index].keys, at: second) * intensity
                guard share > 0 else { continue }
                let events = draw.events(mean: stream.requests.count * share * span) / span
                counted += stream.requests * (events / stream.requests.count)
            }
            if !timesScripts { counted.evaluation = 0 }
            shards[index].meter.count(counted, seconds: seconds)
            if seconds > 1, !tables[shards[index].table].isAppendedTo {
                shards[index].meter.prolongSample(by: seconds - 1)
            }
        }
    }

    // MARK: Changes

    func follow(_ changes: [MapChange]) {
        bytesOfGroup.removeAll(keepingCapacity: true)
        for case .table(let table) in changes {
            tableIndex[table.id] = tables.firstIndex { $0.name == table.name }
        }
        for case .shard(let shard) in changes { place(shard) }
        for case .shardRemoved(let id, _) in changes {
            shards.removeAll { $0.shard.id == id }
            shardIndex = Dictionary(uniqueKeysWithValues: zip(shards.map(\.shard.id), 0...))
            shardsOfGroup = Dictionary(grouping: shards.indices) { shards[$0].shard.group }
        }
    }

    private func place(_ shard: Shard) {
        guard let table = tableIndex[shard.table] else { return }
        var placed = PlacedShard(
            shard: shard, table: table, keys: tables[table].keys(in: shard.range),
            sizeDue: second == 0 ? 0 : second + Self.sizeDelay)
        let index = shardIndex[shard.id] ?? shards.count
        if index == shards.count {
            placed.meter = splitMeters.removeValue(forKey: shard.id) ?? ShardMeter()
            shards.append(placed)
        } else {
            let former = shards[index]
            placed.meter = former.shard.group == shard.group ? former.meter : .afterMove
            shardsOfGroup[former.shard.group]?.removeAll { $0 == index }
            shards[index] = placed
        }
        shardIndex[shard.id] = index
        shardsOfGroup[shard.group, default: []].append(index)
    }

    func apply(_ command: ShardCommand) {
        guard case .split(let id, _, let key, let upper) = command, let index = shardIndex[id],
            shardIndex[upper] == nil, splitMeters[upper] == nil
        else { return }
        let whole = shards[index]
        let table = tables[whole.table]
        func recentCost(_ keys: Range<Int>) -> Double {
            (max(0, second - 9)...second).reduce(0) {
                $0 + table.requests(in: keys, at: $1).leaderCost
            }
        }
        let total = recentCost(whole.keys)
        let lower = recentCost(whole.keys.lowerBound..<table.firstKey(from: key))
        // The node divides its counts according to its sample of keys.
        let share =
            total > 0 ? Double((0..<192).count { _ in draw.fraction() * total < lower }) / 192 : 0.5
        shards[index].meter = whole.meter.part(share)
        splitMeters[upper] = whole.meter.part(1 - share)
    }

    func resendSizes() {
        for index in shards.indices { shards[index].sizeDue = 0 }
    }

    // MARK: Reports

    func load(of node: NodeID, leading groups: [GroupID]) -> LoadReport? {
        for group in groups where leaders.updateValue(node, forKey: group) ?? node != node {
            for index in shardsOfGroup[group, default: []] { shards[index].meter = ShardMeter() }
        }
        guard let vitals = vitals.removeValue(forKey: node) else { return nil }
        var costs: [(index: Int, cost: UInt32)] = []
        var timings = LoadTimings()
        let groupLoads = groups.map { group in
            var rate = Requests()
            for index in shardsOfGroup[group, default: []] {
                rate += shards[index].meter.rate
                costs.append((index, shards[index].meter.rate.estimate.leader))
            }
            // Nodes report all of the cost as measured. Its difference from the true cost is their error.
            timings.groups.append(rate.estimate.leader)
            return GroupLoad(
                group: group, reads: UInt32(rate.reads), writes: UInt32(rate.writes),
                cost: rate.estimate)
        }
        let costliest = costs.filter { $0.cost > 0 }.sorted { $0.cost > $1.cost }
        let shardLoads = costliest.prefix(LoadReport.shardsMax).enumerated().map { rank, entry in
            let (shard, table) = (shards[entry.index].shard, tables[shards[entry.index].table])
            return shards[entry.index].meter.report(
                shard, of: table, at: second, intensity: recentIntensity, rank: rank, &draw)
        }
        timings.shards = costliest.prefix(LoadReport.shardsMax).map(\.cost)
        var report = LoadReport(groups: groupLoads, shards: shardLoads, vitals: vitals)
        report.timings = timings
        return report
    }

    func takeSizes(of groups: [GroupID]) -> [ShardReport] {
        var sizes: [ShardReport] = []
        for group in groups {
            for index in shardsOfGroup[group, default: []] where shards[index].sizeDue <= second {
                shards[index].sizeDue = second + Self.sizeInterval
                sizes.append(tables[shards[index].table].size(of: shards[index].shard, at: second))
            }
        }
        return sizes
    }

    func bytes(of group: GroupID) -> UInt64 {
        if let known = bytesOfGroup[group] { return known }
        let total = shardsOfGroup[group, default: []].reduce(0) { $0 + bytes(at: $1) }
        bytesOfGroup[group] = total
        return total
    }

    func bytes(of shard: ShardID) -> UInt64 { shardIndex[shard].map(bytes(at:)) ?? 0 }
    func records(of shard: ShardID) -> UInt64 { shardIndex[shard].map(records(at:)) ?? 0 }

    private func bytes(at index: Int) -> UInt64 {
        records(at: index) * UInt64(tables[shards[index].table].recordBytes)
    }

    private func records(at index: Int) -> UInt64 {
        UInt64(tables[shards[index].table].recordCount(in: shards[index].keys, at: second))
    }
}
