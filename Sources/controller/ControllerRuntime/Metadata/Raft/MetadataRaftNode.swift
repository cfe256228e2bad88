// This controller's replica of the metadata group: bootstrap, joining, the log and local snapshots. Snapshot transfer
// is in MetadataRaftNode+Snapshots.swift. Everything runs on the loop's thread except the log writer and the background
// jobs, so a slow disk delays only the responses that wait for it.

import BuildInfo
import EventLoop
import KVBase
import MetadataCore
import MetadataStore
import Metrics
import RPC
import ReplicatedLog
import ReplicationCore
import SystemdSupport
import Threads
import WireProtocol

/// The embedded metadata backend: this controller's replica of the controllers' Raft group.
final class MetadataRaftNode {
    struct Settings: Sendable {
        var name: String
        /// The address at which other controllers reach this one.
        var address: String
        /// The initial members, including this controller. Empty for a single controller.
        var peers: [Peer]
        /// Whether a controller without metadata may bootstrap (found) a new Raft group. It is false after a migration
        /// to this backend, so that lost metadata is not replaced by a new cluster.
        var mayFound = true
        /// The format version of a new cluster. Only the simulator lowers it.
        var initialFormatVersion = FormatVersion.highest
        /// The directory of this controller's replica.
        var directory: String
        var logStorage: any MetadataLogStorage = MetadataLogFiles()
        /// A new snapshot is due once the log has grown by this many bytes since the last one.
        var snapshotAfterBytes = 16 << 20
        var tuning = MetadataReplica.tuning
    }

    struct Peer: Hashable, Sendable {
        var name: String
        var address: String
    }

    /// A controller of this cluster whose copy of the metadata belongs to another Raft group.
    struct Stray {
        var place: ControllerIntroduction.Place
        var heardAt: Instant
        /// Whether the stray's Raft group was created after this controller's group, which makes this controller the
        /// outdated one.
        var isNewer: Bool
    }

    let settings: Settings
    let loop: EventLoop
    let log: ComponentLog
    let metrics: MetadataRaftMetrics
    private let controllerMetrics: ControllerMetrics
    let files: MetadataRaftFiles
    let jobs: BackgroundJobs
    private(set) var links: MetadataRaftLinks
    private(set) var identity: MetadataRaftIdentity?
    /// The number of the upgrade finalization attempt for which the format version marker is stored in the directory,
    /// or 0 while the required marker is not stored.
    private(set) var marked: UInt64 = 0
    private var isMarking = false
    /// Whether the last write of the identity file failed, so that it may hold either the old or the new format version
    /// marker.
    private var isMarkUnsure = false
    /// The store, which is nil until this controller is a member of the group.
    private(set) var store: RaftMetadataStore?
    /// Called at the end of an event loop turn in which this controller's Raft role or the roster changed, or a member
    /// confirmed its connection.
    var onChange: () -> Void = {}
    var onFailure: (DatabaseError) -> Void = { _ in }
    var onMove: (MetadataMove) -> Void = { _ in }
    /// Called when a member has confirmed a new connection, before any Raft message is sent on it.
    var onIntroduction: (MetadataRaftLink) -> Void = { _ in }

    // Disk.
    private(set) var replicated: (any MetadataLog)?
    var staged: [PersistTicket] = []
    private var inFlight: [(number: UInt64, tickets: [PersistTicket])] = []
    private var durable: Mailbox<Result<UInt64, DatabaseError>>?
    var bytesSinceSnapshot = 0
    private var isWritingSnapshot = false
    /// At the last check, the log was waiting for disk space or descriptors.
    private var isLogBlocked = false

    // Network.
    private var known: [ControllerIntroduction.Place] = []
    /// The latest introduction of each controller that connected here.
    private var heard: [ControllerIntroduction.Place] = []
    private var rosterSeen = ControllerRoster()
    private var strays: [Stray] = []
    var senders: [MetadataSnapshotSender] = []
    /// The members for which a snapshot is being encoded.
    var encoding: Set<ReplicaID> = []
    var receiver: MetadataSnapshotReceiver?
    /// Whether a snapshot from the leader is being installed, or one has just failed for lack of resources. No other
    /// snapshot is accepted meanwhile.
    var isInstalling = false
    var isChanged = false
    private var isClosed = false
    /// What this controller waits for to become a member; empty until that is known.
    private(set) var waitReason = ""
    /// A stray controller that has not introduced itself for this long counts as gone.
    private static let strayTimeout = Nanoseconds.seconds(10)
    /// The time between repeated introductions to a connected controller that has not confirmed one. A controller
    /// without metadata may have ignored the first.
    private static let introductionInterval = Nanoseconds.milliseconds(250)
    private var introducedAt = Instant.origin

    init(
        settings: Settings, loop: EventLoop, transport: RPCTransport, log: ComponentLog,
        metrics: MetadataRaftMetrics, controllerMetrics: ControllerMetrics,
        hello: @escaping () -> Hello
    ) throws(DatabaseError) {
        self.settings = settings
        self.loop = loop
        self.log = log
        self.metrics = metrics
        self.controllerMetrics = controllerMetrics
        files = try MetadataRaftFiles(
            directory: settings.directory, logStorage: settings.logStorage)
        jobs = BackgroundJobs(loop)
        links = MetadataRaftLinks(
            transport: transport, log: log, peers: settings.peers, hello: hello)
        links.opened = { [unowned self] in opened($0) }
        links.introduced = { [unowned self] in introduced($0) }
        links.closed = { [unowned self] in closed($0) }
    }

    /// Opens the existing replica, bootstraps a group of one, or waits for the other controllers.
    func start() throws(DatabaseError) {
        if let known = try files.identity() {
            try open(known)
        } else if !settings.mayFound {
            logOnce("waiting to be admitted by the existing controllers")
        } else if settings.peers.allSatisfy({ $0.name == settings.name }) {
            try found(Host.randomSeed())
        } else if isFounder {
            links.update(
                settings.peers.filter { $0.name != settings.name }.map {
                    ControllerIntroduction.Place(
                        replica: .none, name: $0.name, address: $0.address)
                })
        }
        loop.schedule(
            after: settings.tuning.tickInterval,
            repeating: settings.tuning.tickInterval
        ) { [unowned self] in tick() }
    }

    /// Proposes this turn's requests to the group, and submits its log records to the disk.
    func endTurn() {
        guard !isClosed else { return }
        repeat {
            store?.flush()
            submitLog()
            followRoster()
            let wasChanged = isChanged
            isChanged = false
            if wasChanged { onChange() }
        } while isChanged
    }

    /// Closes the connections, the background jobs and the log, which first writes the records already submitted to it.
    func close() {
        guard !isClosed else { return }
        isClosed = true
        links.close()
        jobs.close()
        replicated?.close()
    }

    var replica: MetadataReplica? { store?.replica }

    /// The member that leads, as far as this controller knows.
    var leadingMember: ControllerMember? {
        guard let replica else { return nil }
        return replica.image.roster[replica.core.leader]
    }

    // MARK: Founding and opening

    /// Whether this controller is the one that bootstraps the group: the initial member whose name sorts first. The
    /// others wait to be admitted.
    private var isFounder: Bool {
        settings.peers.map(\.name).min() == settings.name
    }

    /// Bootstraps the metadata group of a new cluster, and opens this controller's replica. The initial state includes
    /// the format version, so that every member stores the format version marker when it joins.
    private func found(_ cluster: UInt64) throws(DatabaseError) {
        let state = RevisionedState(
            formatVersion: settings.initialFormatVersion, program: BuildInfo.version)
        let founded = MetadataRaftIdentity(
            cluster: cluster, replica: ReplicaID(1), name: settings.name, mark: state.formatMarker)
        var image = MetadataImage(founder: settings.name, address: settings.address, state: state)
        for peer in settings.peers where peer.name != settings.name {
            _ = try image.admit(name: peer.name, address: peer.address)
        }
        try files.create(founded, image: image)
        log.notice(
            "bootstrapping the metadata group", [LogField("members", image.roster.members.count)])
        try open(founded)
    }

    private func open(_ identity: MetadataRaftIdentity) throws(DatabaseError) {
        guard identity.name == settings.name else {
            throw DatabaseError(
                .refused,
                "\(settings.directory) belongs to controller \(identity.name), not "
                    + "\(settings.name); start it under that name or name another directory")
        }
        let duration = controllerMetrics.fsyncDuration
        let opened = try files.open(identity, now: loop.now) { duration.observe($0) }
        let mailbox = loop.makeMailbox(capacity: 1 << 12) {
            [unowned self] (results: [Result<UInt64, DatabaseError>]) in
            for result in results { didPersist(result) }
        }
        durable = mailbox
        opened.log.onDurable = { _ = mailbox.post($0) }
        replicated = opened.log
        self.identity = identity
        metrics.snapshotBytes.set(Int64(opened.snapshotBytes))
        let isAlone =
            opened.restored.membership.all.count == 1
            && !opened.restored.entries.contains { $0.kind == .membership }
        let tuning = settings.tuning
        // A sole member has made no lease promises, so it need not wait for them to expire.
        let now = loop.now
        let since =
            isAlone ? Instant(nanoseconds: (now - .origin - tuning.leaseDuration).count) : now
        let replica = MetadataReplica(
            id: identity.replica, image: opened.image, restored: opened.restored, tuning: tuning,
            seed: Host.randomSeed(), now: since)
        let store = RaftMetadataStore(
            replica: replica, outlet: self, clock: { [loop] in loop.now })
        self.store = store
        followRoster()
        if isAlone { store.handle(.replication(.nominate(replica.core.term.next()))) }
    }

    /// Bootstraps the group once all initial members are connected and have no metadata.
    private func maybeFound() {
        guard store == nil, isFounder, settings.mayFound else { return }
        for peer in settings.peers where peer.name != settings.name {
            guard let hello = links.links.first(where: { $0.place.name == peer.name })?.peer else {
                return logOnce(
                    "waiting for \(peer.name) at \(peer.address) to bootstrap the metadata group")
            }
            guard hello.role == .controller, hello.name == peer.name else {
                return logOnce("\(peer.address) is \(hello.name), not \(peer.name)")
            }
            guard hello.node != .none || hello.cluster == 0 else {
                return logOnce(
                    "\(peer.name) keeps the metadata of a cluster in etcd: to join it, set "
                        + "metadata = etcd and etcd.endpoints to the same value, and no peers")
            }
            guard hello.node == .none else {
                return logOnce(
                    "\(peer.name) already belongs to a metadata group: waiting to be added; see: kvctl controller add"
                )
            }
            let required = settings.initialFormatVersion.rawValue
            guard hello.formatVersions.highest >= required else {
                return logOnce(
                    "\(peer.name) supports format versions up to \(hello.formatVersions.highest), but a new "
                        + "cluster starts at \(required): install a newer version for \(peer.name)")
            }
        }
        do throws(DatabaseError) {
            links.update([])
            try found(Host.randomSeed())
        } catch {
            onFailure(error)
        }
    }

    private func logOnce(_ text: String) {
        guard text != waitReason else { return }
        waitReason = text
        log.notice(text)
    }

    // MARK: Disk

    /// Stores the marker for `formatVersion` in the directory in the background, and sets `marked` to `number` once it
    /// is stored. The version is finalized, or being finalized by attempt `number`. Call it repeatedly until then.
    func mark(_ formatVersion: FormatVersion, for number: UInt64) {
        guard let identity, let replica else { return }
        let known = identity.mark?.formatVersion ?? 0
        // After a start, this copy shows the format version of its snapshot, because later changes are only in the log.
        let isCaughtUp =
            replica.core.leader != .none && replica.core.membership.isVoter(replica.id)
            && replica.image.position == replica.core.lastPosition
        guard formatVersion.rawValue >= known || isCaughtUp else {
            marked = 0
            return
        }
        let isDone = known == formatVersion.rawValue && !isMarkUnsure
        marked = isDone && !isMarking ? number : 0
        guard !isDone, !isMarking else { return }
        isMarking = true
        var next = identity
        next.mark = FormatVersionMarker(
            formatVersion: formatVersion.rawValue, version: BuildInfo.version)
        jobs.run("meta-mark") { [files, next] () throws(DatabaseError) in
            try files.write(next)
        } _: { [unowned self] result in
            isMarking = false
            switch result {
            case .success:
                self.identity = next
                isMarkUnsure = false
            case .failure(let error):
                isMarkUnsure = true
                log.warning(
                    "cannot record the format version of the metadata",
                    [LogField("reason", error.message)])
            }
        }
    }

    private func submitLog() {
        guard let replicated, replicated.hasStaged, store?.failure == nil else { return }
        do throws(DatabaseError) {
            guard let number = try replicated.submit() else { return }
            inFlight.append((number, staged))
            staged.removeAll()
        } catch {
            store?.fail(error)
        }
    }

    private func didPersist(_ result: Result<UInt64, DatabaseError>) {
        switch result {
        case .failure(let error): store?.fail(error)
        case .success(let number):
            while let first = inFlight.first, first.number <= number {
                inFlight.removeFirst()
                for ticket in first.tickets { store?.handle(.replication(.persisted(ticket))) }
            }
        }
    }

    private func maybeWriteSnapshot() {
        guard bytesSinceSnapshot >= settings.snapshotAfterBytes, !isWritingSnapshot,
            !isInstalling, let image = replica?.image
        else { return }
        isWritingSnapshot = true
        bytesSinceSnapshot = 0
        let files = files
        jobs.run("meta-snapshot") { () throws(DatabaseError) in
            try files.write(image)
        } _: { [unowned self] result in
            isWritingSnapshot = false
            switch result {
            case .failure(let error) where error.fault?.isTransient == true:
                // The log still has everything, so the next snapshot can wait until the log has grown as much again.
                log.warning(
                    "cannot write a metadata snapshot; will retry",
                    [LogField("reason", error.message)])
            case .failure(let error): store?.fail(error)
            case .success(let bytes):
                metrics.snapshotBytes.set(Int64(bytes))
                metrics.snapshots.increment()
                release(image.position)
            }
        }
    }

    /// The transient error, a lack of disk space or file descriptors, that is stalling the metadata log; nil if there
    /// is none. A controller that still leads in this state is needed for a majority.
    var resourceShortage: DatabaseError? {
        replica?.isStalled(at: loop.now) == true ? replicated?.writeLatency.obstacle : nil
    }

    private func checkLog() {
        if let warning = replicated?.takeWarning() { log.warning(warning) }
        let writeLatency = replicated?.writeLatency
        // The log notices missing files only when it writes, so an idle log is probed.
        if writeLatency?.wantsProbe(every: .seconds(5), at: EventLoop.runningNow()) == true {
            replicated?.probe()
        }
        let obstacle = writeLatency?.obstacle
        guard isLogBlocked != (obstacle != nil) else { return }
        isLogBlocked = obstacle != nil
        if let obstacle {
            log.warning("metadata log writes are paused", [LogField("reason", obstacle.message)])
        } else {
            log.notice("metadata log writes resumed")
        }
    }

    private func release(_ position: LogPosition) {
        guard let replica, position.index <= replica.core.lastPosition.index else { return }
        replicated?.release(group: MetadataReplica.group, upTo: position)
        store?.handle(.replication(.compact(upTo: position.index)))
    }

    // MARK: Time

    private func tick() {
        guard let store else { return maybeFound() }
        store.handle(.replication(.tick))
        checkLog()
        maybeWriteSnapshot()
        for sender in senders where sender.isSilent(at: loop.now) { end(sender, false) }
        guard loop.now - introducedAt >= Self.introductionInterval else { return }
        introducedAt = loop.now
        for link in links.links where link.peer != nil && !link.isIntroduced { opened(link) }
    }

    /// The number of controllers that respond, including this one, judged by the leader's heartbeats or by connections.
    var reachableCount: Int {
        guard let replica else { return 1 }
        return replica.image.roster.members.count { isReachable($0.replica) }
    }

    func isReachable(_ member: ReplicaID) -> Bool {
        guard let replica else { return false }
        if member == replica.id { return true }
        if replica.isLeader, let seen = replica.progress(of: member, now: loop.now) {
            return seen.isLive
        }
        return links[member]?.isIntroduced ?? false
    }

    // MARK: Network

    /// Updates the connections to the other controllers if the roster has changed and is not empty.
    private func followRoster() {
        guard let replica, let identity else { return }
        let roster = replica.image.roster
        guard roster != rosterSeen else { return }
        rosterSeen = roster
        guard !roster.members.isEmpty else { return }
        known = roster.members.map {
            ControllerIntroduction.Place(
                replica: $0.replica, name: $0.name, address: $0.address)
        }
        dial(identity)
        isChanged = true
    }

    /// Connects to the other members of the roster, and to controllers that introduced themselves and joined later,
    /// because a lagging copy of the roster may not include the leader yet.
    private func dial(_ identity: MetadataRaftIdentity) {
        var places = known
        for place in heard {
            if let index = places.firstIndex(where: { $0.replica == place.replica }) {
                places[index].address = place.address
            } else if place.replica > rosterSeen.highest {
                places.append(place)
            }
        }
        links.update(places.filter { $0.replica != identity.replica })
    }

    func introduction(to place: ControllerIntroduction.Place, mayAdopt: Bool)
        -> ControllerIntroduction?
    {
        guard let identity else { return nil }
        let address = SocketAddress.text(
            settings.address, reachedAt: links[place.replica]?.ownHost ?? "127.0.0.1")
        return ControllerIntroduction(
            cluster: identity.cluster,
            sender: ControllerIntroduction.Place(
                replica: identity.replica, name: settings.name, address: address),
            target: place, mayAdopt: mayAdopt, known: known)
    }

    private func opened(_ link: MetadataRaftLink) {
        guard let introduction = introduction(to: link.place, mayAdopt: false) else {
            return maybeFound()
        }
        // A controller that has no metadata and has not joined yet waits for the leader's welcome.
        if link.peer?.node == NodeID.none,
            replica?.image.roster[link.place.replica]?.isJoined == false
        {
            return
        }
        link.send(.introduction) { introduction.encode(into: &$0) }
    }

    private func introduced(_ link: MetadataRaftLink) {
        onIntroduction(link)
        store?.handle(.welcomed(link.place.replica))
        isChanged = true
    }

    private func closed(_ link: MetadataRaftLink) {
        store?.handle(.replication(.unreachable(link.place.replica)))
        for sender in senders where sender.target == link.place.replica { end(sender, false) }
    }

    /// Handles the introduction of a controller that connected, and first joins its group if this controller has no
    /// replica and is invited. Returns the sender's replica ID, or nil while this controller is not a member. Throws if
    /// the sender is of another cluster, was removed, or addressed another replica.
    func receive(
        _ introduction: ControllerIntroduction, on connection: RPCConnection
    ) throws(DatabaseError) -> ReplicaID? {
        if identity == nil, let peer = connection.peer {
            try adopt(introduction, peer.formatVersions)
        }
        guard let identity, let replica else { return nil }
        guard introduction.cluster == identity.cluster else {
            throw DatabaseError(
                .refused, "\(introduction.sender.name) is a controller of another cluster")
        }
        let sender = introduction.sender.replica
        let roster = replica.image.roster
        let isUnknown = roster[sender] == nil && sender <= roster.highest
        let isNewer = sender > roster.highest && introduction.target.replica != identity.replica
        if isUnknown || isNewer {
            strays.removeAll { $0.place.name == introduction.sender.name }
            strays.append(
                Stray(place: introduction.sender, heardAt: loop.now, isNewer: isNewer))
        }
        guard introduction.target.replica == identity.replica else {
            throw DatabaseError(
                .fenced,
                "identity mismatch: \(settings.name) is replica \(identity.replica) of the "
                    + "metadata group, not \(introduction.target.replica)")
        }
        if isUnknown {
            throw DatabaseError(
                .fenced,
                "\(introduction.sender.name) was removed from the controllers; move its data "
                    + "directory aside, then: "
                    + Shell.kvctl(
                        "controller add", introduction.sender.name, introduction.sender.address))
        }
        if roster.members.isEmpty { known = introduction.known }
        heard.removeAll { $0.replica == sender }
        heard.append(introduction.sender)
        dial(identity)
        connection.send(.introduced) { $0.write(identity.replica) }
        return sender
    }

    /// On the leader, updates the addresses in the roster to those that the controllers advertise, since all dial from
    /// the roster. `address` is this controller's own.
    func correctRoster(own address: String) {
        guard let replica, replica.isServing else { return }
        for (id, address) in heard.map({ ($0.replica, $0.address) }) + [(replica.id, address)] {
            guard let member = replica.image.roster[id], member.address != address else { continue }
            store?.submit(.moved(id, address: address)) { _ in }
        }
    }

    func strays(now: Instant) -> [Stray] {
        strays.filter { now - $0.heardAt < Self.strayTimeout }
    }

    /// Creates and opens this controller's replica with the ID that the introduction assigns. Does so only if the
    /// leader invites it (`mayAdopt`), and otherwise logs what it waits for.
    private func adopt(
        _ introduction: ControllerIntroduction, _ formatVersions: FormatVersionRange
    ) throws(DatabaseError) {
        let target = introduction.target
        guard target.name == settings.name else {
            throw DatabaseError(
                .refused,
                "wrong peer address: this is controller \(settings.name), not \(target.name)")
        }
        guard introduction.mayAdopt else {
            return logOnce(
                "\(settings.name) is registered as metadata replica \(target.replica), whose "
                    + "data is not in this directory: waiting to be admitted; after a lost disk: "
                    + Shell.kvctl("controller remove", settings.name)
                    + ", then kvctl controller add")
        }
        do throws(DatabaseError) {
            _ = try FormatVersion(announced: formatVersions.lowest)
        } catch {
            // The leader connects again, with a hello that shows whether it has finalized meanwhile.
            logOnce(error.message)
            throw error
        }
        // The other members may send data in their format version.
        let mark = FormatVersionMarker(
            formatVersion: formatVersions.lowest, version: BuildInfo.version)
        let adopted = MetadataRaftIdentity(
            cluster: introduction.cluster, replica: target.replica, name: settings.name,
            mark: mark)
        links.update([])
        try files.create(adopted, image: nil)
        log.notice("joining the metadata group", [LogField("replica", target.replica)])
        try open(adopted)
    }

    func receive(_ messages: inout ByteReader, from sender: ReplicaID) throws(DatabaseError) {
        while !messages.isAtEnd {
            let message = try PeerMessage(from: &messages)
            guard message.from == sender, message.to == identity?.replica,
                message.group == MetadataReplica.group
            else { throw DatabaseError(.fenced, "ignored a message meant for another controller") }
            store?.handle(.replication(.message(from: sender, message.message)))
        }
    }
}
