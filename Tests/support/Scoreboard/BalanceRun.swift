// Measures how well, how fast and at what price the controller balances a workload.

import FleetCore
import KVBase
import ShardCore

struct BalanceResult: Equatable {
    /// Imbalances: the busiest node's utilization divided by the mean.
    var before = 0.0
    var after = 0.0
    var best = 0.0
    /// In seconds; nil for never.
    var relief: Int?
    var settled: Int?
    var needsRelief = false
    /// Counted for each replica that receives them.
    var movedBytes = 0.0
    var minimumBytes = 0.0
    var operations = 0
    var lateOperations = 0
    var busyGroups = 0
}

struct BalanceRun {
    /// A balanced cluster has settled if no operation runs for this long: twice `rebalance.quiet`.
    static let quietSeconds = 120
    /// It is then watched for longer than `split.quiet`, the longest wait of a balancing rule.
    private static let watchSeconds = 660
    static let secondsMax = 1_800

    private let bed: Testbed
    private let bounds: Bounds
    private let start: (second: Int, operations: Int, bytes: UInt64)
    private var initialExcess = 0.0
    private var result = BalanceResult()

    init(_ bed: Testbed) {
        self.bed = bed
        let layout = bed.layout
        bounds = Bounds(tables: bed.traffic.tables, capacities: layout.capacities)
        start = (bed.second, bed.operationCount, bed.fleet.model.receivedBytes)
        let holders = Set(layout.groups.filter { $0.requests.count > 0 }.flatMap(\.members))
        let empty = layout.capacities.indices.filter { !holders.contains($0) }
        result.minimumBytes = bounds.bytesToMove(
            bed.traffic, emptyCapacity: empty.reduce(0) { $0 + layout.capacities[$1] })
        initialExcess = observe()
        result.before = result.after
        result.needsRelief = !isBalanced
    }

    mutating func untilSettled() throws(DatabaseError) -> BalanceResult {
        while idleSeconds < (isBalanced ? Self.quietSeconds : Self.watchSeconds) {
            guard bed.second - start.second < Self.secondsMax else { return result }
            try advance()
        }
        result.settled = max(0, bed.activeAt - start.second)
        let operations = result.operations
        for _ in idleSeconds..<Self.watchSeconds { try advance() }
        result.lateOperations = result.operations - operations
        return result
    }

    /// For a load that keeps changing: ten minutes, with the average imbalance of the last five.
    mutating func forFixedTime() throws(DatabaseError) -> BalanceResult {
        var imbalances: [Double] = []
        for _ in 0..<600 {
            try advance()
            imbalances.append(result.after)
        }
        result.after = imbalances.suffix(300).reduce(0, +) / 300
        return result
    }

    private var idleSeconds: Int { bed.second - max(bed.activeAt, start.second) }
    private var isBalanced: Bool { result.after <= result.best * Target.imbalance }

    private mutating func advance() throws(DatabaseError) {
        try bed.advance()
        // Relief: the overloaded nodes have shed a tenth of their excess, or half of an average node's load.
        let shed = initialExcess - observe()
        if result.needsRelief, result.relief == nil, shed >= min(initialExcess / 10, 0.5) {
            result.relief = bed.second - start.second
        }
    }

    /// Updates the result. Returns the sum of all nodes' load above the best possible, in multiples of the mean.
    private mutating func observe() -> Double {
        let layout = bed.layout
        let intensity = layout.servedIntensity(offered: 1)
        let mean = layout.meanUtilization(at: intensity)
        guard mean > 0 else { return initialExcess }
        let loads = layout.utilizations(at: intensity).map { $0 / mean }
        let best = bounds.busiest(mean: mean, intensity: intensity) / mean
        result.after = loads.max() ?? 0
        result.best = best
        result.movedBytes = Double(bed.fleet.model.receivedBytes - start.bytes)
        result.operations = bed.operationCount - start.operations
        result.busyGroups = layout.groups.count { $0.requests.count > 0 }
        return loads.reduce(0) { $0 + max(0, $1 - best) }
    }
}
