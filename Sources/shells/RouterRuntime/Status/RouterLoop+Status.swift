// What a router tells of itself: how long requests take, and how it stands.

import EventLoop
import KVBase
import Metrics
import RouterCore
import SessionCore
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

    /// Why clients are better off with another router; nil while this one serves. One node that is gone,
    /// or a group without a leader, is the same for all routers and no reason to leave this one.
    var uselessness: String? {
        guard !isStopping else { return "the router stops" }
        guard router.core.map.revision != .none else { return "no cluster map yet" }
        var (leaders, served): (Set<NodeID>, Set<NodeID>) = ([], [])
        for group in router.core.map.groups.elements {
            guard let leader = router.core.map.leader(of: group.id)?.node, leader != .none else {
                continue
            }
            leaders.insert(leader)
            // One whose connection broke just now may have led everything, and is being replaced.
            if answered(leader), !isCutOff(from: group) { served.insert(leader) }
        }
        let reached = served.count
        guard 2 * reached < leaders.count else { return nil }
        return "\(leaders.count - reached) of \(leaders.count) nodes that lead groups do not answer"
    }

    /// On the small side of a cut: a node there answers, though it leads no longer, and nobody can say so.
    private func isCutOff(from group: Group) -> Bool {
        !controllers.hearsActing
            && 2 * group.placements.count { answered($0.node) } <= group.placements.count
    }

    private func isReached(_ node: NodeID) -> Bool { router.core.isOpen(node) && answered(node) }

    private func answered(_ node: NodeID) -> Bool {
        nodes[node].map { $0.silence(at: router.now) <= Self.silenceMax } ?? false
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
        var groupsUnroutable = 0
        for group in router.core.map.groups.elements {
            guard group.isLed else {
                let reached = group.placements.count { isReached($0.node) }
                guard 2 * reached <= group.placements.count else { continue }
                groupsUnroutable += 1
                problems.append(
                    "only \(reached) of \(group.placements.count) nodes of group \(group.id)"
                        + " (quorum tables) respond")
                continue
            }
            groupsUnroutable += 1
            guard let leader = router.core.map.leader(of: group.id), leader.node != .none else {
                problems.append("group \(group.id) has no leader")
                continue
            }
            if !router.core.isOpen(leader.node) {
                let name = router.core.map.nodes[leader.node]?.name ?? "\(leader.node)"
                problems.append("no connection to \(name), which leads group \(group.id)")
            } else if !isReached(leader.node) {
                let name = router.core.map.nodes[leader.node]?.name ?? "\(leader.node)"
                problems.append("no answer from \(name), which leads group \(group.id)")
            } else if isCutOff(from: group) {
                problems.append(
                    "most nodes of group \(group.id) do not answer, and no active controller is reachable"
                )
            } else {
                groupsUnroutable -= 1
            }
        }
        status.publish(
            RouterSnapshot(
                problems: problems, statistics: router.statistics, core: router.core.counters,
                quorum: router.quorum.counters,
                revision: router.core.map.revision, clients: router.clients.count,
                nodesOpen: nodes.values.count { $0.isOpen }, nodes: nodes.count,
                controllerIsConnected: controllers.isConnected,
                pendingOperations: router.core.pendingOperations + router.quorum.pendingOperations,
                pendingBytes: router.core.pendingBytes + router.quorum.pendingBytes,
                groupsUnroutable: groupsUnroutable,
                links: nodes.sorted { $0.key < $1.key }.map { id, client in
                    RouterSnapshot.NodePicture(
                        node: id, name: router.core.map.nodes[id]?.name ?? "\(id)",
                        isOpen: client.isOpen, unsentBytes: client.unsentBytes)
                }, slow: router.slowLog.entries))
    }

    static let usageInterval = Nanoseconds.seconds(5)

    /// Takes what clients have used lately into the books, and to the history of load.
    func publishUsage() {
        controllers.tell(router.meter.take())
        router.reportUsage()
        router.reportLatencies()
        usage.answers.take(
            ResponseHistory.Counts(router.statistics, options.requestDurations),
            uptime: router.now - router.startTime,
            clock: EventLoop.wallClockNanoseconds() / 1_000_000)
        usage.turn(now: router.now, busy: loop.busyNanoseconds)
        let names = router.core.map.tables
        status.publish(
            usage.report(now: router.now, busy: loop.busyNanoseconds) { names[$0]?.name })
    }
}
