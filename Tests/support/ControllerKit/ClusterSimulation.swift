// Connects a `Fleet` to a real controller through a faulty network and store, driven by one seed
// (docs/internals/fleet.md).
//
// Frames may be lost. A store transaction takes time, and a crash of the controller keeps a random
// prefix of those that are pending.

import KVBase
import NodeCore
import ShardCore
import ValueCore

@testable import ControllerCore
@testable import FleetCore

final class ClusterSimulation {
    struct Options {
        var nodes = 3
        var zones: [String] = []
        /// By node; a node beyond these has a host of its own.
        var hosts: [String] = []
        var spares = 0
        var disks = ["/a", "/b"]
        var settings = {
            var settings = ControllerSettings(name: "controller-1")
            settings.releaseAfter = .milliseconds(100)
            settings.verifyPeriod = .zero
            return settings
        }()
        /// Of 1,000 frames between node and controller.
        var lostPerMille: UInt64 = 0
        /// Of 1,000 commands about shards: applied later than the others, applied again much later.
        var latePerMille: UInt64 = 0
        var repeatedPerMille: UInt64 = 0
        /// Chunks in which a shard is copied.
        var chunks = 4
        /// Leaders tell which followers they do not hear.
        var tellsSilence = true
        var tickInterval: Nanoseconds = .milliseconds(20)
        var beatInterval: Nanoseconds = .milliseconds(150)
        /// A new cluster starts at the highest format version, and an older one upgrades. Otherwise it stays at
        /// the lowest.
        var raisesLevels = true
        /// Nodes have a place for backups of the data.
        var backsUpData = false

        /// For tests of what a cluster refuses or does before its upgrade.
        static var lowestFormat: Self { Self(raisesLevels: false) }
    }

    /// What a node has stored, apart from its identity.
    struct DiskImage {
        var replicas: [SimulatedReplica] = []
        var removed: Set<ReplicaID> = []
        var ranges: [ReplicaID: SortedRecords<ShardID, SimulatedRange>] = [:]
    }

    /// Boxed, because the agenda shifts its items.
    indirect enum Happening {
        case toController(ControllerEvent, life: Int)
        case storeDone(life: Int)
        case tick(life: Int)
        case toNode(Int, incarnation: UInt64, ControllerEffect)
        case beat(Int, incarnation: UInt64)
        case connect(Int, incarnation: UInt64)
        case startController
        case backedUp(OperationID, life: Int)
        case verified(OperationID, life: Int)
        /// A command reaches the log of a group, whoever sent it and when.
        case shardCommand(
            GroupID, ShardCommand, at: Int, incarnation: UInt64, controllerTerm: Term, id: UInt64?)
        case copyChunk(GroupID)
        case digested(Int, incarnation: UInt64, ShardDigest)
        case checkFormatVersions(life: Int)
        /// A node hears what the controller says of levels; its disks are marked.
        case heard(Int, incarnation: UInt64, FormatVersion, closing: UInt64, Term)
        case marked(Int, incarnation: UInt64, DiskFormatVersions)
    }

    let options: Options
    var random: SeededRandom
    var fleet = Fleet(timings: nil)
    var now: Instant { fleet.now }
    /// Of the controllers' wall clock: milliseconds since 1970 at the origin.
    var clockOrigin: UInt64 = 1_800_000_000_000
    var store = SimulatedStore()
    var controller: Controller?
    /// Counts controller processes; what was sent to an earlier one is lost.
    var life = 0
    var nodes: [SimulatedNode] {
        get { fleet.nodes }
        set { fleet.nodes = newValue }
    }
    /// Indexed like `nodes`.
    var shells: [NodeShell] = []
    var faults: [NodeFaults] = []
    var lostPerMille: UInt64
    /// What each group's log holds.
    var states: [GroupID: GroupShards] = [:]
    /// A replica whose records differ from those of the others.
    var corruptReplica: ReplicaID?
    /// What replicas digest of a shard whose records came from a backup.
    var archivedDigest: UInt64 = 7
    /// How long replicas work on a digest.
    var digestTime = Nanoseconds.zero
    /// Nodes report neither copies nor digests.
    var isSilentAboutMoves = false
    /// Nothing is copied.
    var holdsCopies = false
    /// No new owner is filled.
    var holdsFilling = false
    /// How a backup ends that was asked for, and how many were written.
    var backupOutcome: Result<String, DatabaseError> = .success("a snapshot is there")
    var backups = 0
    var verifications = 0
    var verificationsStopped: [OperationID] = []
    /// Counts of shards that were held by request.
    var holdCount = 0
    /// A shard that stores a large commit, and refuses commands meanwhile.
    var lockedShard: ShardID?
    /// What leaders report, by group.
    var loads: [GroupID: LoadReport] = [:]
    var sizes: [ShardID: ShardReport] = [:]
    /// Requests and records that follow the shards; takes the place of `loads` and `sizes`.
    var traffic: SimulatedTraffic?
    var latePerMille: UInt64
    var repeatedPerMille: UInt64
    /// Heartbeats of its leader that each learner has received.
    var learnerBeats: [ReplicaID: Int] = [:]
    /// Records of the table of names, whichever group has them.
    var names: [String: NewValue] = [:]
    var operationResponses: [RequestID: Result<OperationID, DatabaseError>] = [:]
    var follower = ClusterMap()
    var responses: [RequestID: [DatabaseError?]] = [:]
    /// For the clocks of routers.
    var numbers: [NodeID] = []
    var security = SimulatedSecurity()
    var violations: [String] = []
    private var entries: [(at: Instant, text: () -> String)] = []
    /// Crash the controller right after this many transactions (counted over all lives).
    var crashAfterStores: Int?
    /// Whether the transaction at which it crashes is kept.
    var crashKeepsLast = true
    private(set) var storeCount = 0
    private var storeQueue: [(MetadataTransaction, StoreTicket)] = []
    private var agenda = Agenda<Happening>()
    var connectionsIssued: UInt64 = 0
    var termsWon: [GroupID: Set<Term>] = [:]

    init(seed: UInt64, _ options: Options = Options()) {
        self.options = options
        lostPerMille = options.lostPerMille
        latePerMille = options.latePerMille
        repeatedPerMille = options.repeatedPerMille
        random = SeededRandom(seed: seed)
        for index in 0..<(options.nodes + options.spares) {
            let name = "node-\(index + 1)"
            fleet.nodes.append(
                SimulatedNode(
                    name: name,
                    zone: options.zones.isEmpty ? "" : options.zones[index % options.zones.count],
                    isSpare: index >= options.nodes,
                    rpcAddress: "\(options.hosts.dropFirst(index).first ?? name):7000",
                    adminAddress: "\(name):7001",
                    disks: options.disks.map {
                        DiskReport(
                            path: $0, state: .healthy, totalBytes: 1 << 40, freeBytes: 1 << 40,
                            dataBytes: 0)
                    }))
            shells.append(NodeShell())
            faults.append(NodeFaults())
            fleet.start(index, incarnation: random.next() | 1)
            schedule(.milliseconds(10 + random.below(200)), connect(index))
        }
        schedule(.milliseconds(1), .startController)
    }

    /// The text is built only if `log` is read, so it must depend on constants alone.
    func trace(_ text: @autoclosure @escaping () -> String) { entries.append((now, text)) }

    var log: [String] { entries.map { "\($0.at.nanoseconds / 1_000_000) \($0.text())" } }

    // MARK: Driving

    func run(for duration: Nanoseconds, until done: () -> Bool = { false }) {
        let end = now + duration
        while !done(), let next = agenda.takeFirst(until: end) {
            fleet.now = max(now, next.at)
            perform(next.what)
        }
        if !done() { fleet.now = max(now, end) }
    }

    func schedule(_ delay: Nanoseconds, _ what: Happening) { agenda.add(what, at: now + delay) }

    func send(_ event: ControllerEvent) {
        guard controller != nil else { return }
        var effects = ControllerEffects()
        controller?.step(event, now: now, into: &effects)
        take(effects)
    }

    func take(_ effects: ControllerEffects) {
        for effect in effects.list { carryOut(effect) }
    }

    func request(_ number: UInt64, _ request: TableRequest) {
        send(.tableRequest(RequestID(number), request))
    }

    func operate(_ number: UInt64, _ request: OperationRequest) {
        send(.operationRequest(RequestID(number), request))
    }

    func crash(node index: Int) {
        guard nodes[index].isRunning else { return }
        fleet.stop(index)
        shells[index].assignments = nil
        shells[index].formatVersions = NodeFormatUpgrade(shells[index].formatVersions.onDisk)
        disconnect(index)
    }

    /// The node announces its shutdown, as on SIGTERM.
    func stop(node index: Int) {
        if let connection = shells[index].connection { send(.nodeStops(connection)) }
        crash(node: index)
    }

    func start(node index: Int) {
        guard !nodes[index].isRunning, canOpenDisks(index) else { return }
        fleet.start(index, incarnation: random.next() | 1)
        schedule(.milliseconds(1 + random.below(50)), connect(index))
    }

    func wipe(node index: Int) {
        crash(node: index)
        nodes[index].id = .none
        nodes[index].cluster = 0
        install(DiskImage(), at: index)
        nodes[index].seenControllerTerm = .none
        shells[index].formatVersions = NodeFormatUpgrade(DiskFormatVersions())
    }

    func diskImage(node index: Int) -> DiskImage {
        var replicas = nodes[index].replicas
        for slot in replicas.indices { replicas[slot].digests = [] }
        return DiskImage(
            replicas: replicas, removed: nodes[index].removed, ranges: shells[index].ranges)
    }

    /// The node restarts with older disks.
    func putBack(node index: Int, from image: DiskImage) {
        crash(node: index)
        install(image, at: index)
        start(node: index)
    }

    private func install(_ image: DiskImage, at index: Int) {
        nodes[index].replicas = image.replicas
        nodes[index].removed = image.removed
        shells[index].ranges = image.ranges
    }

    func crashController() {
        guard controller != nil else { return }
        let kept = Int(random.below(UInt64(storeQueue.count + 1)))
        for (transaction, _) in storeQueue[..<kept] { _ = store.commit(transaction) }
        stopController()
        schedule(.milliseconds(5 + random.below(500)), .startController)
    }

    /// A node is cut off from the controller, but runs on.
    func disconnect(_ index: Int) {
        guard let connection = shells[index].connection else { return }
        shells[index].connection = nil
        shells[index].isAdmitted = false
        schedule(
            .microseconds(200), .toController(.connectionClosed(connection), life: life))
        if nodes[index].isRunning {
            schedule(.milliseconds(20 + random.below(300)), connect(index))
        }
    }

    func leader(of group: GroupID) -> NodeID? {
        fleet.groups[group]?.leaderNode.map { nodes[$0].id }
    }

    // MARK: Happenings

    private func perform(_ what: Happening) {
        switch what {
        case .startController: startController()
        case .toController(let event, let life): if life == self.life { send(event) }
        case .tick(let life):
            guard life == self.life else { return }
            send(.tick)
            schedule(options.tickInterval, .tick(life: life))
        case .storeDone(let life): if life == self.life { completeStore() }
        case .backedUp(let id, let life):
            guard life == self.life else { return }
            backups += 1
            send(.backupEnded(id, backupOutcome))
        case .verified(let id, let life):
            guard life == self.life, !verificationsStopped.contains(id) else { return }
            verifications += 1
            send(.backupEnded(id, backupOutcome))
        case .connect(let index, let incarnation):
            guard nodes[index].isRunning, nodes[index].incarnation == incarnation,
                shells[index].connection == nil
            else { return }
            register(index)
        case .beat(let index, let incarnation):
            guard nodes[index].isRunning, nodes[index].incarnation == incarnation,
                shells[index].connection != nil
            else { return }
            beat(index)
            schedule(options.beatInterval, .beat(index, incarnation: incarnation))
        case .toNode(let index, let incarnation, let effect):
            guard nodes[index].isRunning, nodes[index].incarnation == incarnation else { return }
            receive(effect, at: index)
        case .shardCommand(let group, let command, let index, let incarnation, let term, let id):
            let error = applyShardCommand(command, in: group)
            guard let id, nodes[index].isRunning, nodes[index].incarnation == incarnation else {
                return
            }
            respond(
                CommandOutcome(
                    id: id, controllerTerm: term, error: error.error, floor: error.floor),
                from: index)
        case .copyChunk(let group): copyChunk(group)
        case .digested(let index, let incarnation, let digest):
            guard nodes[index].isRunning, nodes[index].incarnation == incarnation,
                shells[index].digestsAsked[digest.shard] == digest.index
            else { return }
            // Except for a replacement, only the latest is kept, so the controller must cope with digests that it missed.
            let keepsEarlier = fleet.groups[digest.group]?.learners.isEmpty == false
            fleet.nodes[index].updateReplica(of: digest.group) {
                guard $0.id == digest.replica else { return }
                if keepsEarlier { $0.add(digest) } else { $0.digests = [digest] }
            }
            beat(index)
        case .checkFormatVersions(let life): if life == self.life { checkFormatVersions() }
        case .heard(let index, let incarnation, let formatVersion, let closing, let term):
            guard nodes[index].isRunning, nodes[index].incarnation == incarnation else { return }
            shells[index].formatVersions.hear(formatVersion, closing: closing, term: term)
            markDisks(index)
        case .marked(let index, let incarnation, let formatVersions):
            guard nodes[index].incarnation == incarnation, nodes[index].isRunning else { return }
            shells[index].formatVersions.written(formatVersions)
            checkLevels()
            beat(index)
            markDisks(index)
        }
    }

    private func startController() {
        guard controller == nil else { return }
        life += 1
        do {
            // Every other one stood by before.
            let isWarm = life % 2 == 0
            controller = try Controller(
                settings: options.settings,
                snapshot: isWarm ? store.snapshotWithoutShards : store.snapshot,
                standby: isWarm ? store.standby : nil, lease: LeaseID(UInt64(life)),
                clusterCandidate: random.next() | 1,
                newCluster: NewCluster(formatVersion: options.raisesLevels ? .highest : .lowest),
                now: now)
        } catch {
            violations.append("controller did not start: \(error)")
            return
        }
        send(.start)
        sendClock()
        schedule(.milliseconds(1), .tick(life: life))
        if options.raisesLevels { schedule(.milliseconds(1), .checkFormatVersions(life: life)) }
    }

    func sendClock() { send(.clock(clockOrigin + now.nanoseconds / 1_000_000)) }

    private func stopController() {
        controller = nil
        life += 1
        storeQueue = []
        for index in nodes.indices where shells[index].connection != nil {
            shells[index].connection = nil
            shells[index].isAdmitted = false
            schedule(.milliseconds(20 + random.below(100)), connect(index))
        }
    }

    private func completeStore() {
        guard !storeQueue.isEmpty else { return }
        let (transaction, ticket) = storeQueue.removeFirst()
        storeCount += 1
        let isCrash = storeCount == crashAfterStores
        if !isCrash || crashKeepsLast {
            checkOwners(transaction)
            switch store.commit(transaction) {
            case .success(let revision):
                if !isCrash {
                    send(.stored(ticket, revision))
                    recount()
                }
            case .failure(let error):
                violations.append("store refused: \(error)")
                send(.storeFailed(ticket, error))
            }
        }
        if isCrash {
            storeQueue = []
            stopController()
            schedule(.milliseconds(50), .startController)
        }
    }

    private func carryOut(_ effect: ControllerEffect) {
        switch effect {
        case .store(let transaction, let ticket):
            storeQueue.append((transaction, ticket))
            schedule(.microseconds(100 + random.below(3_000)), .storeDone(life: life))
        case .active:
            catchUp()
            hearSecurity()
            for index in nodes.indices { sendFormatVersions(index, isGreeting: true) }
        case .standBy, .resign: violations.append("unexpected \(effect)")
        case .publish(let update):
            if !follower.apply(update) { violations.append("follower refused \(update.to)") }
            checkShards()
        case .response(let request, let error): responses[request, default: []].append(error)
        case .number(_, let number): numbers.append(number)
        case .operationResponse(let request, let result): operationResponses[request] = result
        case .backUp(let id): schedule(.milliseconds(200), .backedUp(id, life: life))
        case .storeCatalogue(let id): schedule(.milliseconds(200), .backedUp(id, life: life))
        case .verifyBackup(let id), .verifyData(let id):
            schedule(.milliseconds(200), .verified(id, life: life))
        case .verifyNoMore(let id): verificationsStopped.append(id)
        case .formatVersions: for index in nodes.indices { sendFormatVersions(index) }
        case .security(let state): hear(state)
        case .securityResponse(let request, let result): hear(result, to: request)
        case .heat, .halt: break
        case .decided(let text): trace(text)
        case .admit(let connection, _), .reject(let connection, _), .send(let connection, _):
            guard let index = shells.firstIndex(where: { $0.connection == connection }) else {
                return
            }
            if case .send = effect, random.chance(lostPerMille, in: 1_000) { return }
            schedule(
                .microseconds(100 + random.below(500)),
                .toNode(index, incarnation: nodes[index].incarnation, effect))
        }
    }

    /// The follower of the map asks for what it missed.
    private func catchUp() {
        guard let controller else { return }
        for update in controller.mapUpdates(since: follower.revision) where !follower.apply(update)
        {
            violations.append("follower refused the map at \(update.to)")
        }
    }
}
