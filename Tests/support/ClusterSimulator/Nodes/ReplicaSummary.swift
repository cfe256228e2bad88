// A replica as scenarios see it.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

@testable import NodeRuntime

/// A copy, taken at one moment.
public struct ReplicaSummary: CustomStringConvertible {
    public let group: GroupID
    public let id: ReplicaID
    public let node: NodeID
    public let term: Term
    public let commit: LogIndex
    public let membership: Membership
    public let state: GroupState
    public let isAsleep: Bool
    private let role: Replica.Role
    private let failure: DatabaseError?

    init(_ replica: GroupReplica) {
        (group, id, node) = (replica.group, replica.id, replica.context.cluster.node)
        (term, commit, role) = (replica.core.term, replica.core.commit, replica.core.role)
        isAsleep = replica.core.isAsleep
        (membership, state, failure) = (
            replica.core.membership, replica.store.state, replica.raft.failure
        )
    }

    public var isFailed: Bool { failure != nil }
    public var isLeader: Bool { role == .leader && !isFailed }
    public var inventories: [ShardInventory] { state.inventories }

    public var description: String {
        "replica \(id) on node \(node): \(failure?.message ?? "\(role)"), term \(term),"
            + " committed \(commit), applied \(state.applied.index)"
    }
}

extension GroupReplica {
    var name: String { raft.name }
}

extension RaftDriver {
    var name: String {
        "replica \(store.replica) of group \(store.group) on \(context.settings.name)"
    }
}
