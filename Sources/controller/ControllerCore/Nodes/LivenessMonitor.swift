import KVBase
import ShardCore

/// Decides from heartbeats, closed connections and the reports of peers whether each node is up, suspect or down.
struct LivenessMonitor: Sendable {
    private(set) var heartbeatCount: UInt64 = 0
    private(set) var heartbeatsIgnoredCount: UInt64 = 0

    /// Records a heartbeat and returns the node's previous status. Returns nil, and ignores the heartbeat, if it is
    /// outdated, is not from the process registered on `connection`, or this controller is not active.
    mutating func accept(
        _ heartbeat: NodeHeartbeat, on connection: ConnectionID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) -> NodeStatus? {
        let now = cluster.now
        guard outbox.isActive, let id = cluster.nodes.id(on: connection), id == heartbeat.node,
            let node = cluster.nodes[id],
            node.incarnation == heartbeat.incarnation,
            heartbeat.sequence > node.sequence
                || !node.hasReported
        else {
            heartbeatsIgnoredCount += 1
            return nil
        }
        heartbeatCount += 1
        if node.health != .up {
            let silence = now - node.lastHeard
            outbox.decide(
                .nodeUp(node: node.record.name),
                detail: silence < cluster.settings.nodeSuspectAfter
                    ? "" : ", after \(groupedDigits(silence.count / 1_000_000)) ms", kind: .daemon,
                nodes: [id], in: cluster)
            cluster.nodes.update(id) { $0.unsettledAt = now }
        }
        if !node.hasReported || node.health != .up { cluster.owners.wake() }
        let hasFailure =
            heartbeat.disks.contains { $0.state == .failed }
            || heartbeat.replicas.contains {
                $0.state == .failed && cluster.pendingDeletions.retired[$0.replica] == nil
            }
        cluster.nodes.update(id) { node in
            node.health = .up
            node.downSince = nil
            node.delays.add(heartbeat, silence: now - node.lastHeard, now: now)
            node.lastHeard = now
            node.listed = (heartbeat.omitsSleeping ? node.listed.lowerBound : now)...now
            node.sequence = heartbeat.sequence
            node.mapRevision = heartbeat.mapRevision
            node.loopDelay = heartbeat.loopDelay
            node.disks = heartbeat.disks
            if let load = heartbeat.load {
                (node.vitals, node.blockedGroups) = (load.vitals, load.blockedGroups)
            }
            node.marked = heartbeat.marked
            node.silentFollowers = heartbeat.silentFollowers
            node.datedAhead = heartbeat.datedAhead
            node.failedSince = hasFailure ? node.failedSince ?? now : nil
            node.hasReported = true
            node.reporters = []
        }
        return node
    }

    /// Records that the node is shutting down cleanly. The shutdown does not count as a failure, and repair waits for
    /// the node to return.
    func recordShutdown(of id: NodeID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        guard outbox.isActive else { return }
        GrayFailureDetector.excuse([id], &cluster)
        let time = cluster.timerReading
        if let change = cluster.cleanStops.start(id, at: time) { outbox.store(change) }
    }

    func connectionClosed(
        _ connection: ConnectionID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        for node in cluster.nodes.elements where node.reporters.contains(connection) {
            cluster.nodes.update(node.record.id) { $0.reporters.removeAll { $0 == connection } }
        }
        guard let id = cluster.nodes.disconnect(connection), outbox.isActive else { return }
        GrayFailureDetector.recordFailure(of: id, &cluster)
        suspect(id, because: "its connection broke", &cluster, &outbox)
    }

    /// Handles a peer's report that it cannot reach the node. Two such reports make the node suspect, and so does
    /// one if its heartbeat is overdue.
    func observeUnreachable(
        _ id: NodeID, by reporter: ConnectionID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard outbox.isActive, let node = cluster.nodes[id], cluster.nodes.id(on: reporter) != id
        else { return }
        NodeAddresses.recordUnreached(id, by: reporter, &cluster)
        guard node.health == .up || node.connection == nil else { return }
        let reporters = node.reporters + (node.reporters.contains(reporter) ? [] : [reporter])
        cluster.nodes.update(id) { $0.reporters = reporters }
        if node.health != .up {
            // For a node that never reconnected to this controller, this shows that it will not.
            for group in node.groups where cluster.groups[group]?.hasLeader == false {
                GroupSupervisor.supervise(group, &cluster, &outbox)
            }
        } else if reporters.count >= 2
            || cluster.now - node.lastHeard > cluster.settings.heartbeatDue
        {
            let who = reporters.count == 1 ? "a peer finds" : "\(reporters.count) peers find"
            suspect(id, because: "\(who) it unreachable", &cluster, &outbox)
        }
    }

    /// Marks nodes as suspect or down when they have been silent for too long.
    func checkNodes(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let now = cluster.now
        let patience = min(
            cluster.settings.heartbeatDue, cluster.settings.nodeSuspectAfter,
            cluster.settings.nodeDownAfter)
        for pulse in cluster.nodes.pulses.elements
        where !pulse.isDown && now - pulse.lastHeard > patience {
            let id = pulse.node
            guard let node = cluster.nodes[id] else { continue }
            let silence = now - node.lastHeard
            if node.health == .up, silence > cluster.settings.nodeSuspectAfter {
                suspect(
                    id, because: "no heartbeat for \(silence.count / 1_000_000) ms", &cluster,
                    &outbox)
            } else if node.health == .up, !node.reporters.isEmpty,
                silence > cluster.settings.heartbeatDue
            {
                suspect(
                    id, because: "a peer finds it unreachable and its heartbeat is overdue",
                    &cluster, &outbox)
            } else if node.health == .suspect, silence > cluster.settings.nodeDownAfter {
                cluster.nodes.update(id) { node in
                    node.health = .down
                    node.downSince = now
                    node.unsettledAt = now
                }
                outbox.decide(
                    .nodeDown(node: node.record.name, silenceMs: silence.count / 1_000_000),
                    kind: .daemon, nodes: [id], in: cluster)
            }
        }
    }

    /// Marks a node that is up as suspect, and at once nominates other replicas in the groups that it leads or is
    /// nominated to lead.
    private func suspect(
        _ id: NodeID, because reason: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let now = cluster.now
        guard let node = cluster.nodes[id], node.health == .up else { return }
        // If the controller still hears the node, the fault may lie with the peers that report it unreachable.
        let isSilent =
            now - node.lastHeard
            > min(cluster.settings.heartbeatDue, cluster.settings.nodeSuspectAfter)
        if isSilent, node.connection != nil { GrayFailureDetector.recordFailure(of: id, &cluster) }
        cluster.nodes.update(id) { node in
            node.health = .suspect
            node.reporters = []
            node.unsettledAt = now
        }
        outbox.decide(
            .nodeSuspect(node: node.record.name, reason: reason), kind: .daemon, nodes: [id],
            groups: node.groups.filter { cluster.groups[$0]?.leader.node == id }, in: cluster)
        for group in node.groups {
            guard let status = cluster.groups[group] else { continue }
            if status.leader.node == id {
                LeaderElection.loseLeader(group, isLost: true, because: reason, &cluster, &outbox)
                GroupSupervisor.supervise(group, &cluster, &outbox)
            } else if let attempt = status.attempt,
                status.placementIndex(replica: attempt.nomination.nominee)
                    == status.placementIndex(node: id)
            {
                // The nominee was lost before it led, so the next one is nominated at once.
                cluster.groups.updateAttempt(of: group) { $0.deadline = now }
                GroupSupervisor.supervise(group, &cluster, &outbox)
            }
        }
    }

    /// Discards what the node's previous process reported. The new process leads no group.
    static func processRestarted(
        _ id: NodeID, _ grayFailures: inout GrayFailureDetector, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let node = cluster.nodes[id] else { return }
        // The new process may register before the old connection is found broken.
        if node.isLive { GrayFailureDetector.recordFailure(of: id, &cluster) }
        grayFailures.forget(id, cluster)
        cluster.nodes.update(id) { node in
            node.probation.recordRestart()
            node.vitals = nil
            node.blockedGroups = []
            node.delays = DelayHistory()
            node.sequence = 0
            node.loopDegradation = nil
            node.diskDegradations = []
        }
        for group in node.groups {
            guard let status = cluster.groups[group], let index = status.placementIndex(node: id)
            else {
                continue
            }
            cluster.groups.update(group) { $0.reports[index] = nil }
            if status.leader.node == id {
                LeaderElection.loseLeader(
                    group, isLost: true, because: "its process restarted", &cluster, &outbox)
                GroupSupervisor.supervise(group, &cluster, &outbox)
            }
        }
    }
}
