// Chooses the node that takes over a replica, and describes that choice.

import KVBase
import ShardCore

/// A replica that is to move or to be added, and where to.
public struct Replacement: Sendable {
    public var group: GroupID
    /// The replica that is replaced, or `.nowhere` if one is added.
    public var old: Placement
    public var node: NodeID
    public var disk: UInt8
    public var isSpare: Bool
    /// The size of the group's records, as last measured or estimated.
    public var bytes: UInt64
    /// The free space of the chosen disk, or nil if it was not reported.
    public var freeBytes: UInt64?
    /// The nodes that were rejected, and why.
    public var skipped: [(node: NodeID, reason: String)]

    public var isAddition: Bool { old == .nowhere }
    var new: Placement { Placement(replica: .none, node: node, disk: disk) }
}

extension Controller {
    /// Returns all nodes as placement candidates, counting the copies in progress to them.
    func places(now: Instant) -> ReplicaPlacer {
        // Both for look-up only.
        let lagging = Dictionary(grouping: lagging, by: \.node)
        let retired = Dictionary(grouping: pendingDeletions.retired.elements, by: \.node)
        let sites = nodes.elements.map { node in
            let id = node.record.id
            let lag = lagging[id]?.first
            let objection =
                node.objection(now: now) ?? lag.map { "its replica of group \($0.group) lags" }
            return ReplicaPlacer.Site(
                node: id, zone: node.record.zone, host: node.location.host,
                weight: node.weight,
                isSpare: node.record.isSpare,
                objection: objection,
                isLastResort: objection != nil && node.firmObjection(now: now) == nil,
                isSlow: node.isSlow || lag != nil,
                isReplacementDue: node.probation.isReplacementDue,
                former: retired[id]?.map(\.group) ?? [],
                disks: (0..<Int(node.record.diskCount)).map { index in
                    guard index < node.disks.count else { return ReplicaPlacer.Disk() }
                    let disk = node.disks[index]
                    return ReplicaPlacer.Disk(
                        isHealthy: disk.state == .healthy || disk.state == .slow,
                        isSlow: disk.state == .slow
                            || node.degradation(onDisk: UInt8(index)) != nil,
                        freeBytes: disk.freeBytes,
                        totalBytes: disk.totalBytes, fileSystem: disk.fileSystem)
                })
        }
        var placer = ReplicaPlacer(sites, reservedPercent: runtime[.disksReserved])
        for group in groups.elements.map(\.stored) + groups.planned {
            for placement in group.group.placements { placer.take(placement) }
            for placement in group.others { placer.take(extra: placement) }
        }
        for status in operations.open where !status.isProposed {
            let record = status.record
            if record.kind.bringsReplica {
                let isComing = record.step != .swapping && record.step != .retracting
                let bytes = isComing ? bytesToCopy(of: record.group) : 0
                placer.take(
                    status.destination ?? record.new,
                    bytes: bytes - min(bytes, status.copied.bytes), isReceiving: true)
            } else if let work = record.work, work.moving != .none, !work.isReversed,
                !work.isHandover,
                [.forming, .splitting, .switching, .copying].contains(record.step)
            {
                let bytes = work.bytes - min(work.bytes, status.copied.bytes)
                for placement in groups[work.target]?.record.placements ?? [] {
                    placer.expect(bytes, at: placement)
                }
            }
        }
        return placer
    }

    /// Chooses the node that replaces `old`; `.nowhere` adds a replica. If no other node qualifies,
    /// a missing or stopped replica is recreated where it was. If already known, `heir` is the
    /// spare that takes over from the same node, and `bytes` is the group's size.
    func choose(
        _ id: GroupID, replacing old: Placement, _ preference: ReplicaPlacer.Preference,
        with only: NodeID = .none, _ space: ReplicaPlacer.SpaceRequirement = .beyondReserve,
        avoiding avoided: [NodeID] = [], heir: NodeID? = nil, bytes: UInt64? = nil,
        in placer: ReplicaPlacer
    ) -> Result<Replacement, DatabaseError> {
        guard let group = groups[id] else {
            return .failure(DatabaseError(.refused, "there is no group \(id)"))
        }
        let bytes = bytes ?? bytesToCopy(of: id)
        var wish = ReplicaPlacer.Wish(
            group: id, bytes: bytes, preference: preference,
            beside: group.record.placements.filter { $0.replica != old.replica }.map(\.node),
            hintStores: group.stored.others.filter { $0.replica != old.replica }.map(\.node),
            from: old.node, heir: heir ?? self.successor(of: old.node, avoiding: avoided),
            only: only,
            avoided: avoided, space: space)
        let (other, passed) = placer.best(for: wish)
        let skipped = passed.filter { $0.node == only || nodes[$0.node]?.wasWiped != true }
        var chosen = other
        if chosen == nil, only == .none || only == old.node, isVacant(old, in: group) {
            (wish.from, wish.only) = (.none, old.node)
            chosen = placer.best(for: wish).place
        }
        guard let placement = chosen else {
            let reasons = skipped.map { "\(name($0.node)): \($0.reason)" }
            return .failure(
                DatabaseError(
                    .refused,
                    (old == .nowhere
                        ? "no node can take a replica of group \(id)"
                        : "no node can take over group \(id) from \(name(old.node))")
                        + (reasons.isEmpty
                            ? ": every other node holds a replica of it; add a node"
                            : "; skipped " + reasons.joined(separator: ", "))
                        + (shards.isCounted(id)
                            ? "" : "; the size of the group is not known yet")))
        }
        return .success(
            Replacement(
                group: id, old: old, node: placement.node, disk: placement.disk,
                isSpare: nodes[placement.node]?.record.isSpare == true, bytes: bytes,
                freeBytes: placer.freeBytes(at: placement), skipped: skipped))
    }

    /// Whether the replica is unusable although its node is up.
    func isVacant(_ old: Placement, in group: GroupStatus) -> Bool {
        guard let node = nodes[old.node], node.isLive, node.hasReported,
            let index = group.placementIndex(replica: old.replica)
        else { return false }
        return group.reports[index].map { $0.state == .failed } ?? true
    }

    /// An added replica, or one that leaves a node which stays in the cluster, avoids spares.
    func preference(of record: OperationRecord) -> ReplicaPlacer.Preference {
        switch record.kind {
        case .replaceNode: .standIn
        case .replaceReplica:
            operations[record.parent]?.record.kind == .drain
                || record.origin == RuleName.rebalance.rawValue ? .share : .standIn
        default: .share
        }
    }

    /// Whether the node that takes over is a spare, or stands in for the old one already.
    func isStandIn(_ plan: Replacement, avoiding avoided: [NodeID] = []) -> Bool {
        nodes[plan.node]?.record.isSpare == true
            || !plan.isAddition && plan.node == successor(of: plan.old.node, avoiding: avoided)
    }

    /// The former spare that last took over a replica of `node`, unless `node` has been refilled since.
    private func successor(of node: NodeID, avoiding avoided: [NodeID] = []) -> NodeID {
        let last = operations.elements.last {
            guard $0.record.kind == .replaceReplica else { return false }
            guard $0.record.old.node == node else {
                return $0.record.new.node == node && $0.record.step == .done
            }
            return $0.record.wasSpare && $0.destination.map { !avoided.contains($0.node) } == true
        }
        guard let last, last.record.old.node == node else { return .none }
        return last.destination?.node ?? .none
    }

    // MARK: Words

    func describe(_ plan: Replacement) -> String {
        let node = (plan.isSpare ? "spare " : "") + name(plan.node)
        var text =
            (plan.isAddition
                ? "adds a replica on \(node) to group \(plan.group)"
                : plan.old.node == plan.node
                    ? "rebuilds the replica of group \(plan.group) on \(node)"
                    : "replaces \(name(plan.old.node)) by \(node) in group \(plan.group)")
            + ", \(quantity(plan.bytes)) to copy"
        if let free = plan.freeBytes { text += ", \(quantity(free)) free there" }
        if !plan.skipped.isEmpty {
            let skipped = plan.skipped.map { "\(name($0.node)): \($0.reason)" }
            text += "; skipped " + skipped.joined(separator: ", ")
        }
        // Only replicas that share a domain are worth a walk over all nodes.
        let kept = groups[plan.group]?.record.placements.map(\.node).filter { $0 != plan.old.node }
        let located = ((kept ?? []) + [plan.node]).compactMap { nodes[$0]?.location }
        let isShared = located.indices.contains {
            located[$0].overlap(with: Array(located[..<$0])) > 0
        }
        if isShared, let warning = FailureDomains(nodes).risks(after: [plan], in: groups).warning {
            text += "; " + warning
        }
        return text
    }
}
