// Handles requests to this node's quorum shards and routes the responses.

import KVBase
import NodeCore
import QuorumCore

/// The origin of a request.
enum RangeRequester {
    /// By the connection that it came in.
    case router(Waiter)
    case node(NodeID)
    /// This node's own (`AntiEntropyWorkers`).
    case keeper
}

struct RangeRequests {
    private struct Waiting {
        var asker: RangeRequester
        var number: UInt64
    }

    struct Count: Hashable {
        var replica: ReplicaID
        var shard: ShardID
        var compared: ComparedRange
    }

    /// Those under way on a surveyor. For look-up only.
    var counts: Set<Count> = []
    /// In the log, or on their way there. For look-up only.
    private var waiting: [UInt64: Waiting] = [:]
    private var lastToken: UInt64 = 0
    /// Those that follow no leader. For look-up only.
    private var replicas: [ReplicaID: GroupReplica] = [:]
    /// Answers to this node's own keepers, for the next turn.
    var ownAnswers: [QuorumAnswer] = []

    var isEmpty: Bool { replicas.isEmpty }
    var all: [GroupReplica] { replicas.keys.sorted().compactMap { replicas[$0] } }
    subscript(id: ReplicaID) -> GroupReplica? { replicas[id] }

    mutating func add(_ replica: GroupReplica) {
        if !replica.isLed { replicas[replica.id] = replica }
    }

    mutating func remove(_ replica: ReplicaID) { replicas[replica] = nil }

    /// Who is answered when the replica's log has it.
    mutating func wait(_ asker: RangeRequester, _ number: UInt64) -> Waiter {
        lastToken += 1
        waiting[lastToken] = Waiting(asker: asker, number: number)
        return Waiter(slot: Waiter.rangeSlot, generation: 0, token: lastToken)
    }

    mutating func take(_ waiter: Waiter) -> (asker: RangeRequester, number: UInt64)? {
        guard waiter.slot == Waiter.rangeSlot else { return nil }
        return waiting.removeValue(forKey: waiter.token).map { ($0.asker, $0.number) }
    }
}
