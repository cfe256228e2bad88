import GrayFailures
import KVBase
import ShardCore

/// Finds nodes that are up but unhealthy. It marks a node as degraded while its event loop or a disk is slow, and
/// puts it on probation after repeated failures or a fault of its network.
struct GrayFailureDetector: Sendable {
    private var peerComparison = PeerComparison()
    private(set) var network: NetworkDiagnosis

    init(network: NetworkDiagnosis = NetworkDiagnosis()) { self.network = network }

    /// A node that becomes degraded again within this time after a recovery has relapsed.
    private static let relapseMax = Nanoseconds.seconds(600)
    private static let relapsesCounted = 4

    /// Records the measurements in a heartbeat. Returns whether the node has just become degraded.
    mutating func observe(
        _ heartbeat: NodeHeartbeat, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) -> Bool {
        let id = heartbeat.node
        if heartbeat.load != nil { compareWithPeers(id, cluster) }
        if let links = heartbeat.load?.links, !links.isEmpty {
            let known = links.prefix(LinkMeasurement.countMax).filter {
                cluster.nodes.pulses[$0.peer] != nil
            }
            network.observe(known, from: id, now: cluster.now)
        }
        return observeHealth(of: id, &cluster, &outbox)
    }

    /// Discards the measurements of a node that has restarted or was removed.
    mutating func forget(_ id: NodeID, _ cluster: ClusterRecords) {
        peerComparison.forget(id)
        forgetLinks(of: id, cluster)
    }

    /// Judges the event loop and the disks of a node by its newest heartbeat. Returns whether the node has just
    /// become degraded.
    private func observeHealth(
        of id: NodeID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) -> Bool {
        let now = cluster.now
        guard let node = cluster.nodes[id] else { return false }
        let wasDegraded = node.degradation
        let wellAfter = wellAfter(node, cluster)
        let loop: String? =
            node.loopDelay <= cluster.settings.loopDelayMax
                || !cluster.nodes.isOutlier(id, delay: node.loopDelay, now: now)
            ? nil : "its event loop stalled for \(milliseconds(node.loopDelay))"
        let symptoms = peerComparison.symptoms(of: id)
        let loopDegradation = Degradation.after(
            node.loopDegradation, overLimit: loop, relative: symptoms.stall, wellAfter: wellAfter,
            now: now)
        let diskDegradations = node.disks.enumerated().map { index, disk -> Degradation? in
            // A failed disk is another matter: its replicas are gone.
            guard disk.state != .failed else { return nil }
            let before = index < node.diskDegradations.count ? node.diskDegradations[index] : nil
            let stalls = judgeStall(ofDisk: index, on: node, &cluster)
            var standsOut: Bool {
                (before != nil || node.delays.isConfirmed(disk, index: index))
                    && cluster.nodes.isOutlier(id, delay: DelayHistory.delay(of: disk), now: now)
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
        else { return false }
        cluster.nodes.update(id) { node in
            node.loopDegradation = loopDegradation
            node.diskDegradations = diskDegradations
        }
        if !node.isSlow, cluster.nodes[id]?.isSlow == true { Self.recordFailure(of: id, &cluster) }
        let isDegraded = cluster.nodes[id]?.degradation
        if let isDegraded, wasDegraded == nil {
            cluster.nodes.update(id) { $0.unsettledAt = now }
            let isRelapse = node.recoveredAt.map { now - $0 < Self.relapseMax } ?? false
            cluster.nodes.update(id) { $0.relapses = isRelapse ? $0.relapses + 1 : 0 }
            outbox.decide(
                "\(node.record.name) is degraded: \(isDegraded.reason)",
                event: .plain(.nodeDegraded), nodes: [id], in: cluster)
            return true
        } else if isDegraded == nil, let wasDegraded {
            cluster.nodes.update(id) { ($0.unsettledAt, $0.recoveredAt) = (now, now) }
            // Cancel nominations that were meant to replace a leader here, which has stayed.
            for group in node.groups where cluster.groups[group]?.leader.node == id {
                LeaderElection.endAttempt(group, &cluster, &outbox)
            }
            outbox.decide(
                "\(node.record.name) is healthy again: good reports for "
                    + "\(milliseconds(wellAfter)), after it was degraded for "
                    + "\(milliseconds(now - wasDegraded.since))", event: .plain(.nodeHealthy),
                nodes: [id], in: cluster)
        }
        return false
    }

    /// How long a node must report good health to recover. Each relapse doubles the time, so that
    /// leaders do not keep returning to a disk that stalls intermittently.
    private func wellAfter(_ node: NodeStatus, _ cluster: ClusterRecords) -> Nanoseconds {
        cluster.settings.recoveryTime * (1 << UInt64(min(node.relapses, Self.relapsesCounted)))
    }

    /// Compares the node's vital signs with those of its peers. Call with each load report, which a node sends once
    /// a second.
    private mutating func compareWithPeers(_ id: NodeID, _ cluster: ClusterRecords) {
        guard cluster.settings.detectsGrayFailures, let node = cluster.nodes[id] else { return }
        peerComparison.observe(
            id, vitals: node.vitals, disks: node.disks, now: cluster.now,
            peers: { cluster.peers(of: node) },
            led: { node.groups.filter { cluster.groups[$0]?.leader.node == id } })

    }

    /// Records the disk's latest stall once peers have had time to report it too. Returns a description if the disk
    /// stalls on its own much more often than the disks of its peers, and otherwise nil.
    private func judgeStall(ofDisk index: Int, on node: NodeStatus, _ cluster: inout ClusterRecords)
        -> String?
    {
        let now = cluster.now
        guard cluster.settings.detectsGrayFailures, index < node.delays.stalls.count,
            let stall = node.delays.stalls[index].due
        else { return nil }
        let id = node.record.id
        let peers = cluster.peers(of: node).compactMap { cluster.nodes[$0]?.delays }
        let isIsolated =
            peers.contains { $0.wasUnaffected(by: stall) }
            && cluster.nodes.isOutlier(id, delay: stall.length, now: now)
        var history = node.delays.stalls[index]
        history.record(isIsolated: isIsolated, now: now)
        cluster.nodes.update(id) { $0.delays.stalls[index] = history }
        let counts = peers.map { UInt64($0.stalls.map { $0.count(now: now) }.max() ?? 0) }
        let usual = Int(counts.upperMedian ?? 0)
        guard isIsolated, history.standsOut(peerCount: usual) else { return nil }
        return "its disk \(node.disks[index].path) stalled \(history.count(now: now)) times in "
            + "\(RuntimeSetting.written(StallHistory.window)) (peer median: \(usual))"
    }

    private func milliseconds(_ duration: Nanoseconds) -> String {
        "\(duration.count / 1_000_000) ms"
    }

    /// Records that the node lost its connection, fell silent or became degraded. The failure does not count towards a
    /// probation if the node is in maintenance, many nodes failed together, or the controller hears no other node.
    static func recordFailure(of id: NodeID, _ cluster: inout ClusterRecords) {
        let now = cluster.now
        guard cluster.settings.detectsGrayFailures, let node = cluster.nodes[id] else { return }
        guard !node.isInMaintenance else { return excuse([id], &cluster) }
        cluster.nodes.update(id) { $0.probation.recordFailure(now: now) }
        let running = cluster.nodes.pulses.elements.lazy.filter { !$0.isDown }
        let failed: [Pulse] = running.filter { pulse in
            pulse.failedAt.map { now - $0 <= Probation.coincidence } ?? false
        }
        // If no other node is heard either, the controller itself was stalled or cut off.
        let hearsOthers = running.contains {
            $0.node != id && (now - $0.lastHeard) * 2 <= cluster.settings.nodeSuspectAfter
        }
        if !hearsOthers || failed.count > max(1, running.count / 3) {
            excuse(failed.map(\.node), &cluster)
        }
    }

    /// Keeps the latest failures of these nodes from counting towards a probation.
    static func excuse(_ ids: [NodeID], _ cluster: inout ClusterRecords) {
        for id in ids { cluster.nodes.update(id) { $0.probation.excuse(now: cluster.now) } }
    }

    func advanceProbation(of id: NodeID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard let node = cluster.nodes[id] else { return }
        var probation = node.probation
        let change = probation.advance(now: cluster.now, isDegraded: node.isSlow) {
            cluster.peers(of: node).compactMap { cluster.nodes[$0]?.probation.score }.upperMedian
                ?? 0
        }
        apply(probation, change, to: node, &cluster, &outbox)
    }

    /// Evaluates the nodes' link measurements, and starts or extends the probation of each node whose network is
    /// faulty. Nodes in maintenance are exempt.
    mutating func judgeNetwork(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard cluster.settings.detectsGrayFailures else { return }
        guard network.judge(now: cluster.now, nodes: { cluster.nodes.pulses.elements.map(\.node) })
        else { return }
        for fault in network.faults.elements {
            guard let node = cluster.nodes[fault.node], !node.isInMaintenance else { continue }
            var probation = node.probation
            let change = probation.recordNetworkFault(now: cluster.now)
            apply(probation, change, to: node, &cluster, &outbox)
        }
    }

    private mutating func forgetLinks(of id: NodeID, _ cluster: ClusterRecords) {
        let all = cluster.nodes.pulses.elements.map(\.node)
        network.forget(id, among: all, now: cluster.now)
    }

    private func apply(
        _ probation: Probation, _ change: Probation.Change?, to node: NodeStatus,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let id = node.record.id
        cluster.nodes.update(id) { $0.probation = probation }
        if probation.record != node.probation.record {
            outbox.store(Self.transaction(saving: probation, of: id), then: .nothing)
        }
        guard let change else { return }
        let evidence = network.faults[id].map { ": " + $0.evidence { cluster.name($0) } } ?? ""
        let text =
            switch change {
            case .imposed(let term):
                "\(node.record.name) is on probation for \(RuntimeSetting.written(term)), "
                    + "after \(probation.summary)\(evidence)"
            case .ended: "the probation of \(node.record.name) has ended: no further failure"
            }
        outbox.decide(
            text, event: .plain(probation.isActive ? .probationStarted : .probationEnded),
            nodes: [id], in: cluster)
    }

    /// Ends a probation at an operator's request, and forgets the node's failures because their cause has been
    /// removed.
    mutating func endProbation(
        of name: String, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let node = try cluster.find(node: name)
        guard node.probation.isActive else {
            throw DatabaseError(
                .refused,
                "\(name) is not on probation (the restriction of a node that failed "
                    + "repeatedly)")
        }
        cluster.nodes.update(node.record.id) { $0.probation = Probation() }
        forgetLinks(of: node.record.id, cluster)
        outbox.decide(
            "the probation of \(name) has ended: \(OperationRecord.operatorReason)",
            event: .plain(.probationEnded), nodes: [node.record.id], in: cluster)
        outbox.store(
            Self.transaction(saving: Probation(), of: node.record.id),
            then: .nodeChanged(.probationEnded, request))
    }

    /// Returns the transaction that stores the node's probation.
    static func transaction(saving probation: Probation, of id: NodeID) -> MetadataTransaction {
        var transaction = MetadataTransaction()
        if probation.record.isEmpty {
            transaction.changes = [.delete(key: StoreKey.probation(id))]
        } else {
            transaction.put(StoreKey.probation(id)) { probation.record.encode(into: &$0) }
        }
        return transaction
    }
}
