// What nodes report, and what their silence means.

import GrayFailures
import KVBase
import ShardCore

extension Controller {
    /// The number of distinct machines on which nodes were seen.
    public var machineCount: Int { Set(nodes.elements.compactMap(\.machine)).count }

    mutating func observe(
        _ heartbeat: NodeHeartbeat, on connection: ConnectionID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard isActive, let id = nodes.id(on: connection), id == heartbeat.node,
            let node = nodes[id],
            node.incarnation == heartbeat.incarnation,
            heartbeat.sequence > node.sequence
                || !node.hasReported
        else {
            heartbeatsIgnoredCount += 1
            return
        }
        heartbeatCount += 1
        if node.health != .up {
            let silence = now - node.lastHeard
            decide(
                .nodeUp(node: node.record.name),
                detail: silence < settings.nodeSuspectAfter
                    ? "" : ", after \(Self.counted(silence.count / 1_000_000)) ms",
                kind: .daemon, nodes: [id], now: now, into: &effects)
            nodes.update(id) { $0.unsettledAt = now }
        }
        let isFirst = !node.hasReported
        if isFirst { confirmAdmission(of: id, into: &effects) }
        if isFirst || node.health != .up { owners.wake() }
        let hasFailure =
            heartbeat.disks.contains { $0.state == .failed }
            || heartbeat.replicas.contains {
                $0.state == .failed && pendingDeletions.retired[$0.replica] == nil
            }
        nodes.update(id) { node in
            node.health = .up
            node.downSince = nil
            node.delays.add(heartbeat, silence: now - node.lastHeard, now: now)
            node.lastHeard = now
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
        if heartbeat.load != nil { compareWithPeers(id, now: now) }
        if let links = heartbeat.load?.links, !links.isEmpty {
            let known = links.prefix(LinkMeasurement.countMax).filter {
                nodes.pulses[$0.peer] != nil
            }
            network.observe(known, from: id, now: now)
        }
        observeHealth(of: id, now: now, into: &effects)
        if !node.probation.isIdle { advanceProbation(of: id, now: now, into: &effects) }
        if isFirst { takeStock(heartbeat.replicas, of: id, now: now) }
        for report in heartbeat.replicas { observe(report, of: id, now: now, into: &effects) }
        for report in heartbeat.shards { observe(report) }
        if let load = heartbeat.load { observe(load, of: id, now: now) }
        observeMoves(heartbeat, of: id)
        observe(heartbeat.backup, of: id, isFirst: isFirst, now: now)
        if heartbeat.replicas.count != node.groups.count || isFirst {
            observeAbsent(heartbeat.replicas, node.groups, of: id, now: now, into: &effects)
        }
        outbox.respond(heartbeatOf: id)
    }

    /// The node on this connection shuts down cleanly. That is no failure, and repair waits for its return.
    mutating func recordShutdown(
        on connection: ConnectionID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActive, let id = nodes.id(on: connection) else { return }
        excuse([id], now: now)
        let time = timerReading
        guard let change = cleanStops.start(id, at: time) else { return }
        var transaction = MetadataTransaction()
        transaction.changes = [change]
        store(transaction, then: .nothing, into: &effects)
    }

    mutating func closed(
        _ connection: ConnectionID, now: Instant, into effects: inout ControllerEffects
    ) {
        for node in nodes.elements where node.reporters.contains(connection) {
            nodes.update(node.record.id) { $0.reporters.removeAll { $0 == connection } }
        }
        guard let id = nodes.disconnect(connection), isActive else { return }
        recordFailure(of: id, now: now)
        suspect(id, because: "its connection broke", now: now, into: &effects)
    }

    mutating func observeUnreachable(
        _ id: NodeID, by reporter: ConnectionID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActive, let node = nodes[id], nodes.id(on: reporter) != id else { return }
        recordUnreached(id, by: reporter, now: now)
        guard node.health == .up else {
            // For a node that never reconnected to this controller, this shows that it will not.
            if node.connection == nil {
                nodes.update(id) { node in
                    if !node.reporters.contains(reporter) { node.reporters.append(reporter) }
                }
                for group in node.groups where groups[group]?.hasLeader == false {
                    consider(group, now: now, into: &effects)
                }
            }
            return
        }
        var reporters: [UInt64] = []
        nodes.update(id) { node in
            if !node.reporters.contains(reporter) { node.reporters.append(reporter) }
            reporters = node.reporters.map(\.number)
        }
        if reporters.count >= 2 || now - node.lastHeard > settings.heartbeatDue {
            let who = reporters.count == 1 ? "a peer finds" : "\(reporters.count) peers find"
            suspect(id, because: "\(who) it unreachable", now: now, into: &effects)
        }
    }

    mutating func checkNodes(now: Instant, into effects: inout ControllerEffects) {
        let patience = min(settings.heartbeatDue, settings.nodeSuspectAfter, settings.nodeDownAfter)
        for pulse in nodes.pulses.elements where !pulse.isDown && now - pulse.lastHeard > patience {
            let id = pulse.node
            guard let node = nodes[id] else { continue }
            let silence = now - node.lastHeard
            if node.health == .up, silence > settings.nodeSuspectAfter {
                suspect(
                    id, because: "no heartbeat for \(silence.count / 1_000_000) ms", now: now,
                    into: &effects)
            } else if node.health == .up, !node.reporters.isEmpty, silence > settings.heartbeatDue {
                suspect(
                    id, because: "a peer finds it unreachable and its heartbeat is overdue",
                    now: now, into: &effects)
            } else if node.health == .suspect, silence > settings.nodeDownAfter {
                nodes.update(id) { node in
                    node.health = .down
                    node.downSince = now
                }
                nodes.update(id) { $0.unsettledAt = now }
                decide(
                    .nodeDown(node: node.record.name, silenceMs: silence.count / 1_000_000),
                    kind: .daemon, nodes: [id], now: now,
                    into: &effects)
            }
        }
    }

    /// Marks the node as suspect. Its leaders and nominees are replaced at once.
    private mutating func suspect(
        _ id: NodeID, because reason: String, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let node = nodes[id], node.health == .up else { return }
        // A node that is heard here may be unreachable through the fault of those that report it.
        let isSilent = now - node.lastHeard > min(settings.heartbeatDue, settings.nodeSuspectAfter)
        if isSilent, node.connection != nil { recordFailure(of: id, now: now) }
        nodes.update(id) { node in
            node.health = .suspect
            node.reporters = []
        }
        nodes.update(id) { $0.unsettledAt = now }
        decide(
            .nodeSuspect(node: node.record.name, reason: reason), kind: .daemon, nodes: [id],
            groups: node.groups.filter { groups[$0]?.leader.node == id }, now: now, into: &effects)
        for group in node.groups {
            guard let status = groups[group] else { continue }
            if status.leader.node == id {
                loseLeader(group, isLost: true, because: reason, now: now)
                consider(group, now: now, into: &effects)
            } else if let attempt = status.attempt,
                status.placementIndex(replica: attempt.nomination.nominee)
                    == status.placementIndex(node: id)
            {
                // The nominee is gone before it led: the next one at once.
                groups.updateAttempt(of: group) { $0.deadline = now }
                consider(group, now: now, into: &effects)
            }
        }
    }

    /// A restarted process leads nothing and its replicas' reports are old.
    mutating func forget(
        reportsOf id: NodeID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let node = nodes[id] else { return }
        // The new process may register before the old connection is found broken.
        if node.isLive { recordFailure(of: id, now: now) }
        peerComparison.forget(id)
        forgetLinks(of: id, now: now)
        nodes.update(id) { node in
            node.probation.recordRestart()
            node.vitals = nil
            node.blockedGroups = []
            node.delays = DelayHistory()
            node.sequence = 0
            node.loopDegradation = nil
            node.diskDegradations = []
        }
        for group in node.groups {
            guard let status = groups[group], let index = status.placementIndex(node: id) else {
                continue
            }
            groups.update(group) { $0.reports[index] = nil }
            if status.leader.node == id {
                loseLeader(group, isLost: true, because: "its process restarted", now: now)
                consider(group, now: now, into: &effects)
            }
        }
    }
}
