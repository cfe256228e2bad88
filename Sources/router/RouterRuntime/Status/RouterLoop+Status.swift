// Records a router's latencies, and publishes its status and usage.

import EventLoop
import KVBase
import Metrics
import RouterCore
import ShardCore
import Trust

extension RouterLoop {
    func record(_ latencies: LatencySamples) {
        for run in latencies.commands {
            slowestRequest = max(slowestRequest, run.duration)
            options.requestDurations[run.operation.rawValue].observe(run.duration, count: run.count)
        }
        for run in latencies.upstream {
            options.upstreamDurations[run.operation.rawValue].observe(
                run.duration, count: run.count)
        }
    }

    func latencies(of operation: OperationClass) -> LatencySummary {
        let histogram = options.requestDurations[operation.rawValue]
        let (buckets, sum) = histogram.snapshot()
        var summary = LatencySummary()
        summary.count = buckets.reduce(0, +)
        summary.sum = sum
        summary.buckets = (0..<DurationHistogram.boundCount).map {
            (histogram.scale.bound($0), buckets[$0])
        }
        return summary
    }

    var readiness: RouterReadiness {
        let links = nodes.mapValues {
            RouterReadiness.Link(
                isOpen: router.core.isOpen($0.node), silence: $0.silence(at: router.now))
        }
        return RouterReadiness(
            map: router.core.map, links: links,
            reachesActiveController: controllers.hasActiveController)
    }

    func publishStatus() {
        var problems: [String] = []
        if !keyring.isReady {
            problems.append(
                RouterSnapshot.waitsForAdmission
                    + (keyring.problem ?? "contacting a controller"))
        }
        if router.core.map.revision == .none {
            problems.append(
                controllers.refusal.map { RouterSnapshot.waitsForAdmission + $0 }
                    ?? "no cluster map yet: no controller has answered")
        }
        let unroutable = readiness.problems
        problems += unroutable.map(\.description)
        status.publish(
            RouterSnapshot(
                problems: problems, statistics: router.statistics, core: router.core.counters,
                quorum: router.quorum.counters,
                revision: router.core.map.revision, clients: router.clients.count,
                nodesOpen: nodes.values.count { $0.isOpen }, nodes: nodes.count,
                controllerIsConnected: controllers.isConnected,
                pendingOperations: router.core.pendingOperations + router.quorum.pendingOperations,
                pendingBytes: router.core.pendingBytes + router.quorum.pendingBytes,
                groupsUnroutable: unroutable.count,
                links: nodes.sorted { $0.key < $1.key }.map { id, client in
                    RouterSnapshot.NodeConnection(
                        node: id, name: router.core.map.nodes[id]?.name ?? "\(id)",
                        isOpen: client.isOpen, unsentBytes: client.unsentBytes)
                }, slow: router.slowLog.entries))
    }

    static let usageInterval = Nanoseconds.seconds(5)

    /// Publishes the recent usage on the status pages, and sends it to the controller's load history.
    func publishUsage() {
        controllers.send(router.meter.takeReport())
        controllers.report(router.takeShardingReports())
        router.reportUsage()
        router.reportLatencies()
        usage.responses.record(
            ResponseHistory.Counts(router.statistics, options.requestDurations),
            uptime: router.now - router.startTime,
            clock: EventLoop.wallClockNanoseconds() / 1_000_000)
        usage.turn(now: router.now, busy: loop.busyNanoseconds)
        let names = router.core.map.tables
        status.publish(
            usage.report(now: router.now, busy: loop.busyNanoseconds) { names[$0]?.name })
    }
}
