import KVBase
import NodeCore
import ShardCore

/// Turns the request counts, CPU times and link measurements of a node into one report per second.
final class LoadReporter {
    private let context: NodeContext
    private let replicas: GroupReplicas
    private let costs: RequestCosts
    private let vitals: any VitalsSource
    private(set) var latest = LoadReport(groups: [], shards: [])
    /// The sequence number of `latest`, used to send each report to each controller only once.
    private(set) var number: UInt64 = 0

    init(
        _ context: NodeContext, replicas: GroupReplicas, costs: RequestCosts,
        vitals: any VitalsSource
    ) {
        (self.context, self.replicas, self.costs, self.vitals) = (context, replicas, costs, vitals)
    }

    /// The read and write totals of the groups that this node leads, and of its quorum table replicas, by group id.
    var groupTotals: [LoadMeter.GroupTotals] {
        replicas.elements.filter { $0.isLeader && !$0.isFailed }.map {
            LoadMeter.GroupTotals(
                group: $0.group, reads: $0.writes.counter.admittedReads,
                writes: $0.writes.counter.admittedWrites,
                isMeasured: costs.isMeasuring && $0.isRaftGroup)
        }
    }

    /// Builds the next load report; call it every second. `canReport` says whether a controller would receive it.
    func measure(canReport: Bool) {
        let measured = vitals.take()
        var report = costs.load.report(groupTotals, now: context.now) { group, shard in
            guard let replica = replicas[group], replica.isLeader,
                let owned = replica.store.state.shards[shard]
            else { return nil }
            if case .fenced = owned.phase { return nil }
            return owned
        }
        report.vitals = measured
        report.blockedGroups = replicas.elements.filter { $0.writes.fullAcks.isBlocked }.map(
            \.group)
        let untimed = costs.update()
        report.timings?.untimed = UInt32(clamping: untimed.cpuTime / 1_000)
        report.timings?.weight = UInt32(clamping: untimed.weight / 1_000)
        context.peers.measure(now: context.now)
        // A long interruption also breaks the connection to the controller, and must be reported once that is back.
        if canReport { report.links = context.peers.takeReports(now: context.now) }
        (latest, number) = (report, number + 1)
    }
}
