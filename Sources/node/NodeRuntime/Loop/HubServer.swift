// Connects the pub/sub hub to the node's replicas and router connections.

import NodeCore
import PubSubCore
import RPC
import ReplicationCore
import SystemdSupport
import WireProtocol

final class HubServer {
    private let context: NodeContext
    private let replicas: GroupReplicas
    private var hub = Hub()
    /// The open connections that have sent a batch, by the generation of their session.
    private var routers: [Hub.RouterID: RPCConnection] = [:]

    init(_ context: NodeContext, replicas: GroupReplicas) {
        (self.context, self.replicas) = (context, replicas)
    }

    func receive(_ input: HubInput, from session: RouterSession) {
        switch input {
        case .departures(let clients): hub.remove(clients: clients, of: session.generation)
        case .batch(let batch):
            routers[session.generation] = session.connection
            let cutOffCount = hub.cutOffCount
            var output = Hub.Output()
            hub.receive(
                batch, from: session.generation, standing: standing(for: batch),
                backlog: { routers[$0]?.pendingBytes ?? 0 }, into: &output)
            send(output)
            if hub.cutOffCount > cutOffCount {
                context.log.warning("dropping the subscriptions of a router that reads too slowly")
            }
        }
    }

    func sessionDidClose(_ session: RouterSession) {
        guard routers.removeValue(forKey: session.generation) != nil else { return }
        hub.remove(router: session.generation)
    }

    /// Closes the hub if this node no longer leads its group. Call it periodically, for routers that miss the new
    /// leader.
    func checkLeadership() {
        guard let term = hub.term, leader(in: term) == nil else { return }
        var output = Hub.Output()
        hub.resign(into: &output)
        send(output)
    }

    private func leader(in term: HubTerm) -> GroupReplica? {
        guard let replica = replicas[term.group], replica.isRaftGroup, !replica.isFailed,
            replica.isLeader, replica.core.term == term.term
        else { return nil }
        return replica
    }

    private func standing(for batch: HubBatch) -> Hub.Standing {
        guard let replica = leader(in: batch.term), !context.refusesRequests,
            replica.core.canServeReads(at: context.now)
        else { return .notLeader }
        let owned = try? replica.store.state.shards.ownedOrLocked(batch.shard, batch.epoch)
        return owned == nil ? .staleEpoch : .serving
    }

    private func send(_ output: Hub.Output) {
        for (router, event) in output {
            routers[router]?.send(.hubEvent) { event.encode(into: &$0) }
        }
    }
}
