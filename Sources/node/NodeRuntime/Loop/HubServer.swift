// Connects the pub/sub hub to the node's replicas and router connections.

import KVBase
import NodeCore
import PubSubCore
import RPC
import ReplicationCore
import ShardCore
import SystemdSupport
import WireProtocol

final class HubServer {
    private let context: NodeContext
    private let replicas: GroupReplicas
    private var hub: Hub
    /// The open connections that have sent a frame to the hub, by the generation of their session.
    private var routers: [Hub.RouterID: RPCConnection] = [:]

    init(_ context: NodeContext, replicas: GroupReplicas, seed: UInt64) {
        (self.context, self.replicas) = (context, replicas)
        hub = Hub(seed: seed)
    }

    func receive(_ input: HubInput, from session: RouterSession) {
        routers[session.generation] = session.connection
        resignIfReplaced()
        let cutOffCount = hub.cutOffCount
        var output = Hub.Output()
        hub.receive(
            input, from: session.generation, now: context.now, standing: standing,
            backlog: { routers[$0]?.pendingBytes ?? 0 }, into: &output)
        send(output)
        if hub.cutOffCount > cutOffCount {
            context.log.warning("dropping subscriptions of a router that reads too slowly")
        }
    }

    func sessionDidClose(_ session: RouterSession) {
        guard routers.removeValue(forKey: session.generation) != nil else { return }
        hub.remove(router: session.generation, now: context.now)
    }

    /// Resigns as the pub/sub hub for good, and tells the routers that they have all its messages. The node must not
    /// serve as the hub in the same term afterwards.
    func close() { resign(isFinal: true) }

    private func resign(isFinal: Bool) {
        var output = Hub.Output()
        hub.resign(isFinal: isFinal, into: &output)
        send(output)
    }

    /// Resigns as the pub/sub hub if this node no longer leads the hub's shard. Call it periodically, for the sake of
    /// routers that have not heard of the new leader.
    func resignIfReplaced() {
        guard let seat = hub.seat else { return }
        guard let replica = leader(in: seat.term) else { return resign(isFinal: true) }
        if (try? replica.store.state.shards.ownedOrLocked(seat.shard, seat.epoch)) == nil {
            resign(isFinal: false)
        }
    }

    private func leader(in term: HubTerm) -> GroupReplica? {
        guard let replica = replicas[term.group], replica.isRaftGroup, !replica.isFailed,
            replica.isLeader, replica.core.term == term.term
        else { return nil }
        return replica
    }

    private func standing(for batch: HubBatch) -> Hub.Standing {
        let now = context.now
        guard let replica = leader(in: batch.term), !context.refusesRequests,
            replica.core.holdsLease(at: now)
        else { return .notLeader }
        guard
            let epoch = (try? replica.store.state.shards.ownedOrLocked(batch.shard, batch.epoch))?
                .shard.epoch
        else { return .staleEpoch }
        // A shard at its first epoch has never been in another group, so only earlier leaders can have been the hub.
        guard epoch == Epoch(1) else { return .serving(epoch: epoch, soleSince: now) }
        let isFirstTerm = batch.term.term == Term(1)
        return .serving(
            epoch: epoch, soleSince: isFirstTerm ? nil : replica.raft.leadingSince)
    }

    private func send(_ output: Hub.Output) {
        for (router, event) in output {
            routers[router]?.send(.hubEvent) { event.encode(into: &$0) }
        }
    }
}
