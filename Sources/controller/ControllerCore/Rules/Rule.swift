import KVBase

/// A policy with private state. It reads the cluster and returns proposals; only the controller acts.
protocol Rule: Sendable {
    /// Returns the minimum time between two evaluations of the rule. The default is `settings.commandTimeout`, and
    /// `.zero` means every tick.
    func interval(_ settings: ControllerSettings) -> Nanoseconds

    /// Returns what the rule wants done now. It is also called while the rule's mode is `off`, so
    /// that it can keep its state current. The proposals are executed in order, before the next
    /// rule is evaluated. Meanwhile `cluster.rules` has this rule's previous state.
    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal]

    /// Returns why a proposed operation, which waits for `kvctl ops apply`, should be withdrawn, or nil to keep it.
    /// Every rule is asked about every proposed operation, and returns nil for the operations of other rules.
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String?

    mutating func observe(_ event: RuleEvent, now: Instant)
}

extension Rule {
    func interval(_ settings: ControllerSettings) -> Nanoseconds { settings.commandTimeout }
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? { nil }
    mutating func observe(_ event: RuleEvent, now: Instant) {}
}

/// A change in the cluster that rules are told about between their evaluations.
enum RuleEvent: Sendable {
    /// The group lost its leader, or has a new one.
    case leaderChanged(GroupID)
    case operationEnded(OperationRecord)
    case groupDissolved(GroupID)
    /// A node has deleted a retired replica of the group, so it can receive a new replica of that group.
    case replicaDeleted(GroupID)

    /// Whether a new replica is complete, so that its disk can receive the next one.
    var completesReplica: Bool {
        guard case .operationEnded(let record) = self else { return false }
        return record.kind.bringsReplica && record.step == .done
    }
}
