// The cluster and the load of each scenario. Data and rates grow with the number of nodes.

import KVBase
import ShardCore

struct Workload {
    let nodes: Int
    /// So many of `nodes` join after the others have settled.
    private(set) var addedNodes = 0
    private(set) var spares = 0
    /// Repeated over the nodes. A weight of 10 is one core.
    private(set) var weights: [UInt8] = [10]
    /// Nil for the default.
    private(set) var groups: Int?
    /// Nil for disks that never fill up.
    private(set) var diskBytes: UInt64?
    var settings: [(name: String, value: String)] = []
    private(set) var tables: [TableModel] = []
    /// Multiplies all rates, by the second. Its average is 1.
    private(set) var intensity: (Int) -> Double = { _ in 1 }

    private var rate: Double { 3_000 * Double(nodes) }
    private var records: Int { 100_000 * nodes }
    /// The default, or more in a large cluster.
    private var hashing: Partitioning { .hash(virtualRanges: UInt16(max(64, 10 * nodes))) }

    /// With default settings.
    init(
        nodes: Int, spares: Int, diskBytes: UInt64, tables: [TableModel],
        intensity: @escaping (Int) -> Double
    ) {
        self.nodes = nodes
        self.spares = spares
        self.diskBytes = diskBytes
        self.tables = tables
        self.intensity = intensity
    }

    init(_ scenario: Scenario, nodes: Int, seed: UInt64) {
        self.nodes = nodes
        var draw = SeededRandom(seed: seed)
        tables = tables(of: scenario, &draw)
        switch scenario {
        case .plainSplit: settings = [("split.keys", "on")]
        case .colocated: groups = 3 * nodes
        case .bursts: intensity = { $0 % 32 < 8 ? 4 : 0 }
        case .growRange, .growHash, .growEarly: addedNodes = nodes / 2
        case .weights: weights = [10, 20, 10]
        case .mix: weights = draw.chance(1, in: 4) ? [10, 10, 15] : [10]
        case .slowLeader, .allSlow, .flapping: (groups, spares) = (2 * nodes, 1)
        case .deaths: spares = 3
        case .loadEnds:
            settings = [("merge.cold", "auto"), ("merge.quiet", "10s"), ("merge.sustain", "30s")]
            // On 100 nodes the table is larger than the default allows a merged shard to be.
            settings.append(("merge.bytes", "16GiB"))
        default: break
        }
        // The other workloads are small, so that they need not model saturation.
        if ![.saturated, .growEarly, .turning, .ample].contains(scenario) {
            settings.append(("balance.cpu.percent", "2"))
        }
    }

    private func tables(of scenario: Scenario, _ draw: inout SeededRandom) -> [TableModel] {
        let table = TableModel(records: records)
        let hashed = TableModel(partitioning: hashing, records: records)
        switch scenario {
        case .uniform, .ample, .bursts, .growRange, .weights, .loadEnds:
            return [table.serving(.points(rate))]
        case .zipf: return [table.serving(.points(rate), .zipf(quarters: 4, limit: records, &draw))]
        case .plain, .plainSplit:
            let keys = TableModel(
                name: Table.keyspace, records: records, isDivisible: scenario == .plainSplit)
            return [keys.serving(.points(rate))]
        case .syntheticTrace:
            // As on a block device: mostly writes, to popular blocks and to extents that change.
            let popular = table.serving(
                .points(rate * 0.4, writing: 0.6), .zipf(quarters: 3, limit: records, &draw))
            return [
                [7, 23, 61].reduce(popular) {
                    $0.serving(
                        .points(rate * 0.2, writing: 0.6),
                        .jumping(width: records / 10, limit: records, period: $1, seed: draw.next())
                    )
                }
            ]
        case .jumping:
            let spot = KeyDistribution.jumping(
                width: records / 50, limit: records, period: 15, seed: draw.next())
            return [table.serving(.points(rate * 0.1)).serving(.points(rate * 0.9), spot)]
        case .hotKey: return [Self.withHotKey(table, .points(rate), share: 0.6, &draw)]
        case .ascending: return [Self.withTail(table, rate: rate, share: 0.7)]
        case .hash, .growHash: return [hashed.serving(.points(rate))]
        case .growEarly: return [hashed.serving(.points(rate * 9))]
        case .turning:
            return [table.serving(.points(rate * 4)), TableModel(name: "night", records: records)]
        case .tables8: return equalTables(8)
        case .tables60: return equalTables(60)
        case .colocated:
            // The run loads some of them once it knows their leaders.
            return (0..<3 * nodes).map {
                TableModel(name: "t\($0)", records: records / (3 * nodes))
            }
        case .scans: return [table.serving(.scans(10 * Double(nodes), records: 5_000))]
        case .largeValues:
            let large = TableModel(records: 100 * nodes, recordBytes: 500_000)
            return [large.serving(.points(17 * Double(nodes), writing: 0, bytes: 500_000))]
        case .noisyTenant: return equalTables(8) + tables(of: .scans, &draw)
        case .scripts:
            // The tables look alike by their requests, of which the scripts are 2 %.
            return equalTables(8).enumerated().map { index, table in
                let time = index % 2 == 0 ? 0.5 + 4 * draw.fraction() : 0.05
                return table.serving(.scripts(rate / 400, milliseconds: time))
            }
        case .costlyKeys:
            let start = Int(draw.below(UInt64(records / 2)))
            let scripts = Requests.scripts(rate / 50, milliseconds: 1 + 2 * draw.fraction())
            return [
                table.serving(.points(rate)).serving(scripts, .uniform(start..<start + records / 2))
            ]
        case .writeHeavy: return [table.serving(.points(rate, writing: 0.8))]
        case .saturated: return [table.serving(.points(rate * 20, writing: 1))]
        case .mix:
            let count = 1 + Int(draw.below(6))
            return (0..<count).map { drawnTable("t\($0)", oneOf: count, &draw) }
        case .slowFollower, .deaths: return [table.serving(.points(200))]
        case .slowLeader, .allSlow, .flapping: return [hashed.serving(.points(rate / 50))]
        }
    }

    private func equalTables(_ count: Int) -> [TableModel] {
        (0..<count).map {
            TableModel(name: "t\($0)", records: records / count).serving(
                .points(rate / Double(count)))
        }
    }

    private func drawnTable(_ name: String, oneOf count: Int, _ draw: inout SeededRandom)
        -> TableModel
    {
        var table = TableModel(name: name, records: records / count * Int(1 + draw.below(8)) / 4)
        let rate = rate / Double(count) * (1 + 3 * draw.fraction())
        let requests = Requests.points(rate, writing: [0, 0.05, 0.2, 0.5][Int(draw.below(4))])
        switch draw.below(7) {
        case 0: return table.serving(requests)
        case 1:
            table.partitioning = hashing
            return table.serving(requests)
        case 2:
            return table.serving(
                requests, .zipf(quarters: 3 + Int(draw.below(3)), limit: table.records, &draw))
        case 3: return Self.withHotKey(table, requests, share: 0.1 + 0.5 * draw.fraction(), &draw)
        case 4: return Self.withTail(table, rate: rate, share: 0.1 + 0.3 * draw.fraction())
        case 5: return table.serving(.scans(rate / 30, records: 200))
        default:
            let start = Int(draw.below(UInt64(table.records * 4 / 5)))
            return table.serving(requests * 0.2).serving(
                requests * 0.8, .uniform(start..<start + table.records / 5))
        }
    }

    private static func withHotKey(
        _ table: TableModel, _ requests: Requests, share: Double, _ draw: inout SeededRandom
    ) -> TableModel {
        table.serving(requests * (1 - share)).serving(
            requests * share, .single(Int(draw.below(UInt64(table.records)))))
    }

    /// The other requests read the initial records. One node cannot append more than about 30,000 records a second.
    private static func withTail(_ table: TableModel, rate: Double, share: Double) -> TableModel {
        let appends = min(rate * share, 30_000)
        return table.serving(.points(rate * (1 - share), writing: 0))
            .serving(
                .points(appends, writing: 1),
                .appending(from: table.records, perSecond: Int(appends)))
    }
}
