// What this node knows of the cluster by itself, for a tool that rebuilds the map.

import KVBase
import NodeCore
import RPC
import ReplicationCore
import SecurityCore
import ShardCore
import Trust
import WireProtocol

extension NodeServer {
    /// Answers `holdingsRequest`: the head, then each replica, then an empty frame.
    func sendHoldings(to connection: RPCConnection) {
        let known = context.cluster.book
        // Prefer the address in the cluster map to the one at which the caller reached this node.
        let told = known.nodes.first { $0.id == context.cluster.node }?.rpcAddress
        let host = told.flatMap { try? SocketAddress.parse($0) }?.host
        let registered = registration(reachedAt: host ?? connection.localAddress?.host)
        var head = NodeInventory(
            cluster: context.cluster.identity.cluster,
            node: Node(
                id: context.cluster.node, name: registered.name, rpcAddress: registered.rpcAddress,
                adminAddress: registered.adminAddress, zone: registered.zone,
                isSpare: registered.isSpare, diskCount: UInt8(registered.diskPaths.count)),
            controllerTerm: controllers.term, isControlled: controllers.isRegistered,
            mapRevision: known.revision, nodes: known.nodes, tables: known.tables,
            groups: Array(context.cluster.map.groups.elements))
        // Tools of lower format versions take no more than they know.
        let formatVersions = connection.peer?.formatVersions ?? .first
        if keyring.state.number > 0, formatVersions.highest >= FormatVersion.authentication.rawValue
        {
            var writer = ByteWriter()
            keyring.state.encode(into: &writer)
            head.security = writer.take()
        }
        connection.send(.holdings) { head.encodeHead(into: &$0) }
        for replica in replicas.elements {
            var inventory = replica.inventory
            inventory.isLeaderless =
                !replica.isRaftGroup
                && formatVersions.highest >= FormatVersion.quorumTables.rawValue
            connection.send(.holdings) { inventory.encode(into: &$0) }
        }
        connection.send(.holdings) { _ in }
    }
}

extension GroupReplica {
    var inventory: ReplicaInventory {
        let state = store.state
        let membership = state.membership
        return ReplicaInventory(
            group: group, replica: id, engine: store.engineKind, disk: UInt8(disk.index),
            isServing: isLeader && core.canPropose && !isFailed, term: core.term,
            applied: state.applied.index,
            voters: membership.voters.map { voter in
                Placement(
                    replica: voter.replica, node: voter.node,
                    disk: voter.replica == id ? UInt8(disk.index) : 0)
            },
            learners: membership.learners.map(\.replica),
            isChanging: membership.isJoint || membership != core.membership,
            shards: state.inventories)
    }
}
