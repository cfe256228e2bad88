import KVBase

/// Remembers the nodes chosen for groups that operations will form. This is not stored: a new
/// controller chooses again, and balancing corrects the leader.
struct GroupFormations: Sendable {
    /// The nodes chosen for each operation, with the leader first.
    private var choices: [(operation: OperationID, nodes: [NodeID])] = []

    /// Records the nodes for an operation, and forgets the operations that have ended.
    mutating func add(_ nodes: [NodeID], for id: OperationID, among operations: Operations) {
        choices.removeAll { operations[$0.operation]?.record.isFinished ?? true }
        choices.append((id, nodes))
    }

    func firstLeader(of group: GroupID, among operations: Operations) -> NodeID? {
        choices.first { operations[$0.operation]?.record.work?.target == group }?.nodes.first
    }

    /// Returns where a proposed operation would move its shard: to the group in its plan, else to a new group on the
    /// nodes recorded for the operation, else to any group.
    func target(of proposed: OperationRecord) -> MoveTarget {
        if let group = proposed.work?.target, group != .none { return .found(group) }
        return choices.first { $0.operation == proposed.id }.map { .newOn($0.nodes) } ?? .any
    }
}
