import KVBase

/// A policy with private state. It reads the cluster and returns proposals; only the controller acts.
protocol Rule: Sendable {
    /// The least time between two evaluations. The default is a second, and `.zero` means every tick.
    func interval(_ settings: ControllerSettings) -> Nanoseconds

    /// Returns what the rule wants done now. It is also called while the rule's mode is `off`, so
    /// that it can keep its state current. The proposals are executed in order, before the next
    /// rule is evaluated. Meanwhile `cluster.rules` has this rule's previous state.
    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal]

    /// Why an operation that waits for `kvctl ops apply` is to be withdrawn. Every rule is asked about every such operation,
    /// and returns nil for those of other rules.
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String?

    mutating func observe(_ event: RuleEvent, now: Instant)
}

extension Rule {
    func interval(_ settings: ControllerSettings) -> Nanoseconds { settings.commandTimeout }
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? { nil }
    mutating func observe(_ event: RuleEvent, now: Instant) {}
}

/// What happened between two evaluations.
enum RuleEvent: Sendable {
    /// The group lost its leader, or has a new one.
    case leaderChanged(GroupID)
    case operationEnded(OperationRecord)
    case groupDissolved(GroupID)
    /// A node has deleted a retired replica of the group, and can take another.
    case replicaDeleted(GroupID)
}
