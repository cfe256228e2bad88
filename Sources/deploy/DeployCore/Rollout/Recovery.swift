import KVBase

/// A replica's log position, read from the node itself.
public struct ReplicaPosition: Equatable, Sendable {
    public var isLeader: Bool
    public var commit: UInt64
    public var applied: UInt64

    public init(isLeader: Bool, commit: UInt64, applied: UInt64) {
        self.isLeader = isLeader
        self.commit = commit
        self.applied = applied
    }
}

/// Decides when a restarted daemon has recovered. The controller's report may predate the restart, so a node must also
/// show that it has applied what its groups' leaders had committed after the restart.
struct Recovery {
    /// A node has caught up once it applies its leader's commit index within this time of that index being read.
    private static let roundMax = Nanoseconds.seconds(10)
    /// How long a restarted router must stay ready, since load balancers need a few health checks to use it again.
    private static let routerDelay = Nanoseconds.seconds(2)
    /// How long the controller must report a daemon as healthy before it counts as recovered, if the daemons' admin
    /// endpoints cannot be read to confirm the report.
    private static let unconfirmedDelay = Nanoseconds.seconds(10)

    /// By group ID, the leader's commit index that the node must apply, and when it was read. Never iterated.
    private var goals: [UInt32: (commit: UInt64, setAt: Instant)] = [:]
    private var caughtUp: Set<UInt32> = []
    private var healthySince: Instant?

    /// Returns why the daemon does not count as recovered yet, or nil once it does.
    mutating func lack(of target: RolloutTarget, _ seen: RolloutObservation, now: Instant)
        -> String?
    {
        var delay = Nanoseconds.zero
        if let lack = currentLack(of: target, seen, now: now, delay: &delay) {
            healthySince = nil
            return lack
        }
        let since = healthySince ?? now
        healthySince = since
        return now - since >= delay ? nil : "confirming that it stays healthy"
    }

    private mutating func currentLack(
        of target: RolloutTarget, _ seen: RolloutObservation, now: Instant, delay: inout Nanoseconds
    ) -> String? {
        guard let cluster = seen.cluster else { return "no controller is active" }
        guard cluster.isConnected(target.daemon) else { return "it has not rejoined the cluster" }
        switch target.role {
        case .controller:
            delay = .milliseconds(500)
            let lag = cluster.controller(target.name)?.lag ?? 0
            return lag > Tolerance.controllerLagMax ? "it is \(lag) entries behind" : nil
        case .router:
            delay = seen.isRouterReady == nil ? Self.unconfirmedDelay : Self.routerDelay
            return seen.isRouterReady == false ? "it cannot reach every group" : nil
        case .node:
            let lacks = cluster.groups(on: target.name).compactMap { group in
                lack(of: target.name, in: group, seen.positions, now: now, delay: &delay)
                    .map { "group \(group.id): \($0)" }
            }
            return lacks.first.map { lacks.count > 1 ? "\($0) (1 of \(lacks.count) groups)" : $0 }
        }
    }

    private mutating func lack(
        of node: String, in group: ClusterFacts.Group,
        _ positions: [String: [UInt32: ReplicaPosition]], now: Instant, delay: inout Nanoseconds
    ) -> String? {
        if let state = group.replica(on: node)?.state, state != .active {
            return "replica \(state)"
        }
        guard let leader = group.isLeaderless ? node : group.leader else { return "no leader" }
        if caughtUp.contains(group.id) { return nil }
        guard let own = positions[node], let leading = positions[leader] else {
            delay = Self.unconfirmedDelay
            return nil
        }
        guard let applied = own[group.id]?.applied else { return "replica not open" }
        // Overlapping read and write quorums cover what an owner of a quorum table has missed.
        if group.isLeaderless { return nil }
        guard let head = leading[group.id], head.isLeader else { return "leader changing" }
        var goal = goals[group.id] ?? (head.commit, now)
        if applied >= goal.commit, now - goal.setAt > Self.roundMax { goal = (head.commit, now) }
        goals[group.id] = goal
        guard applied >= goal.commit else { return "behind by \(goal.commit - applied)" }
        caughtUp.insert(group.id)
        return nil
    }
}
