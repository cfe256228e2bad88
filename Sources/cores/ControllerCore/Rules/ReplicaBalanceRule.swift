// The part of the rule `rebalance` that spreads replicas over nodes by weight. The receiving node stays the less filled
// one, so no move is a reason to move back.

import KVBase
import ShardCore

struct ReplicaBalanceRule: Rule {
    private var wait = RebalanceWait()
    private var lastMove: LayoutChange?

    func interval(_ settings: ControllerSettings) -> Nanoseconds { .seconds(10) }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        guard cluster.isFreeToRebalance else { return wait.update(nil, in: cluster) }
        let stops = cluster.stops(of: .rebalance, now: cluster.now)
        var search = ReplicaSearch(cluster, quiet: cluster.runtime.time(.rebalanceQuiet))
        let found = search.run { group in
            !stops.contains { $0.group == group } && cluster.operations.working(on: group) == nil
                && !cluster.hasPlacedReplica(of: group, now: cluster.now)
        }
        guard let (plan, reason) = found else { return wait.update(search.obstacle, in: cluster) }
        wait = RebalanceWait()
        lastMove = .replica(plan.group, from: plan.old.node, to: plan.node)
        return [Proposal(action: .replica(plan), origin: .rebalance, reason: reason)]
    }

    /// Moves that balance load have the same origin. Those of an earlier controller cannot be told apart, and are judged here.
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        let tenure = (cluster.now - cluster.actingSince).count / 1_000_000
        guard proposed.rule == .rebalance, proposed.kind == .replaceReplica,
            lastMove == .replica(proposed.group, from: proposed.old.node, to: proposed.new.node)
                || proposed.startedAt + tenure < cluster.wallClock(cluster.now)
        else { return nil }
        guard let from = cluster.nodes[proposed.old.node],
            let to = cluster.nodes[proposed.new.node], ReplicaSearch.improves(from, to)
        else { return "the move would no longer improve the balance" }
        return nil
    }
}

extension ClusterView {
    /// The next step of `DomainSpreadRule` or else `ReplicaBalanceRule` among the allowed groups, without their waiting times.
    func replicaToMove(now: Instant, isAllowed: (GroupID) -> Bool) -> (
        plan: Replacement, reason: String
    )? {
        var search = ReplicaSearch(self, quiet: .zero)
        return replicaToSpread(isAllowed: isAllowed) ?? search.run(isAllowed)
    }
}

/// Finds the replica whose move best evens out what nodes hold by their weight.
private struct ReplicaSearch {
    /// Nodes tried on either side, and groups of one pair.
    private static let triesMax = 8

    private let cluster: any ClusterView
    private let quiet: Nanoseconds
    /// The first move that was ruled out, and why.
    private(set) var obstacle: String?

    init(_ cluster: any ClusterView, quiet: Nanoseconds) {
        self.cluster = cluster
        self.quiet = quiet
    }

    /// Whether a replica on `from` would be better off on `to`: `to` stays the less filled one.
    static func improves(_ from: NodeStatus, _ to: NodeStatus) -> Bool {
        from.replicas > 0 && to.weight > 0
            && (from.replicas - 1) * Int(to.weight) >= (to.replicas + 1) * Int(from.weight)
    }

    mutating func run(_ isAllowed: (GroupID) -> Bool) -> (plan: Replacement, reason: String)? {
        let usable = cluster.nodes.elements.filter {
            $0.isLive && $0.hasReported && !$0.record.isSpare && !$0.isHeld && !$0.isSlow
        }
        let full = usable.filter { $0.replicas > 0 }.sorted {
            // replicas / weight, the highest first.
            ($0.replicas * Int($1.weight), $1.record.id)
                > ($1.replicas * Int($0.weight), $0.record.id)
        }
        let empty = usable.filter(\.isEligible).sorted {
            ($0.replicas * Int($1.weight), $0.record.id)
                < ($1.replicas * Int($0.weight), $1.record.id)
        }
        let pairs = empty.prefix(Self.triesMax).flatMap { to in
            full.prefix(Self.triesMax).filter { Self.improves($0, to) }.map { (from: $0, to: to) }
        }
        guard !pairs.isEmpty else { return nil }
        let places = cluster.places(now: cluster.now)
        for (from, to) in pairs {
            guard let plan = planReplicaMove(from, to, in: places, isAllowed) else { continue }
            return (plan, reason(from, to))
        }
        return nil
    }

    /// A group of `from` that may live on `to`: not there yet, its zones stay apart, and there is
    /// room. Groups that `from` does not lead come first, and before them those without a leader where `from` has more
    /// of these: a table's keys are spread by them alone.
    private mutating func planReplicaMove(
        _ from: NodeStatus, _ to: NodeStatus, in places: ReplicaPlacer,
        _ isAllowed: (GroupID) -> Bool
    ) -> Replacement? {
        let id = from.record.id
        let own = from.groups.compactMap { cluster.groups[$0] }.filter { group in
            let others = group.record.placements.map(\.node).filter { $0 != id }
            return !others.contains(to.record.id)
                && places.neighbours(of: to.record.id, among: others)
                    <= places.neighbours(of: id, among: others)
        }
        func leaderless(_ node: NodeStatus) -> Int {
            node.groups.count { cluster.groups[$0]?.record.isLed == false }
        }
        let unled = own.filter { !$0.record.isLed }
        let led = own.filter(\.record.isLed)
        let ordered = led.filter { $0.leader.node != id } + led.filter { $0.leader.node == id }
        let order = leaderless(from) > leaderless(to) ? unled + ordered : ordered + unled
        var tries = 0
        for group in order where tries < Self.triesMax {
            guard let index = group.placementIndex(node: id), isAllowed(group.record.id) else {
                continue
            }
            if let found = obstacle(toMoving: group, from: id, to: to) {
                obstacle = obstacle ?? "\(reason(from, to)), but \(found)"
                continue
            }
            tries += 1
            let choice = cluster.replacement(
                of: group.record.placements[index], in: group.record.id, .share, with: to.record.id,
                among: places)
            if case .success(let plan) = choice,
                from.weight == 0 || !endangersAnotherDomain(plan, group)
            {
                return plan
            }
        }
        return nil
    }

    /// While a zone is drained, each group has its majority in another. Moving some majorities would make two zones
    /// critical in place of one. A cluster with too few zones has no other way to even out.
    private func endangersAnotherDomain(_ plan: Replacement, _ group: GroupStatus) -> Bool {
        let domains = FailureDomains(cluster.nodes)
        let before = domains.risks(of: [(plan.group, group.record.placements.map(\.node))])
        return domains.risks(after: [plan], in: cluster.groups).contains { risk in
            risk.isAvoidable && !before.contains(risk)
                && before.contains { $0.domain.kind == risk.domain.kind }
        }
    }

    private func obstacle(toMoving group: GroupStatus, from: NodeID, to: NodeStatus) -> String? {
        // A node that keeps failing need not be stable to give its own replica away.
        let unrest = cluster.unrest(in: group, within: quiet) {
            $0.record.id == from && $0.probation.isActive
        }
        if let found = cluster.obstacle(in: group) ?? unrest {
            return found
        }
        // An empty node may have a failed disk beside good ones.
        if to.replicas > 0, let found = cluster.obstacle(on: to) { return found }
        return cluster.unrest(on: to, within: quiet)
            ?? cluster.veto(.replica(group.record.id, from: from, to: to.record.id))
    }

    private func reason(_ from: NodeStatus, _ to: NodeStatus) -> String {
        "\(from.record.name) holds \(plural(from.replicas, "replica")) with weight "
            + "\(from.weight), \(to.record.name) \(to.replicas) with weight \(to.weight)"
    }
}
