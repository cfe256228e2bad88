// A controller: its replica of the metadata, and the acting core while that replica leads. Put together as in
// ControllerRuntime.

import ControllerCore
import KVBase
import MetadataCore
import ReplicationCore
import ShardCore

final class ClusterController {
    enum Peer {
        /// `place`: of this controller, as the peer counts them.
        case node(ClusterNode, place: Int)
        case router(ClusterRouter, place: Int)
    }

    /// What one that acts says of itself.
    struct Acting {
        var term: Term
        var level: FormatVersion
        /// Of the closing before the next level; 0 for none.
        var closing: UInt64
    }

    private struct Session {
        var wire: Wire
        var peer: Peer
        var followsMap = false
    }

    /// As in `ControllerServer`.
    private static let leaseDuration = Nanoseconds.seconds(3)
    private static let retryInterval = Nanoseconds.milliseconds(500)
    private static let clockBound = Nanoseconds.milliseconds(300)

    private unowned let cluster: WholeCluster
    let process: SimulatedProcess
    private let id: ReplicaID

    // On the disk.
    private var storedImage: MetadataImage
    private var storedLog = StoredLog()

    // Of the process.
    private(set) var replica: MetadataReplica?
    private var staged: [Persist] = []
    private var writing: [Persist] = []
    private var submitted: [(token: UInt64, command: MetadataCommand)] = []
    /// For look-up only.
    private var completions: [UInt64: (Result<MetadataAnswer, MetadataError>) -> Void] = [:]
    private var tokensIssued: UInt64 = 0
    /// Answers of the metadata that nobody has heard yet.
    private var ready: [() -> Void] = []
    private(set) var core: Controller?
    /// Rises with every attempt to act: what the metadata answers to an earlier one counts no more.
    private var attempt: UInt64 = 0
    /// Of the metadata group, in which this controller acts or is about to.
    private var attemptTerm: Term?
    private var lease = LeaseID.none
    /// The last transaction of those who acted before this attempt.
    private var inherited: MetadataTransaction?
    /// What steps of the core want, until it is carried out.
    private var due: [ControllerEffect] = []
    private var sessions: [(number: UInt32, session: Session)] = []

    /// `number`: from 1.
    init(_ cluster: WholeCluster, _ process: SimulatedProcess, number: Int, of names: [String]) {
        self.cluster = cluster
        self.process = process
        id = ReplicaID(UInt32(number))
        var image = MetadataImage(
            founder: names[0], address: "\(names[0]):7300", state: RevisionedState())
        for name in names.dropFirst() {
            guard (try? image.admit(name: name, address: "\(name):7300")) != nil else {
                preconditionFailure("the names differ")
            }
        }
        let voters = names.indices.map {
            Member(replica: ReplicaID(UInt32($0 + 1)), node: NodeID(UInt32($0 + 1)))
        }
        storedImage = image.with(voters: voters)
        storedLog.compacted = storedImage.position
        storedLog.hardState.term = storedImage.position.term
        process.endTurn = { [unowned self] in endTurn() }
    }

    private var now: Instant { cluster.now(of: process) }
    var isActing: Bool { process.isRunning && core?.isActing == true && isAlone }
    private var isAlone: Bool { replica?.isAlone(at: now) ?? false }

    // MARK: The process

    func start() {
        process.start()
        (staged, writing, submitted, ready, due, sessions) = ([], [], [], [], [], [])
        completions = [:]
        core = nil
        attemptTerm = nil
        attempt += 1
        replica = MetadataReplica(
            id: id, image: storedImage,
            restored: RestoredState(
                hardState: storedLog.hardState, applied: storedImage.position,
                membership: storedImage.membership, entries: storedLog.entries,
                compacted: storedLog.compacted),
            tuning: MetadataReplica.tuning, seed: cluster.processRandom.next(), now: now)
        cluster.every(.milliseconds(10), on: process) { [self] in step(.replication(.tick)) }
        cluster.every(.milliseconds(25), on: process) { [self] in step(.tick) }
        cluster.every(.milliseconds(500), on: process) { [self] in housekeep() }
        cluster.every(.seconds(2), on: process) { [self] in storeImage() }
    }

    func crash() {
        guard process.isUp else { return }
        let unsynced = writing + staged
        let whole = Int(cluster.diskRandom.below(UInt64(unsynced.count + 1)))
        for persist in unsynced[..<whole] { storedLog.write(persist) }
        replica = nil
        core = nil
        process.end()
        cluster.closeWires(of: process)
    }

    private func housekeep() {
        tellClock()
        step(.clocksAhead(clocksAhead))
        if let core, cluster.options.raisesLevels, cluster.isTableThere {
            step(.daemons(cluster.daemons(marked: core.rise.closing?.number ?? 0)))
        }
        guard attemptTerm != nil, lease != .none else { return }
        let number = attempt
        flush()
        step(
            .keepAlive(
                token: token { [self] result in
                    if number == attempt, case .failure = result { step(.leaseLost) }
                }, lease))
    }

    private func endTurn() {
        while true {
            if !ready.isEmpty {
                let calls = ready
                ready.removeAll()
                for call in calls { call() }
            } else if !submitted.isEmpty {
                flush()
            } else {
                break
            }
        }
        write()
    }

    // MARK: The metadata

    private func step(_ event: MetadataReplicaEvent) {
        guard replica != nil else { return }
        var effects = MetadataEffects()
        replica?.step(event, now: now, into: &effects)
        staged += effects.persists
        for (to, message) in effects.messages { carry(message, to: to) }
        for target in effects.snapshotsNeeded { sendImage(to: target) }
        for event in effects.events { cluster.stored(event) }
        for (token, result) in effects.answers {
            guard let completion = completions.removeValue(forKey: token) else { continue }
            ready.append { completion(result) }
        }
        if let failure = effects.failure { cluster.fail(.metadata, failure.message) }
        if effects.roleChanged { leadershipChanged() }
    }

    private func carry(_ message: Message, to target: ReplicaID) {
        let peer = cluster.controllers[Int(target.rawValue) - 1]
        let sender = id
        cluster.trace.add(message)
        cluster.post(from: process, to: peer.process) {
            peer.step(.replication(.message(from: sender, message)))
        }
    }

    private func write() {
        guard writing.isEmpty, !staged.isEmpty else { return }
        swap(&writing, &staged)
        let life = process.life
        let delay = Nanoseconds.microseconds(50 + cluster.diskRandom.below(1_000))
        cluster.later(delay) { [self] in
            guard process.life == life else { return }
            let written = writing
            writing = []
            for persist in written { storedLog.write(persist) }
            cluster.later(.zero, on: process) { [self] in
                for persist in written { step(.replication(.persisted(persist.ticket))) }
            }
        }
    }

    /// The log lets go of what the image has.
    private func storeImage() {
        guard let image = replica?.image, image.position.index > storedImage.position.index else {
            return
        }
        storedImage = image
        step(.replication(.compact(upTo: image.position.index)))
        if let compacted = replica?.core.compacted,
            storedLog.term(at: compacted.index) == compacted.term
        {
            storedLog.compact(through: compacted)
        }
    }

    private func sendImage(to target: ReplicaID) {
        guard let image = replica?.image else { return }
        let peer = cluster.controllers[Int(target.rawValue) - 1]
        let sender = id
        cluster.post(from: process, to: peer.process) { peer.install(image, from: sender) }
        cluster.later(.milliseconds(50), on: process) { [self] in
            step(
                .replication(
                    .snapshotSent(to: target, position: image.position, succeeded: true)))
        }
    }

    private func install(_ image: MetadataImage, from sender: ReplicaID) {
        if replica?.core.needsSnapshot(at: image.position) == true { storedImage = image }
        step(.installed(image, from: sender))
    }

    private func token(
        _ completion: @escaping (Result<MetadataAnswer, MetadataError>) -> Void
    ) -> UInt64 {
        tokensIssued += 1
        completions[tokensIssued] = completion
        return tokensIssued
    }

    private func submit(
        _ command: MetadataCommand,
        _ completion: @escaping (Result<MetadataAnswer, MetadataError>) -> Void
    ) {
        submitted.append((token(completion), command))
    }

    private func flush() {
        guard !submitted.isEmpty else { return }
        let batch = submitted
        submitted.removeAll()
        step(.submit(batch))
    }

    // MARK: Acting and standing by

    private func leadershipChanged() {
        let term = replica.flatMap { $0.isServing ? $0.core.term : nil }
        guard attemptTerm != term else { return }
        if attemptTerm != nil { standDown() }
        guard term != nil else { return }
        if replica?.image.position.term != term {
            cluster.fail(.metadata, "\(process.name) serves before its copy is complete")
        }
        attemptTerm = term
        takeOver()
    }

    /// Ends the leases of controllers before this one, then reads everything and begins.
    private func takeOver() {
        attempt += 1
        let number = attempt
        lease = .none
        let question = token { [self] result in
            guard number == attempt, let state = replica?.image.state else { return }
            guard case .success = result else { return resigned() }
            for record in state.range(prefix: Bytes("controller/".utf8)) where record.lease != .none
            {
                submit(.endLease(record.lease)) { _ in }
            }
            submit(.grantLease(ttl: Self.leaseDuration)) { [self] result in
                guard number == attempt else { return }
                guard case .success(.lease(let granted)) = result else { return resigned() }
                lease = granted
                act()
            }
        }
        // Not in the step that told of the leadership.
        ready.append { [self] in
            flush()
            step(.read(token: question))
        }
    }

    private func act() {
        guard let state = replica?.image.state else { return }
        inherited = cluster.lastTransaction
        var settings = ControllerSettings(name: process.name)
        settings.groupsInitial = cluster.options.groups
        settings.releaseAfter = .milliseconds(500)
        settings.upgradeAfter = .seconds(1)
        settings.wellAfter = .seconds(1)
        do throws(DatabaseError) {
            core = try Controller(
                settings: settings,
                snapshot: MetadataSnapshot(
                    revision: state.revision, records: state.range(prefix: [])), lease: lease,
                clusterCandidate: 0xC1, now: now)
        } catch {
            return cluster.fail(.metadata, "a controller cannot begin: \(error.message)")
        }
        tellClock()
        step(.start)
    }

    private func tellClock() { step(.clock(cluster.wallClock(of: process) / 1_000_000)) }

    func isAhead(_ node: ClusterNode) -> Bool {
        node.wallClock > cluster.wallClock(of: process) + Self.clockBound.count
    }

    private var clocksAhead: [ConnectionID] {
        sessions.compactMap { number, session in
            guard case .node(let node, _) = session.peer, isAhead(node) else { return nil }
            return ConnectionID(UInt64(number))
        }
    }

    private func standDown() {
        step(.leaseLost)
        guard attemptTerm != nil else { return }
        attempt += 1
        attemptTerm = nil
        core = nil
        for place in sessions.indices {
            sessions[place].session.followsMap = false
            tell(sessions[place].session)
        }
    }

    /// The core gave up. While this replica leads nobody else can act, so it begins anew in a moment.
    private func resigned() {
        guard attemptTerm != nil else { return }
        core = nil
        standDown()
        cluster.later(Self.retryInterval, on: process) { [self] in leadershipChanged() }
    }

    // MARK: The core

    func step(_ event: ControllerEvent) {
        guard core != nil else { return }
        var effects = ControllerEffects()
        core?.step(event, now: now, into: &effects)
        due += effects.list
        // In a step that an effect has caused: behind what came before it.
        guard due.count == effects.list.count else { return }
        var index = 0
        while index < due.count {
            carryOut(due[index])
            index += 1
        }
        due.removeAll()
    }

    private func carryOut(_ effect: ControllerEffect) {
        switch effect {
        case .store(let transaction, let ticket):
            let number = attempt
            if core?.isActing == true { cluster.lastTransaction = transaction }
            submit(.transaction(transaction)) { [self] result in
                guard number == attempt else { return }
                switch result {
                case .success(.revision(let revision)):
                    step(.stored(ticket, revision))
                    if let core { cluster.observe(core) }
                case .success: cluster.fail(.metadata, "a transaction has no revision")
                case .failure(let error):
                    step(.storeFailed(ticket, DatabaseError(.fenced, error.description)))
                }
            }
        case .acting:
            cluster.report.controllersActed += 1
            if let late = inherited { submitLate(late) }
            for (_, session) in sessions { tell(session) }
        case .levels: for (_, session) in sessions { tell(session) }
        case .standBy, .resign: resigned()
        case .admit(let connection, let admission):
            guard let session = session(connection), case .node(let node, let place) = session.peer
            else { return }
            cluster.send(session.wire, from: 1) { node.admitted(admission, by: place) }
        case .reject(let connection, _):
            if let session = session(connection) {
                cluster.close(session.wire, by: 1)
                close(session.wire)
            }
        case .send(let connection, let commands):
            guard let session = session(connection), case .node(let node, _) = session.peer else {
                return
            }
            cluster.send(session.wire, from: 1) { node.receive(commands) }
        case .publish(let update):
            for (_, session) in sessions where session.followsMap { send([update], to: session) }
        case .answer(let request, let error): cluster.answered(request, error)
        case .operationAnswer(let request, .success): cluster.answered(request, nil)
        case .operationAnswer(let request, .failure(let error)): cluster.answered(request, error)
        case .backUp, .verifyBackup, .storeCatalogue, .verifyData, .verifyNoMore, .security,
            .securityAnswer, .heat, .number:
            break
        case .decided(let text): cluster.tell("\(process.name): \(text)")
        }
    }

    /// As with etcd, where what a deposed controller has sent may still arrive.
    private func submitLate(_ transaction: MetadataTransaction) {
        submit(.transaction(transaction)) { [self] result in
            guard case .success = result else { return }
            cluster.fail(.metadata, "a transaction of a deposed controller was stored")
        }
    }

    // MARK: Peers

    func accept(_ wire: Wire, _ peer: Peer) {
        let session = Session(wire: wire, peer: peer)
        sessions.append((wire.number, session))
        wire.didClose[1] = { [unowned self] in close(wire) }
        tell(session)
    }

    private func close(_ wire: Wire) {
        guard let place = sessions.firstIndex(where: { $0.number == wire.number }) else { return }
        sessions.remove(at: place)
        step(.connectionClosed(ConnectionID(UInt64(wire.number))))
    }

    private func session(_ connection: ConnectionID) -> Session? {
        sessions.first { UInt64($0.number) == connection.number }?.session
    }

    /// Whether this controller acts.
    private func tell(_ session: Session) {
        let acting = core.flatMap { core in
            core.isActing
                ? Acting(
                    term: core.term, level: core.level, closing: core.rise.closing?.number ?? 0)
                : nil
        }
        cluster.send(session.wire, from: 1) {
            switch session.peer {
            case .node(let node, let place): node.hear(acting, from: place)
            case .router(let router, let place):
                if let acting { router.hear(acting, from: place) }
            }
        }
    }

    func register(_ registration: NodeRegistration, on wire: Wire) {
        guard core?.isActing == true else { return }
        step(.register(ConnectionID(UInt64(wire.number)), registration))
    }

    func take(_ heartbeat: NodeHeartbeat, on wire: Wire) {
        step(.heartbeat(ConnectionID(UInt64(wire.number)), heartbeat))
    }

    func take(_ outcomes: [CommandOutcome], on wire: Wire) {
        step(.outcomes(ConnectionID(UInt64(wire.number)), outcomes))
    }

    func hear(unreachable node: NodeID, on wire: Wire) {
        step(.unreachable(ConnectionID(UInt64(wire.number)), node: node))
    }

    func watchMap(_ wire: Wire, from revision: Revision) {
        guard let core, core.isActing,
            let place = sessions.firstIndex(where: { $0.number == wire.number })
        else { return }
        sessions[place].session.followsMap = true
        send(core.mapUpdates(since: revision), to: sessions[place].session)
    }

    private func send(_ updates: [MapUpdate], to session: Session) {
        cluster.send(session.wire, from: 1) {
            for update in updates {
                switch session.peer {
                case .node(let node, let place):
                    node.take(update.limited(to: .withoutShards), from: place)
                case .router(let router, let place): router.take(update, from: place)
                }
            }
        }
    }
}
