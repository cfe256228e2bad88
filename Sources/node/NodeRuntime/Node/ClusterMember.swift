import EventLoop
import KVBase
import NodeCore
import RPC
import ReplicatedLog
import ReplicationCore
import SecurityCore
import ShardCore
import SystemdSupport
import Threads
import Trust
import WireProtocol

/// Registers the node with its controllers, and follows what they announce: its identity, the cluster map and the format
/// version. It makes each durable where a restart needs it.
final class ClusterMember: ControllerLinkDelegate {
    /// The address on which the node listens, once it does.
    var listenAddress: SocketAddress?
    let metadataCopies: MetadataCopyStore
    private let services: ReplicaServices
    private let lifecycle: ReplicaLifecycle
    private let commands: CommandRunner
    private let reporter: NodeReporter
    private let witness: NodeWitness
    private let unwrittenBook = PendingAddressBook()
    /// Receives the results of writing the format version to the disks. `start` creates it.
    private var marks: Mailbox<Result<DiskFormatVersions, DatabaseError>>?
    private var context: NodeContext { services.context }
    private var disks: [Disk] { services.intake.disks }

    init(
        _ services: ReplicaServices, lifecycle: ReplicaLifecycle, quorum: QuorumService,
        reporter: NodeReporter, witness: NodeWitness
    ) {
        self.witness = witness
        (self.services, self.lifecycle, self.reporter) = (services, lifecycle, reporter)
        commands = CommandRunner(services, lifecycle: lifecycle, quorum: quorum)
        metadataCopies = MetadataCopyStore(services.context, disks: services.intake.disks)
    }

    func start() {
        marks = context.loop.makeMailbox(capacity: 1) { [unowned self] results in
            for result in results { didMark(result) }
        }
    }

    func heartbeat(_ sent: inout SentHeartbeats, _ scope: HeartbeatScope, shards: [ShardReport])
        -> NodeHeartbeat
    {
        reporter.heartbeat(&sent, scope, shards: shards)
    }

    func didRegister(_ admission: NodeAdmission) throws(DatabaseError) {
        try admitted(admission)
        witness.didRegister()
    }

    func receive(_ message: NodeCommands) { commands.receive(message) }

    func receive(_ copy: MetadataCopy) { metadataCopies.receive(copy) }

    func didRespond(refusal: String?) { services.controllers.didRespond(refusal: refusal) }

    func receive(_ role: ControllerRole) {
        guard let formatVersions = role.formatVersions else { return }
        context.cluster.formatVersions.hear(
            formatVersions.finalized, closing: formatVersions.finalization,
            term: formatVersions.term)
        markDisks()
        services.controllers.copyLimit.receive(role.copyRate, term: formatVersions.term)
        services.diskSupervisor.applyCopyLimit()
        services.programWorkers.configure(role.programLimits, term: formatVersions.term)
    }

    /// Adopts the identity that a controller has assigned, after making it durable.
    private func admitted(_ admission: NodeAdmission) throws(DatabaseError) {
        guard let identity = try context.cluster.identity(after: admission) else { return }
        let formatVersions = context.cluster.formatVersions.wanted
        try identity.write(to: disks.map { ($0.index, $0.path) }, formatVersions)
        context.cluster.written(identity)
        context.cluster.formatVersions.written(formatVersions)
        services.backup.open()
        reporter.publishStatus()
        context.log.notice(
            "admitted to the cluster", [LogField("node", admission.node)], event: .nodeAdmitted)
    }

    /// Returns the registration that the node sends to a controller. `host` replaces the host of a wildcard listen
    /// address; pass nil to leave that to the recipient.
    func registration(reachedAt host: String?) -> NodeRegistration {
        func announced(_ address: String) -> String {
            host.map { SocketAddress.text(address, reachedAt: $0) } ?? address
        }
        let own = context.settings.announcedAddress ?? listenAddress
        return NodeRegistration(
            node: context.cluster.node, cluster: context.cluster.identity.cluster,
            incarnation: reporter.incarnation,
            name: context.settings.name, rpcAddress: announced(own?.description ?? ""),
            adminAddress: announced(context.settings.adminAddress), zone: context.settings.zone,
            isSpare: context.settings.isSpare, diskPaths: context.settings.dataDirectories)
    }

    /// Applies an update of the cluster map. Returns false if it does not follow the current map.
    func follow(_ update: MapUpdate) -> Bool {
        guard let isNewBook = context.cluster.follow(update) else { return false }
        updatePeers(Array(context.cluster.map.nodes.elements))
        if isNewBook { writeAddressBook() }
        return true
    }

    private func updatePeers(_ nodes: [Node]) {
        var addresses: [(NodeID, SocketAddress)] = []
        for peer in nodes where peer.id != context.cluster.node {
            if let address = try? SocketAddress.parse(peer.rpcAddress) {
                addresses.append((peer.id, address))
            }
        }
        context.peers.update(addresses)
        context.clock.setVoters(
            nodes.filter(\.hasOwnName).map { ($0.name, $0.rpcAddress) }, own: context.settings.name)
    }

    /// Answers an `inventoryRequest`: sends a frame that describes the node, then one frame per replica, then an empty
    /// frame.
    func sendInventory(to connection: RPCConnection, keyring: Keyring) {
        let known = context.cluster.book
        // Prefer the address in the cluster map to the one at which the caller reached this node.
        let announced = known.nodes.first { $0.id == context.cluster.node }?.rpcAddress
        let host = announced.flatMap { try? SocketAddress.parse($0) }?.host
        let registered = registration(reachedAt: host ?? connection.localAddress?.host)
        var head = NodeInventory(
            cluster: context.cluster.identity.cluster,
            node: Node(
                id: context.cluster.node, name: registered.name, rpcAddress: registered.rpcAddress,
                adminAddress: registered.adminAddress, zone: registered.zone,
                isSpare: registered.isSpare, diskCount: UInt8(registered.diskPaths.count)),
            controllerTerm: max(services.controllers.term, witness.metadata.term),
            isControlled: services.controllers.isRegistered,
            mapRevision: known.revision, nodes: known.nodes, tables: known.tables,
            groups: Array(context.cluster.map.groups.elements))
        if keyring.state.number > 0 {
            var writer = ByteWriter()
            keyring.state.encode(into: &writer)
            head.security = writer.take()
        }
        connection.send(.inventory) { head.encodeHead(into: &$0) }
        for replica in services.replicas.elements {
            var inventory = replica.inventory
            inventory.isLeaderless = !replica.isRaftGroup
            // Send a tool only the fields that its format version knows.
            let highest = connection.peer?.formatVersions.highest ?? 0
            if highest >= FormatVersion.metadataCopies.rawValue {
                inventory.placements = inventory.shards.compactMap {
                    replica.store.ranges?[$0.shard.id]?.placement
                }
            }
            connection.send(.inventory) { inventory.encode(into: &$0) }
        }
        connection.send(.inventory) { _ in }
    }

    // MARK: Format version

    /// Writes the format versions that the controller has announced to every working disk, in the background, if they
    /// have changed. They take effect only once written. A failure is retried a second later.
    func markDisks() {
        let healthy = disks.filter { $0.failure == nil }
        guard let marks, context.cluster.node != .none, let first = healthy.first,
            let wanted = context.cluster.formatVersions.write()
        else { return }
        let identity = context.cluster.identity
        let directories = healthy.map { (disk: $0.index, path: $0.path) }
        first.worker.submit {
            _ = marks.post(
                Result { () throws(DatabaseError) -> DiskFormatVersions in
                    try identity.write(to: directories, wanted)
                    return wanted
                })
        }
    }

    private func didMark(_ result: Result<DiskFormatVersions, DatabaseError>) {
        let before = context.formatVersion
        switch result {
        case .failure(let error):
            context.cluster.formatVersions.written(nil)
            context.log.warning(
                "cannot record the format version on disk", [LogField("reason", error.message)])
        case .success(let written):
            context.cluster.formatVersions.written(written)
            if context.formatVersion > before {
                context.log.notice(
                    "cluster format version raised",
                    [LogField("level", context.formatVersion.rawValue)])
                // An old router would go on serving from its last map.
                for session in services.intake.sessions.all {
                    session.connection.closeIfOlder(than: context.formatVersion)
                }
            }
            markDisks()
            context.reportSoon()
        }
    }

    // MARK: Address book

    private var addressBookPath: String { "\(disks[0].path)/peers" }

    /// Loads the saved peer addresses, for use without a controller. A failure is only logged: controllers send them
    /// again.
    func readAddressBook() {
        do throws(DatabaseError) {
            let bytes = try DurableFile.read(addressBookPath, bytesMax: AddressBook.bytesMax)
            guard let bytes else { return }
            let book = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try AddressBook(from: &reader)
            }
            context.cluster.restore(book)
            updatePeers(book.nodes)
        } catch {
            context.log.warning(
                "cannot read the saved peer addresses",
                [LogField("path", addressBookPath), LogField("reason", error.message)])
        }
    }

    private func writeAddressBook() {
        guard unwrittenBook.put(context.cluster.book) else { return }
        let (unwritten, path) = (unwrittenBook, addressBookPath)
        disks[0].worker.submit {
            guard let book = unwritten.take() else { return }
            var writer = ByteWriter()
            book.encode(into: &writer)
            try? DurableFile.replace(path, with: writer.bytes, bytesMax: AddressBook.bytesMax)
        }
    }
}

extension GroupReplica {
    fileprivate var inventory: ReplicaInventory {
        let state = store.state
        let membership = state.membership
        return ReplicaInventory(
            group: group, replica: id, engine: store.engineKind, disk: UInt8(disk.index),
            isServing: raft.isServing, term: core.term,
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
