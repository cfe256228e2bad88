// The node's place in the cluster: the identity that a controller gave it, and the map that it follows.

import EventLoop
import KVBase
import NodeCore
import RPC
import ShardCore
import SystemdSupport
import WireProtocol

extension NodeServer {
    /// Takes over the identity that a controller gave; durable before it is used.
    func admitted(_ admission: NodeAdmission) throws(DatabaseError) {
        guard let identity = try cluster.identity(after: admission) else { return }
        let levels = cluster.levels.wanted
        try identity.write(to: disks.map { ($0.index, $0.path) }, levels)
        cluster.written(identity)
        cluster.levels.written(levels)
        // The level may have been in force before this node came.
        openCapture()
        publishStatus()
        log.notice(
            "admitted to the cluster", [LogField("node", admission.node)], event: .nodeAdmitted)
    }

    /// What others are told of this node. `host`: where they reach this machine, to stand in place of "every
    /// interface"; nil where whoever is told knows better.
    func registration(reachedAt host: String?) -> NodeRegistration {
        func told(_ address: String) -> String {
            host.map { SocketAddress.text(address, reachedAt: $0) } ?? address
        }
        let own = settings.announcedAddress ?? server?.localAddress
        return NodeRegistration(
            node: cluster.node, cluster: cluster.identity.cluster, incarnation: incarnation,
            name: settings.name, rpcAddress: told(own?.description ?? ""),
            adminAddress: told(settings.adminAddress), zone: settings.zone,
            isSpare: settings.isSpare, diskPaths: settings.dataDirectories)
    }

    /// Takes over a step of the cluster map; false when it does not fit.
    func follow(_ update: MapUpdate) -> Bool {
        guard let isNewBook = cluster.follow(update) else { return false }
        updatePeers(Array(cluster.map.nodes.elements))
        if isNewBook { writeAddressBook() }
        return true
    }

    func updatePeers(_ nodes: [Node]) {
        var addresses: [(NodeID, SocketAddress)] = []
        for peer in nodes where peer.id != cluster.node {
            if let address = try? SocketAddress.parse(peer.rpcAddress) {
                addresses.append((peer.id, address))
            }
        }
        peers.update(addresses)
    }
}
