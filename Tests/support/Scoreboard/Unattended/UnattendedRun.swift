// Runs the production controller through weeks of growth and failures, without an operator
// (docs/internals/unattended.md).

import BalanceCore
import ClusterReports
import ControllerCore
import FleetCore
import HealthCore
import KVBase
import ShardCore

public struct UnattendedRun {
    public static let sizes = 4...400
    public static let lengths = 1...365
    /// Seconds between health reports while all groups serve and nothing is critical. Reports are slow.
    private static let healthInterval = 3_600

    private let cluster: GrowingCluster
    private let bed: Testbed
    private var faults: Faults
    private var pace = Pace()
    private var monitor = HealthMonitor()
    private var criticalFindings: [String] = []
    private var alertsDueAt = 0
    private var healthDueAt = 0
    /// As of the previous step.
    private var activity: [UInt64] = []
    private var report: UnattendedReport

    /// The same arguments give the same report. `trace` receives the incidents, the controller's decisions, and the
    /// figures after each day.
    public static func run(nodes: Int, days: Int, seed: UInt64, trace: ((String) -> Void)? = nil)
        -> UnattendedReport
    {
        run(nodes: nodes, days: days, seed: seed, trace: trace, settings: [])
    }

    /// For controls. `incidents` replaces the drawn schedule.
    static func run(
        nodes: Int, days: Int, seed: UInt64, trace: ((String) -> Void)? = nil,
        settings: [(name: String, value: String)], incidents: [Incident]? = nil,
        hasLogs: Bool = true
    ) -> UnattendedReport {
        precondition(sizes.contains(nodes) && lengths.contains(days))
        var draw = SeededRandom(seed: seed)
        let cluster = GrowingCluster(nodes: nodes, days: days, hasLogs: hasLogs, &draw)
        let schedule = incidents ?? Incident.schedule(nodes: nodes, days: days, &draw)
        var workload = cluster.workload
        workload.settings = settings
        var report = UnattendedReport(nodes: nodes, days: days, seed: seed, incidents: schedule)
        do throws(DatabaseError) {
            let bed = try Testbed(workload, seed: draw.next(), trace: trace)
            var run = UnattendedRun(
                cluster: cluster, bed: bed,
                faults: Faults(schedule, bed: bed, seed: draw.next(), trace: trace), report: report)
            return try run.finish(at: days * GrowingCluster.secondsPerDay, trace: trace)
        } catch {
            report.failure = error.message
            return report
        }
    }

    private init(cluster: GrowingCluster, bed: Testbed, faults: Faults, report: UnattendedReport) {
        self.cluster = cluster
        self.bed = bed
        self.faults = faults
        self.report = report
        // Without a router, the health model would report an outage.
        let router = RouterIdentity(name: "router", resp: "router:6379", admin: "router:7401")
        bed.fleet.step("routers", .routers(.connected([ConnectedRouter(router, version: "")])))
    }

    private mutating func finish(at end: Int, trace: ((String) -> Void)?) throws(DatabaseError)
        -> UnattendedReport
    {
        while bed.second < end {
            let day = bed.second / GrowingCluster.secondsPerDay
            try disturb()
            try pass(seconds: min(nextStep(), end - bed.second))
            if let trace, bed.second / GrowingCluster.secondsPerDay > day, bed.second < end {
                trace("after day \(day + 1) of \(summarize())")
            }
        }
        return summarize()
    }

    private func summarize() -> UnattendedReport {
        var report = report
        report.fill = NodeState.all(in: bed, faults: faults.kinds).fill
        report.groups = GroupState.all(in: bed, intensity: 1).count
        report.shards = bed.traffic.shards.count
        report.longestOutage =
            bed.fleet.model.outages.compactMap { outage in outage.to.map { $0 - outage.from } }
            .max() ?? .zero
        return report
    }

    /// Applies the incidents and the moves of hot spots that are due.
    private mutating func disturb() throws(DatabaseError) {
        if faults.nextChange <= bed.second {
            pace.recordDisturbance(at: bed.second)
            for (incident, node) in try faults.apply() {
                let groups = GroupState.all(in: bed, intensity: 1)
                report.copies.recordIncident(incident, on: node, groups)
                report.redundancy.recordIncident(incident, on: node, groups)
            }
            bed.measure()
        }
        if cluster.nextHotSpotEnd(after: bed.second - 1) == bed.second {
            pace.recordDisturbance(at: bed.second)
            report.copies.minimumForLoad += cluster.bytesToSpreadHotSpots(endingAt: bed.second)
        }
    }

    /// No step crosses an incident, the move of a hot spot or the end of a copy.
    private mutating func nextStep() -> Int {
        let second = bed.second
        let copyEnd = bed.fleet.model.nextCopyEnd
        let isMeasuring = copyEnd == nil && bed.fleet.controller.balancer.isRoundOpen
        let step = min(
            report.redundancy.isAwaitingRepair
                ? 1 : pace.step(at: second, isMeasuring: isMeasuring),
            faults.kinds.values.contains(.slowLink) ? Pace.lossyStepMax : .max,
            faults.nextChange - second,
            cluster.nextHotSpotEnd(after: second) - second)
        guard let copyEnd else { return step }
        let copySeconds = Int(((copyEnd - bed.fleet.now).millisecondsRoundedUp + 999) / 1_000)
        if copySeconds <= step { pace.recordActivity(at: second + copySeconds) }
        return min(step, copySeconds)
    }

    /// The ledgers take the state at the start of the step for all of it.
    private mutating func pass(seconds: Int) throws(DatabaseError) {
        let start = bed.second
        let groups = GroupState.all(in: bed, intensity: bed.serve(seconds: seconds))
        let nodes = NodeState.all(in: bed, faults: faults.kinds)
        for group in groups { replicate(group, seconds: seconds) }

        let isFine =
            seconds == 1 && (pace.needsFineTicks(at: start) || groups.contains { $0.leader == nil })
        let ticks: UInt64 = isFine ? 4 : 1
        let tick = Nanoseconds.milliseconds(UInt64(seconds) * 1_000 / ticks)
        var receivers: [GroupID: Int] = [:]
        for _ in 0..<ticks {
            let advances = bed.fleet.model.advanceCopies(by: tick)
            report.copies.record(advances, groups, nodes) { [bed] in
                bed.fleet.controller.cause(of: $0)
            }
            for advance in advances {
                guard case .replica(_, let node) = advance.subject else { continue }
                receivers[advance.group] = bed.fleet.model.indexOfNode[node]
            }
            if seconds == 1 { bed.fleet.pass(tick) } else { bed.fleet.leap(tick) }
        }
        try bed.review()

        report.steps += 1
        report.clients.record(groups, nodes, seconds: seconds)
        report.copies.recordMissedWrites(groups, nodes, seconds: seconds)
        report.redundancy.record(groups, nodes, receivers: receivers, at: start, seconds: seconds)
        if bed.second >= alertsDueAt { evaluateAlerts(groups, nodes) }
        let latest = bed.fleet.controller.activity
        if exchange(&activity, with: latest) != latest { pace.recordActivity(at: bed.second) }
    }

    /// A follower catches up at the rate of a copy.
    private func replicate(_ group: GroupState, seconds: Int) {
        let entries = group.requests.batches * Double(seconds)
        guard entries > 0 else { return }
        let catchUp = entries * Double(Testbed.copyRate) / group.requests.bytesWritten
        bed.fleet.model.replicate(UInt64(entries), in: group.id, catchUp: UInt64(catchUp))
    }

    private mutating func evaluateAlerts(_ groups: [GroupState], _ nodes: [NodeState]) {
        alertsDueAt = bed.second + Pager.intervalSeconds
        if bed.second >= healthDueAt || !criticalFindings.isEmpty
            || groups.contains(where: { $0.served == 0 })
        {
            healthDueAt = bed.second + Self.healthInterval
            criticalFindings = Set(
                findings().filter { $0.severity == .critical }.map(\.code.rawValue)
            ).sorted()
        }
        report.pager.evaluate(
            at: bed.second, criticalFindings: criticalFindings, nodes, report.clients,
            recoveredAt: faults.recoveredAt)
    }

    private mutating func findings() -> [Finding] {
        var inputs = HealthInputs(address: "controller-1:7400")
        inputs.connectedRouters = 1
        let views = ClusterViews(
            controller: bed.fleet.controller, now: bed.fleet.now,
            wallClockNanoseconds: bed.fleet.wallClock(bed.fleet.now) * 1_000_000)
        return monitor.report(inputs, views).findings
    }
}

extension Controller {
    /// Differs after a leader has changed, or an operation has begun, advanced or ended.
    fileprivate var activity: [UInt64] {
        let operations = records.storedOperations
        let steps = operations.lazy.filter { !$0.record.isFinished }.map {
            UInt64($0.record.step.rawValue)
        }
        return [leaderChangeCount, UInt64(operations.last?.record.id.rawValue ?? 0)] + steps
    }

    /// The rule that has started a copy, and what it copies.
    fileprivate func cause(of subject: CopyAdvance.Subject) -> String {
        let open = records.storedOperations.map(\.record).filter { !$0.isFinished }
        return switch subject {
        case .replica(let replica, _):
            "\(open.first { $0.new.replica == replica }?.origin ?? "unknown") (replicas)"
        case .shard(let shard, _):
            "\(open.first { $0.work?.moving == shard }?.origin ?? "unknown") (shards)"
        }
    }
}
