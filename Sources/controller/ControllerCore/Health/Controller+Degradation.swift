// Judges the health of a node with each of its heartbeats.

import GrayFailures
import KVBase
import ShardCore

extension Controller {
    /// Degradation this soon after a recovery counts as a relapse.
    private static let relapseMax = Nanoseconds.seconds(600)
    private static let relapsesCounted = 4

    /// How long a node must report good health to recover. Each relapse doubles the time, so that
    /// leaders do not keep returning to a disk that stalls intermittently.
    private func wellAfter(_ node: NodeStatus) -> Nanoseconds {
        settings.wellAfter * (1 << UInt64(min(node.relapses, Self.relapsesCounted)))
    }

    /// Judges what the newest heartbeat of a node says of its loop and its disks.
    mutating func observeHealth(
        of id: NodeID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let node = nodes[id] else { return }
        let wasDegraded = node.degradation
        let wellAfter = wellAfter(node)
        let loop: String? =
            node.loopDelay <= settings.loopDelayMax
                || !nodes.isOutlier(id, delay: node.loopDelay, now: now)
            ? nil : "its event loop stalled for \(milliseconds(node.loopDelay))"
        let symptoms = peerComparison.symptoms(of: id)
        let loopDegradation = Degradation.after(
            node.loopDegradation, overLimit: loop, relative: symptoms.stall, wellAfter: wellAfter,
            now: now)
        let diskDegradations = node.disks.enumerated().map { index, disk -> Degradation? in
            // A failed disk is another matter: its replicas are gone.
            guard disk.state != .failed else { return nil }
            let before = index < node.diskDegradations.count ? node.diskDegradations[index] : nil
            let stalls = judgeStall(ofDisk: index, on: node, now: now)
            var standsOut: Bool {
                (before != nil || node.delays.isConfirmed(disk, index: index))
                    && nodes.isOutlier(id, delay: DelayHistory.delay(of: disk), now: now)
            }
            let reason: String? =
                switch disk.state {
                case .healthy, .failed: nil
                case .full: "its disk \(disk.path) is full"
                case .slow where !standsOut: nil
                case .slow:
                    "its disk \(disk.path) takes \(milliseconds(disk.logDelay)) for a log write "
                        + "and \(milliseconds(disk.engineDelay)) for a read"
                }
            var degradation = Degradation.after(
                before, overLimit: reason, relative: symptoms.disk(index) ?? stalls,
                wellAfter: wellAfter,
                now: now)
            if reason != nil { degradation?.isFull = disk.state == .full }
            return degradation
        }
        guard
            loopDegradation != nil || wasDegraded != nil
                || diskDegradations.contains(where: { $0 != nil })
        else { return }
        nodes.update(id) { node in
            node.loopDegradation = loopDegradation
            node.diskDegradations = diskDegradations
        }
        if !node.isSlow, nodes[id]?.isSlow == true { recordFailure(of: id, now: now) }
        let isDegraded = nodes[id]?.degradation
        if let isDegraded, wasDegraded == nil {
            nodes.update(id) { $0.unsettledAt = now }
            let isRelapse = node.recoveredAt.map { now - $0 < Self.relapseMax } ?? false
            nodes.update(id) { $0.relapses = isRelapse ? $0.relapses + 1 : 0 }
            decide(
                "\(node.record.name) is degraded: \(isDegraded.reason)",
                event: .plain(.nodeDegraded),
                nodes: [id], now: now,
                into: &effects)
            evacuate(into: &effects)
        } else if isDegraded == nil, let wasDegraded {
            nodes.update(id) { $0.unsettledAt = now }
            nodes.update(id) { $0.recoveredAt = now }
            // Cancel nominations that were meant to replace a leader here, which has stayed.
            for group in node.groups where groups[group]?.leader.node == id { endAttempt(group) }
            decide(
                "\(node.record.name) is healthy again: good reports for "
                    + "\(milliseconds(wellAfter)), after it was degraded for "
                    + "\(milliseconds(now - wasDegraded.since))", event: .plain(.nodeHealthy),
                nodes: [id], now: now,
                into: &effects)
        }
    }

    /// Call with each load report, which a node sends once a second.
    mutating func compareWithPeers(_ id: NodeID, now: Instant) {
        guard settings.detectsGrayFailures, let node = nodes[id] else { return }
        // Taken out, because the closures read the controller.
        var comparison = exchange(&peerComparison, with: PeerComparison())
        comparison.observe(
            id, vitals: node.vitals, disks: node.disks, now: now, peers: { peers(of: node) },
            led: { node.groups.filter { groups[$0]?.leader.node == id } })
        peerComparison = comparison
    }

    /// Moves leaders off degraded nodes now, without waiting for the rule's next evaluation.
    private mutating func evacuate(into effects: inout ControllerEffects) {
        var rule = rules.evacuation
        let proposals = rule.evaluate(self)
        rules.evacuation = rule
        for proposal in proposals { execute(proposal, into: &effects) }
    }

    private func milliseconds(_ duration: Nanoseconds) -> String {
        "\(duration.count / 1_000_000) ms"
    }
}
