// The node's place in the cluster: the identity that a controller gave it, and the map that it follows.

import EventLoop
import KVBase
import NodeCore
import RPC
import ShardCore
import SystemdSupport
import WireProtocol

extension NodeServer: ControllerLinkDelegate {
    func didRegister(_ admission: NodeAdmission) throws(DatabaseError) {
        try admitted(admission)
        lifecycle.remindReplicas(Reminders(admission))
    }

    func receive(_ message: NodeCommands) { commands.receive(message) }

    func didAnswer(refusal: String?) { controllers.didAnswer(refusal: refusal) }

    func receive(_ role: ControllerRole) {
        guard let formatVersions = role.formatVersions else { return }
        context.cluster.formatVersions.hear(
            formatVersions.finalized, closing: formatVersions.closing, term: formatVersions.term)
        markDisks()
        controllers.copyLimit.receive(role.copyRate, term: formatVersions.term)
        diskSupervisor.applyCopyLimit()
    }

    /// Adopts the identity that a controller has assigned, after making it durable.
    private func admitted(_ admission: NodeAdmission) throws(DatabaseError) {
        guard let identity = try context.cluster.identity(after: admission) else { return }
        let formatVersions = context.cluster.formatVersions.wanted
        try identity.write(to: disks.map { ($0.index, $0.path) }, formatVersions)
        context.cluster.written(identity)
        context.cluster.formatVersions.written(formatVersions)
        // The format version may have been finalized before this node joined.
        backup.open()
        publishStatus()
        log.notice(
            "admitted to the cluster", [LogField("node", admission.node)], event: .nodeAdmitted)
    }

    /// The node's registration. `host` replaces a wildcard listen address, and is nil if the recipient knows the host better.
    func registration(reachedAt host: String?) -> NodeRegistration {
        func told(_ address: String) -> String {
            host.map { SocketAddress.text(address, reachedAt: $0) } ?? address
        }
        let own = context.settings.announcedAddress ?? server?.localAddress
        return NodeRegistration(
            node: context.cluster.node, cluster: context.cluster.identity.cluster,
            incarnation: incarnation,
            name: context.settings.name, rpcAddress: told(own?.description ?? ""),
            adminAddress: told(context.settings.adminAddress), zone: context.settings.zone,
            isSpare: context.settings.isSpare, diskPaths: context.settings.dataDirectories)
    }

    /// Applies an update of the cluster map. Returns false if it does not follow the current map.
    func follow(_ update: MapUpdate) -> Bool {
        guard let isNewBook = context.cluster.follow(update) else { return false }
        updatePeers(Array(context.cluster.map.nodes.elements))
        if isNewBook { writeAddressBook() }
        return true
    }

    func updatePeers(_ nodes: [Node]) {
        var addresses: [(NodeID, SocketAddress)] = []
        for peer in nodes where peer.id != context.cluster.node {
            if let address = try? SocketAddress.parse(peer.rpcAddress) {
                addresses.append((peer.id, address))
            }
        }
        context.peers.update(addresses)
    }
}
