// The hardware and the workload of an unattended run.

import KVBase
import ShardCore

/// It starts almost empty. Its disks are sized for the length of the run, so that every run ends about 60 % full.
struct GrowingCluster {
    static let secondsPerDay = 86_400

    private static let diskBytesPerDay: UInt64 = 18_500_000_000
    private static let recordBytes = 1_000
    /// What each of the two large tables gains per node and day.
    private static let recordsPerDay = 400_000
    /// To each of the two large tables, per node and second.
    private static let requestRate = 6_000.0
    /// Records per second. One log alone nearly fills a disk during the run.
    private static let logRate = 200
    private static let nodesPerLog = 6
    private static let hotSpot = Requests.points(50_000)
    private static let nodesPerHotSpot = 50
    private static let peakIntensity = 1.4
    /// The default of `balance.cpu.percent`, in cores.
    private static let busyCost = 0.5

    let workload: Workload
    private let orders: TableModel
    /// Of each hot spot, in seconds and keys.
    private let hotPeriods: [Int]
    private let hotWidth: Int

    init(nodes: Int, days: Int, hasLogs: Bool, _ draw: inout SeededRandom) {
        let keys = Self.recordsPerDay * days * nodes
        let requests = Requests.points(Self.requestRate * Double(nodes))
        let growing = TableModel(
            records: keys, recordBytes: Self.recordBytes,
            density: (start: 0.001, perSecond: 1 / Double(days * Self.secondsPerDay)))
        var users = growing.serving(requests)
        users.name = "users"
        users.partitioning = .hash(virtualRanges: UInt16(max(64, 2 * nodes)))
        var orders = growing.serving(requests)
        orders.name = "orders"
        hotWidth = keys / (10 * nodes)
        // No period is a whole number of days, so the moves meet every phase of the daily cycle.
        hotPeriods = (0..<max(1, nodes / Self.nodesPerHotSpot)).map { _ in
            26 * 3_600 + Int(draw.below(18 * 3_600))
        }
        for period in hotPeriods {
            orders = orders.serving(
                Self.hotSpot,
                .jumping(width: hotWidth, limit: keys, period: period, seed: draw.next()))
        }
        self.orders = orders
        let logs = (0..<max(1, nodes / Self.nodesPerLog)).map {
            TableModel(name: "log-\($0)", records: 0, recordBytes: Self.recordBytes).serving(
                .points(Double(Self.logRate), writing: 1, bytes: Double(Self.recordBytes)),
                .appending(from: 0, perSecond: Self.logRate))
        }
        workload = Workload(
            nodes: nodes, spares: 1 + nodes / 50, diskBytes: Self.diskBytesPerDay * UInt64(days),
            tables: [users, orders] + (hasLogs ? logs : []), intensity: Self.intensity)
    }

    /// A smooth daily wave around 1, which starts at its peak.
    private static func intensity(at second: Int) -> Double {
        let phase = abs(2 * Double(second % secondsPerDay) / Double(secondsPerDay) - 1)
        return 1 + (peakIntensity - 1) * (2 * phase * phase * (3 - 2 * phase) - 1)
    }

    /// The first time after `second` that is the last second of some hot spot.
    func nextHotSpotEnd(after second: Int) -> Int {
        hotPeriods.map { ((second + 1) / $0 + 1) * $0 - 1 }.min() ?? .max
    }

    /// The bytes that three replicas must receive if a hot spot moves right after `second`: the part of its keys that
    /// one node cannot serve at the daily peak without being busy.
    func bytesToSpreadHotSpots(endingAt second: Int) -> Double {
        let moves = hotPeriods.count { (second + 1) % $0 == 0 }
        let bytes = orders.recordCount(in: 0..<hotWidth, at: second) * Self.recordBytes
        let excess = 1 - Self.busyCost / (Self.hotSpot.leaderCost * Self.peakIntensity)
        return Double(3 * moves * bytes) * excess
    }
}
