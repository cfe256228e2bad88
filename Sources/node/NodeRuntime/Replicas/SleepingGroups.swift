import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// Decides which of a node's groups may sleep, and watches their peers for them.
final class SleepingGroups {
    private let context: NodeContext
    private let replicas: GroupReplicas
    private var pulseDue = Instant.origin

    init(_ context: NodeContext, replicas: GroupReplicas) {
        (self.context, self.replicas) = (context, replicas)
    }

    /// Lets the leaders sleep that need no lease. The pub/sub hub always needs one. Call it every second.
    func review() {
        let map = context.cluster.map
        guard context.formatVersion >= .sleepingGroups, map.revision != .none else { return }
        let keyspaces = map.tables.elements.filter { $0.name == Table.keyspace }.map(\.id)
        let now = context.now
        for replica in replicas.elements where replica.isLeader && replica.isRaftGroup {
            let isHub = replica.store.state.shards.elements.contains {
                keyspaces.contains($0.shard.table) && $0.shard.range.start.isEmpty
            }
            replica.raft.allowSleep(!isHub, at: now)
        }
    }

    /// Sends the heartbeats of the node, and wakes the replicas whose peer has missed some. Returns when that is due
    /// again.
    func tick(_ now: Instant) -> Instant {
        guard now >= pulseDue else { return pulseDue }
        pulseDue = context.limits.tuning.nextHeartbeat(after: now)
        for (node, since) in context.peers.pulse(at: now) {
            for replica in replicas.elements where replica.core.isAsleep {
                for member in replica.core.membership.all where member.node == node {
                    replica.step(.silent(member.replica, since: since))
                }
            }
        }
        return pulseDue
    }
}
