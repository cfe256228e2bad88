// The part of the rule `repair` that separates replicas which share a zone or host although they need not.

import KVBase
import ShardCore

struct DomainSpreadRule: Rule {
    /// The most groups for which one evaluation searches a target node.
    private static let searchesMax = 8

    /// The next evaluation begins after this group, so that groups which cannot move do not starve the others.
    private var cursor = GroupID.none

    func interval(_ settings: ControllerSettings) -> Nanoseconds { .seconds(10) }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let (now, mode) = (cluster.now, cluster.mode(of: .repair))
        // Lost replicas come first, and the limits of repair apply here too.
        guard mode != .off, now - cluster.activeSince >= cluster.settings.takeOverGrace,
            !cluster.rules.repair.hasWork, cluster.rules.repair.pauseReason == nil,
            var search = SpreadSearch(cluster)
        else { return [] }
        let running = cluster.runningReplacements
        var slots = cluster.runtime.plannedCopiesMax - Repair.slotsUsed(by: running)
        var copies = DiskCopies(running, bytes: cluster.bytesToCopy(of:))
        var searches = Self.searchesMax
        var proposals: [Proposal] = []
        let stops = cluster.stops(of: .repair, now: now).filter { $0.work == nil }
        for id in search.groups.filter({ $0 > cursor }) + search.groups.filter({ $0 <= cursor }) {
            guard slots > 0, searches > 0 else { break }
            guard let old = search.misplacedReplica(of: id),
                cluster.operations.working(on: id) == nil,
                !stops.contains(where: { $0.group == id }),
                !cluster.hasFailedRepair(id, now: now), !cluster.pinnedReplicas.contains(id),
                mode == .auto
                    || !cluster.isProposed(.repair, where: { $0.work == nil && $0.group == id })
            else { continue }
            (cursor, searches) = (id, searches - 1)
            switch search.move(old, of: id) {
            case .failure(let error):
                proposals.append(
                    Proposal(
                        action: .noteOnce(.group(id), nodes: [old.node]), origin: .repair,
                        reason: "repair of group \(id): \(error.message)"))
            case .success(let plan):
                let bytes = cluster.bytesToCopy(of: id)
                guard mode == .propose || copies.admits(bytes, to: plan.new) else { continue }
                slots -= 1
                copies.add(bytes, to: plan.new)
                search.take(plan)
                proposals.append(
                    Proposal(action: .replica(plan), origin: .repair, reason: search.reason(plan)))
            }
        }
        return proposals
    }
}

extension ClusterView {
    /// Returns the next replica move that `DomainSpreadRule` would make among the allowed groups, with its reason, or
    /// nil if there is none. Ignores the rule's waiting times.
    func replicaToSpread(isAllowed: (GroupID) -> Bool) -> (plan: Replacement, reason: String)? {
        guard let search = SpreadSearch(self) else { return nil }
        for id in search.groups {
            guard let old = search.misplacedReplica(of: id), isAllowed(id),
                case .success(let plan) = search.move(old, of: id)
            else { continue }
            return (plan, search.reason(plan))
        }
        return nil
    }
}

/// Finds replica moves that make a group's replicas share fewer zones and hosts. The moves use no spare, and skip nodes
/// that are already over their share of replicas.
private struct SpreadSearch {
    /// The groups that have replicas in a shared failure domain, in order.
    let groups: [GroupID]

    private let cluster: any ClusterView
    /// The zone and host of each node. Its iteration order is never used.
    private let locations: [NodeID: Location]
    private var placer: ReplicaPlacer
    private let candidates: [ReplicaPlacer.Site]
    /// The distinct zones of the nodes in `candidates`, as locations without a host.
    private let zones: [Location]

    /// Prepares the search. Returns nil if no group has replicas that share a zone or host.
    init?(_ cluster: any ClusterView) {
        var locations: [NodeID: Location] = [:]
        for node in cluster.nodes.elements { locations[node.record.id] = node.location }
        groups = cluster.groups.elements.compactMap { group in
            var rest = group.record.placements.compactMap { locations[$0.node] }
            while let last = rest.popLast() {
                if last.overlap(with: rest) > 0 { return group.record.id }
            }
            return nil
        }
        guard !groups.isEmpty else { return nil }
        (self.cluster, self.locations) = (cluster, locations)
        placer = cluster.placer(now: cluster.now)
        candidates = placer.withinShares().sites.elements.filter { $0.objection == nil }
        zones = Set(candidates.map(\.zone)).sorted().map { Location(zone: $0) }
    }

    /// Returns the group's replica that shares the most zones and hosts with the others and could be placed better, or
    /// nil. Followers are preferred to the leader.
    func misplacedReplica(of id: GroupID) -> Placement? {
        guard let group = cluster.groups[id], group.lacking == 0 else { return nil }
        let members = group.record.placements.map(\.node)
        var worst: (rank: (Int, Int), place: Placement)?
        for placement in group.record.placements {
            let others = members.filter { $0 != placement.node }.compactMap { locations[$0] }
            let overlap = locations[placement.node]?.overlap(with: others) ?? 0
            let rank = (overlap, placement.node == group.leader.node ? 0 : 1)
            // Check the zones first: they give a lower bound, which saves scanning the nodes in a cluster of one or two
            // zones.
            guard worst.map({ rank > $0.rank }) ?? true,
                zones.contains(where: { $0.overlap(with: others) < overlap }),
                candidates.contains(where: {
                    !members.contains($0.node) && $0.location.overlap(with: others) < overlap
                })
            else { continue }
            worst = (rank, placement)
        }
        return worst.flatMap { cluster.obstacle(in: group) == nil ? $0.place : nil }
    }

    func move(_ old: Placement, of id: GroupID) -> Result<Replacement, DatabaseError> {
        cluster.replacement(of: old, in: id, .share, among: placer.withinShares()).flatMap { plan in
            if let group = cluster.groups[id],
                cluster.isSpreadBetter(group, without: old, on: plan.node)
            {
                return .success(plan)
            }
            let skipped = plan.skipped.prefix(8).map { "\(cluster.name($0.node)): \($0.reason)" }
            return .failure(
                DatabaseError(
                    .refused,
                    "\(reason(plan)), but no node in another failure domain can take one"
                        + (skipped.isEmpty ? "" : "; skipped " + skipped.joined(separator: ", "))))
        }
    }

    mutating func take(_ plan: Replacement) { placer.reserve(plan.new, bytes: plan.bytes) }

    /// Returns the reason for the move: how many of the group's replicas share the moving replica's host or, if the
    /// move does not resolve a shared host, its zone.
    func reason(_ plan: Replacement) -> String {
        let own = locations[plan.old.node] ?? Location()
        let all = (cluster.groups[plan.group]?.record.placements ?? []).compactMap {
            locations[$0.node]
        }
        let onHost = own.host.isEmpty ? 1 : all.count { $0.host == own.host }
        return onHost > 1 && locations[plan.node]?.host != own.host
            ? "\(onHost) replicas of group \(plan.group) are on host \(own.host)"
            : "\(all.count { $0.zone == own.zone }) replicas of group \(plan.group) are in zone \(own.zone)"
    }
}
