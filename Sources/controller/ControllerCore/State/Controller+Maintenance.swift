// Nodes that operators are about to work on: a lease that ends by itself. Leaders leave the node,
// none comes, no replica is placed there, and repair leaves its replicas alone meanwhile.

import KVBase
import ShardCore

/// Carries the remaining time of maintenances from one controller to the next.
struct StoredMaintenances: Sendable {
    /// The end times by the previous controller's clock. Empty once this one knows its own clock.
    fileprivate var inherited: [(node: NodeID, until: UInt64)]
    /// The last reading of that clock, or nil if it is unknown.
    fileprivate let clockBefore: UInt64?
    fileprivate var storeAt = Instant.origin

    init(_ durable: DurableState) {
        inherited = durable.maintenances
        clockBefore = durable.clockMark?.term == durable.term ? durable.clockMark?.shown : nil
    }
}

extension Controller {
    /// The most leaders that are told to leave in one pass, which runs once a second.
    private static let handOversMax = 64
    private static let maintenanceMax = Nanoseconds.seconds(7 * 86_400)
    /// How often the clock is stored. This must be well below `clockStepMax`.
    private static let storeInterval = Nanoseconds.seconds(10)

    mutating func beginMaintenance(
        of name: String, for time: Nanoseconds, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let node = try find(node: name)
        guard time >= .seconds(1), time <= Self.maintenanceMax else {
            throw DatabaseError(.refused, "the maintenance duration must be from 1s to 7d")
        }
        guard clock != nil else {
            throw DatabaseError(.unavailable, "the controller has just started; retry")
        }
        let id = node.record.id
        // A node's own reports of unreachable peers may be its own fault.
        let unreached = unreachedNodes(now: now).filter { $0.by != nil && $0.by != name }
        for group in node.groups {
            try checkStands(group, without: id, unreached: unreached.map(\.node.id))
        }
        // Stop relying on the node at once. Any later decision is stored after this one.
        nodes.update(id) { $0.maintenanceEnd = now + time }
        var transaction = MetadataTransaction()
        putMaintenances(into: &transaction, now: now)
        decide(
            .maintenanceStarted(node: name, duration: RuntimeSetting.written(time)),
            detail: ": \(OperationRecord.operatorReason); leaders to transfer: \(node.leaders)",
            nodes: [id], now: now, into: &effects)
        store(transaction, then: .nodeChanged(.maintenance, request), into: &effects)
    }

    mutating func endMaintenance(
        of name: String, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let node = try find(node: name)
        guard node.isInMaintenance else {
            throw DatabaseError(.refused, "\(name) is not in maintenance")
        }
        end(maintenanceOf: node, OperationRecord.operatorReason, request, now: now, into: &effects)
    }

    /// Ends expired maintenances, and moves leaders off nodes in maintenance or with a clock that
    /// is ahead. Runs only once a second, because a transfer blocks writes for up to half a second.
    mutating func keepMaintenance(now: Instant, into effects: inout ControllerEffects) {
        for node in nodes.elements {
            if node.maintenanceEnd.map({ now >= $0 }) ?? false {
                end(
                    maintenanceOf: node, "the maintenance window expired", nil, now: now,
                    into: &effects)
            } else if node.isInMaintenance, node.wasWiped {
                end(
                    maintenanceOf: node, "it restarted without its data", nil, now: now,
                    into: &effects)
            } else if node.isInMaintenance || node.isClockAhead, node.leaders > 0, node.isLive {
                handOver(leadersOf: node, into: &effects)
            }
        }
        guard now >= maintenances.storeAt, clock != nil,
            nodes.elements.contains(where: \.isInMaintenance)
        else { return }
        var transaction = MetadataTransaction()
        putMaintenances(into: &transaction, now: now)
        store(transaction, then: .nothing, into: &effects)
    }

    // MARK: What is left

    /// Stores the ends as wall-clock times, which the first release reads, with a clock checkpoint.
    private mutating func putMaintenances(
        into transaction: inout MetadataTransaction, now: Instant
    ) {
        let clock = wallClock(now)
        for node in nodes.elements {
            guard let end = node.maintenanceEnd else { continue }
            transaction.put(StoreKey.maintenance(node.record.id)) {
                $0.write(clock + (end - now).count / 1_000_000)
            }
        }
        transaction.changes.append(ClockCheckpoint(shown: clock, term: term).change)
        maintenances.storeAt = now + Self.storeInterval
    }

    /// Resumes each maintenance with its remaining time. If the clock is far from the previous
    /// controller's, it was set or no controller was active, and no time counts as elapsed.
    mutating func resumeMaintenances(at clock: UInt64, now: Instant) {
        let before = maintenances.clockBefore ?? clock
        let isSet = max(clock, before) - min(clock, before) > Self.clockStepMax
        for (id, until) in maintenances.inherited {
            let left = until - min(until, isSet ? before : clock)
            nodes.update(id) {
                $0.maintenanceEnd =
                    now + .milliseconds(min(left, Self.maintenanceMax.count / 1_000_000))
            }
        }
        maintenances.inherited = []
    }

    // MARK: Its end

    private mutating func end(
        maintenanceOf node: NodeStatus, _ reason: String, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = node.record.id
        var transaction = MetadataTransaction()
        transaction.changes.append(.delete(key: StoreKey.maintenance(id)))
        decide(
            .maintenanceEnded(node: node.record.name, reason: reason), nodes: [id], now: now,
            into: &effects)
        // Any later decision is stored after this one.
        nodes.update(id) { $0.maintenanceEnd = nil }
        store(transaction, then: .nodeChanged(.maintenance, request), into: &effects)
    }

    /// Checks that the group stays available without the node: it needs a majority of up-to-date
    /// replicas, and as many as its quorum tables require.
    private func checkStands(
        _ id: GroupID, without node: NodeID, unreached: [NodeID]
    ) throws(DatabaseError) {
        guard let group = groups[id] else { return }
        let placements = group.record.placements
        let others = placements.indices.filter { placements[$0].node != node }
        let ways = others.compactMap { remedy(for: $0, in: group, unreached: unreached) }
        guard others.count - ways.count < replicasNeeded(by: group) else { return }
        throw DatabaseError(
            .refused,
            "group \(id) would have \(others.count - ways.count) of \(placements.count) replicas left; "
                + (ways.isEmpty
                    ? "drain the node instead: " + Shell.kvctl("node drain", name(node))
                    : "first " + ways.joined(separator: " and ")))
    }

    /// Returns what must happen before the replica can support its group, or nil if it already can.
    private func remedy(
        for index: Int, in group: GroupStatus, unreached: [NodeID]
    ) -> String? {
        let placement = group.record.placements[index]
        let name = name(placement.node)
        if nodes[placement.node]?.isInMaintenance == true {
            return "end the maintenance of \(name) with \(Self.endOfMaintenance(name))"
        }
        guard let node = nodes[placement.node], node.isLive, node.hasReported else {
            return "bring back \(name)"
        }
        if unreached.contains(placement.node) { return "restore connectivity to \(name)" }
        switch group.reports[index]?.state {
        case .active where isUpToDate(placement.replica): return nil
        case .failed: return "repair its replica on \(name), see kvctl doctor"
        case nil where group.createdMask & (1 << index) != 0:
            return "repair its lost replica on \(name), see kvctl doctor"
        case .active, .restoring, nil:
            return "wait until \(name) has caught up, with kvctl cluster wait"
        }
    }

    /// Returns the command that ends the node's maintenance.
    static func endOfMaintenance(_ name: String) -> String {
        Shell.kvctl("node maintenance", name, flags: ["--end"])
    }

    /// Asks the node's leaders to transfer to the followers whose nodes lead the fewest groups.
    private mutating func handOver(
        leadersOf node: NodeStatus, into effects: inout ControllerEffects
    ) {
        var count = 0
        for id in node.groups where count < Self.handOversMax {
            guard let group = groups[id], group.leader.node == node.record.id, group.isServing,
                let index = group.placementIndex(node: node.record.id),
                let leading = group.reports[index]
            else { continue }
            // A slow leader is better than one that is about to be stopped.
            let acceptsSlow =
                node.isInMaintenance
                && !group.record.placements.contains { member in
                    nodes[member.node].map { $0.isFit(disk: member.disk) && !$0.isInMaintenance }
                        == true
                }
            var best: (rank: (Int, Int, Int), placement: Placement)?
            for (index, placement) in group.record.placements.enumerated() {
                guard let to = nodes[placement.node],
                    to.isFit(disk: placement.disk)
                        || acceptsSlow && to.isLive
                            && to.degradation(onDisk: placement.disk)?.isFull != true,
                    !to.isInMaintenance,
                    let report = group.reports[index], report.role == .follower,
                    report.state == .active, report.lastIndex >= leading.commit,
                    node.isInMaintenance || !to.isClockAhead, node.hears(placement.replica)
                else { continue }
                let rank = (
                    to.isClockAhead ? 1 : 0, to.probation.isActive ? 1 : 0, to.expectedLeaders
                )
                if best.map({ rank < $0.rank }) ?? true { best = (rank, placement) }
            }
            guard let best else { continue }
            count += 1
            transferLeader(
                of: id, to: best.placement.node,
                because: node.isInMaintenance ? "it is in maintenance" : "its clock is ahead",
                into: &effects)
        }
    }
}
