// A simulated fleet under a workload, second by second.

import ControllerCore
import FleetCore
import KVBase
import ShardCore

final class Testbed {
    /// In bytes per second: the rate to which busy nodes throttle a copy.
    static let copyRate: UInt64 = 24 << 20
    private static let paces = FleetTimings(
        election: .milliseconds(235), replica: copyRate, shard: copyRate)
    /// A step's commands can take a few rounds of heartbeats.
    private static let alertSeconds = 3

    var fleet: SimulatedFleet
    let traffic: GeneratedTraffic
    /// Multiplies all rates, by the second.
    var intensity: (Int) -> Double
    /// Thousandths of the time in which a node is stalled, by its number.
    var stalled: [Int: UInt32] = [:]
    private(set) var layout = Layout(capacities: [], groups: [])
    /// The last second in which an operation ran or a leader was transferred.
    private(set) var activeAt = 0

    private let weights: [UInt8]
    private let diskBytes: UInt64?
    private let trace: ((String) -> Void)?
    private var draw: SeededRandom
    private var nodeNumbers: [NodeID: Int] = [:]
    private var seenOperation = OperationID.none
    private var tracedDecision: UInt64 = 0
    private var isOperating = false
    private var started = 0

    var second: Int { traffic.second }
    /// Splits, merges, moves and leader transfers.
    var operationCount: Int { started + fleet.model.transferCount }

    init(_ workload: Workload, seed: UInt64, trace: ((String) -> Void)?) throws(DatabaseError) {
        self.trace = trace
        weights = workload.weights
        diskBytes = workload.diskBytes
        intensity = workload.intensity
        draw = SeededRandom(seed: seed)
        traffic = GeneratedTraffic(tables: workload.tables, seed: draw.next())
        var settings = ControllerSettings(name: "controller-1")
        settings.groupsInitial = workload.groups ?? settings.groupsInitial
        fleet = SimulatedFleet(
            settings: settings, paces: Self.paces, traffic: traffic, wallClock: 1_800_000_000_000)
        try addNodes(workload.nodes - workload.addedNodes)
        try addNodes(workload.spares, areSpares: true)
        for (name, value) in workload.settings {
            try fleet.ask(.configure(name: name, value: value))
        }
        for _ in 0..<40 { fleet.pass(.milliseconds(250)) }
        for table in workload.tables { fleet.create(table.name, partitioning: table.partitioning) }
        // The load meets a cluster that has been idle for a while.
        for _ in 0..<90 {
            traffic.idle(nodes: fleet.nodes.map(\.id))
            fleet.pass(.seconds(1))
        }
        tracedDecision = fleet.controller.storedDecisions.last?.number ?? 0
        followOperations()
        measure()
        try checkFleet()
    }

    func addNodes(_ count: Int, areSpares: Bool = false) throws(DatabaseError) {
        for number in fleet.nodes.count..<fleet.nodes.count + count {
            fleet.startNode(isSpare: areSpares, diskBytes: diskBytes)
            nodeNumbers[fleet.nodes[number].id] = number
            let weight = weights[number % weights.count]
            layout.capacities.append(Double(weight) / 10)
            if weight != 10 {
                try fleet.ask(.setWeight(node: fleet.nodes[number].name, weight: weight))
            }
        }
    }

    /// The group as its replicas know it; nil while it has no leader.
    func group(_ id: GroupID) -> Layout.Group? {
        guard let group = fleet.model.groups[id],
            let placement = group.voters.first(where: { $0.replica == group.leader }),
            let leader = nodeNumbers[placement.node]
        else { return nil }
        return Layout.Group(
            requests: traffic.requests(of: id), leader: leader,
            members: group.voters.compactMap { nodeNumbers[$0.node] })
    }

    func measure() {
        layout.groups = fleet.controller.groups.elements.compactMap { group($0.record.id) }
    }

    /// One second passes. It has four ticks and heartbeats, or one while nothing happens, to save time.
    func advance() throws(DatabaseError) {
        serve(seconds: 1)
        let before = operationCount
        let isCalm =
            second - activeAt > Self.alertSeconds && stalled.isEmpty
            && fleet.nodes.allSatisfy(\.isRunning)
        let steps: UInt64 = isCalm ? 1 : 4
        for _ in 0..<steps { fleet.pass(.milliseconds(1_000 / steps)) }
        followOperations()
        if operationCount != before || isOperating { activeAt = second }
        try review()
    }

    /// Counts the requests of the next `seconds`, which the caller must then let pass in the fleet. Returns the factor
    /// on all rates.
    @discardableResult
    func serve(seconds: Int) -> Double {
        let served = layout.servedIntensity(offered: intensity(second))
        var vitals: [NodeID: NodeVitals] = [:]
        for (number, used) in layout.utilizations(at: served).enumerated() {
            vitals[fleet.nodes[number].id] = NodeVitals(
                cpu: UInt32(min(1_000, 5 + used * (950 + 100 * draw.fraction()))),
                stalled: stalled[number] ?? 0)
        }
        traffic.serve(intensity: served, vitals: vitals, seconds: seconds)
        return served
    }

    /// Call after time has passed in the fleet.
    func review() throws(DatabaseError) {
        measure()
        traceDecisions()
        try checkFleet()
    }

    func advance(seconds: Int) throws(DatabaseError) {
        for _ in 0..<seconds { try advance() }
    }

    private func checkFleet() throws(DatabaseError) {
        if let failure = fleet.failure { throw DatabaseError(.unavailable, failure) }
    }

    private func followOperations() {
        isOperating = false
        for status in fleet.controller.storedOperations where status.record.step != .proposed {
            if !status.record.isFinished { isOperating = true }
            guard status.record.id > seenOperation else { continue }
            seenOperation = status.record.id
            // The fleet counts transfers, whether they are operations or not.
            if status.record.kind != .transfer { started += 1 }
        }
    }

    private func traceDecisions() {
        guard let trace else { return }
        let decisions = fleet.controller.storedDecisions.reversed().prefix {
            $0.number > tracedDecision
        }
        guard let newest = decisions.first else { return }
        tracedDecision = newest.number
        for decision in decisions.reversed() { trace("\(second) s: \(decision.text)") }
        let loads = layout.utilizations(at: layout.servedIntensity(offered: 1)).map {
            Int($0 * 1_000)
        }
        trace("\(second) s: true load of nodes, in thousandths: \(loads)")
    }
}
