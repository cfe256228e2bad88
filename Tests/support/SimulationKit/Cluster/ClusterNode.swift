// A node: its disk, which outlives it, and the process with its replicas.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

final class ClusterNode {
    /// As `NodeServer` has them.
    private static let tickInterval = Nanoseconds.milliseconds(10)
    private static let heartbeatInterval = Nanoseconds.milliseconds(150)
    private static let reminderInterval = Nanoseconds.milliseconds(250)

    private typealias Write = (replica: HostedReplica, persist: Persist)

    /// The connection to a controller.
    struct ControllerEnd {
        var wire: Wire
        /// Asked to take this node in.
        var isAsked = false
        var isRegistered = false
        var sequence: UInt64 = 0
    }

    unowned let cluster: WholeCluster
    let process: SimulatedProcess
    let isSpare: Bool
    let zone: String

    // On the disk.
    private(set) var id = NodeID.none
    private(set) var clusterNumber: UInt64 = 0
    private var stored = SortedRecords<GroupID, StoredReplica>()
    /// Replicas that were removed, and are never made again.
    private(set) var buried: Set<ReplicaID> = []
    private(set) var levels = NodeFormatUpgrade(DiskFormatVersions())
    var isDiskFull = false
    /// A thousandth of it is free.
    var isDiskTight = false
    /// True time: until then its disk takes seconds for a write.
    var isDiskSlowUntil: UInt64 = 0

    // Of the process.
    private(set) var incarnation: UInt64 = 0
    private(set) var replicas = SortedRecords<GroupID, HostedReplica>()
    /// Groups whose replica is on its way into or out of being.
    var creating: [GroupID] = []
    private(set) var map = ClusterMap(.withoutShards)
    /// The newest term in which a controller has commanded this node.
    var controllerTerm = Term.none
    /// By the place of the controller.
    private var controllers: [ControllerEnd?] = []
    var outcomes: [CommandOutcome] = []
    var isHeartbeatDue = false
    private var digests: [ShardDigest] = []
    private var routers: [(wire: Wire, router: ClusterRouter)] = []
    /// Of this turn, by the number of the connection.
    private var answers: [(wire: UInt32, answer: ClusterAnswer)] = []
    var unconfirmed = UnconfirmedAnswers()
    private var staged: [Write] = []
    /// On its way to the disk.
    private var writing: [Write] = []

    init(_ cluster: WholeCluster, _ process: SimulatedProcess, isSpare: Bool, zone: String) {
        self.cluster = cluster
        self.process = process
        self.isSpare = isSpare
        self.zone = zone
        process.endTurn = { [unowned self] in endTurn() }
    }

    var now: Instant { cluster.now(of: process) }
    var wallClock: UInt64 { cluster.wallClock(of: process) }

    // MARK: The process

    func start() {
        process.start()
        incarnation = cluster.processRandom.next() | 1
        replicas = SortedRecords()
        (creating, outcomes, digests, routers, answers) = ([], [], [], [], [])
        (staged, writing) = ([], [])
        unconfirmed = UnconfirmedAnswers()
        levels = NodeFormatUpgrade(levels.onDisk)
        map = ClusterMap(.withoutShards)
        controllerTerm = .none
        controllers = Array(repeating: nil, count: cluster.controllers.count)
        for stored in stored.elements { replicas.set(recover(stored), for: stored.group) }
        // What is to be amended in the log goes there first.
        cluster.later(.zero, on: process) { [self] in
            for replica in replicas.elements { replica.step(.restarted) }
        }
        cluster.every(Self.tickInterval, on: process) { [self] in
            for replica in replicas.elements { replica.tick() }
        }
        cluster.every(Self.heartbeatInterval, on: process) { [self] in isHeartbeatDue = true }
        cluster.every(Self.reminderInterval, on: process) { [self] in
            for replica in replicas.elements where replica.core.canServeReads(at: now) {
                announce(replica)
            }
        }
        cluster.every(.milliseconds(60), on: process) { [self] in connect() }
        cluster.every(.milliseconds(500), on: process) { [self] in
            for replica in replicas.elements {
                replica.checkpoint(keepsCopy: cluster.diskRandom.chance(1, in: 4))
            }
        }
    }

    /// Of what was not synced a part survives, from the beginning on.
    func crash() {
        guard process.isUp else { return }
        let unsynced = writing + staged
        let whole = Int(cluster.diskRandom.below(UInt64(unsynced.count + 1)))
        for write in unsynced[..<whole] { write.replica.stored.log.write(write.persist) }
        if whole < unsynced.count, unsynced[whole].persist.snapshot == nil {
            let write = unsynced[whole]
            let some = cluster.diskRandom.below(UInt64(write.persist.entries.count + 1))
            write.replica.stored.log.write(write.persist, entryCount: Int(some))
        }
        replicas = SortedRecords()
        process.end()
        cluster.closeWires(of: process)
        cluster.lost(self)
    }

    /// Puts the engine of a replica back from a copy, while the node is down. Nil when there is none.
    func putBack(_ group: GroupID) -> StoredReplica? {
        guard !process.isUp, let replica = stored[group], let copy = replica.copy else {
            return nil
        }
        replica.engine = copy
        return replica
    }

    /// Copies all replicas as a crash would leave them. Answers what puts that copy back, while the node is down.
    func copyDisk() -> () -> Void {
        let copies = stored.elements.map {
            ($0, $0.log, $0.engine, $0.snapshot, $0.owed, $0.promisedTerm)
        }
        return {
            for (replica, log, engine, snapshot, owed, promisedTerm) in copies {
                (replica.log, replica.engine, replica.snapshot) = (log, engine, snapshot)
                (replica.owed, replica.promisedTerm, replica.copy) = (owed, promisedTerm, nil)
            }
        }
    }

    private func recover(_ stored: StoredReplica) -> HostedReplica {
        guard let engine = try? stored.engine.reopened() else {
            preconditionFailure("a state that does not decode")
        }
        let applied = engine.state.applied
        var restored = RestoredState(
            hardState: stored.log.hardState, applied: applied,
            membership: engine.state.membership, entries: stored.log.entries,
            compacted: stored.log.compacted, owed: stored.owed)
        var obstacle = stored.isDamaged ? "its records are damaged" : nil
        switch Restart(of: restored, snapshot: stored.snapshot) {
        case .whole, .snapshotTaken: break
        case .engineBehind:
            restored.oweLog()
            stored.owed = restored.owed
        case .logBehind, .unreadable:
            cluster.fail(.replication, "replica \(stored.id) lost a part of its log")
            obstacle = "its log is older than its engine"
        }
        if obstacle != nil {
            restored.entries = []
            restored.compacted = applied
        }
        let replica = HostedReplica(stored, restored, engine, on: self)
        if let obstacle { replica.stop(because: obstacle) }
        return replica
    }

    private func endTurn() {
        var rounds = 0
        while replicas.elements.contains(where: \.hasWork), rounds < 16 {
            for replica in replicas.elements {
                replica.propose()
                replica.applyCommitted()
            }
            rounds += 1
        }
        write()
        sendAnswers()
        report()
    }

    var goesOnCopying: Bool { !cluster.isDisturbed || cluster.diskRandom.chance(1, in: 6) }

    // MARK: The disk

    func stage(_ persist: Persist, of replica: HostedReplica) { staged.append((replica, persist)) }

    /// One write for all that has come meanwhile.
    private func write() {
        guard writing.isEmpty, !staged.isEmpty, !isDiskFull else { return }
        swap(&writing, &staged)
        let life = process.life
        cluster.later(cluster.diskDelay(self)) { [self] in
            // The disk goes on while the process rests.
            guard process.life == life else { return }
            let written = writing
            writing = []
            for write in written { write.replica.stored.log.write(write.persist) }
            cluster.later(.zero, on: process) {
                for write in written { write.replica.didPersist(write.persist.ticket) }
            }
        }
    }

    // MARK: Replicas

    /// Is there once the disk has it; a crash before that leaves nothing.
    func create(
        _ group: Group, _ id: ReplicaID, _ membership: Membership, _ waiter: Waiter
    ) {
        creating.append(group.id)
        cluster.later(.milliseconds(1 + cluster.diskRandom.below(5)), on: process) { [self] in
            creating.removeAll { $0 == group.id }
            let stored = StoredReplica(group.id, id, membership)
            self.stored.set(stored, for: group.id)
            cluster.created(stored, membership, on: self)
            replicas.set(recover(stored), for: group.id)
            answer(waiter, error: nil)
            isHeartbeatDue = true
        }
    }

    func remove(_ group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group] else { return }
        cluster.willRemove(replica)
        buried.insert(replica.id)
        stored.remove(group)
        replicas.remove(group)
        replica.stop(because: "it was replaced")
        answer(waiter, error: nil)
    }

    func bury(_ id: ReplicaID) { buried.insert(id) }

    // MARK: Routers

    func accept(_ wire: Wire, _ router: ClusterRouter) {
        routers.append((wire, router))
        wire.didClose[1] = { [unowned self] in routers.removeAll { $0.wire === wire } }
        for replica in replicas.elements where replica.isLeader && replica.core.canPropose {
            announce(replica, on: wire, router)
        }
    }

    /// A replica leads and serves.
    func announce(_ replica: HostedReplica) {
        for (wire, router) in routers { announce(replica, on: wire, router) }
        isHeartbeatDue = true
    }

    private func announce(_ replica: HostedReplica, on wire: Wire, _ router: ClusterRouter) {
        let leader = GroupLeader(group: replica.group, term: replica.core.term, node: id)
        cluster.send(wire, from: 1) { router.observe(leader) }
    }

    func receive(_ frame: Bytes, on wire: Wire) {
        frame.withUnsafeBytes { frame in
            var reader = ByteReader(frame)
            while !reader.isAtEnd {
                guard let token = try? reader.readUInt32(),
                    let operation = try? ClientOperation(from: &reader)
                else { return cluster.fail(.history, "a router sent what cannot be read") }
                carryOut(
                    operation,
                    Waiter(slot: Int32(wire.number), generation: 0, token: UInt64(token)))
            }
        }
    }

    func carryOut(_ operation: Bytes, _ waiter: Waiter) {
        let waiter = unconfirmed.withdraw(waiter)
        operation.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            if let operation = try? ClientOperation(from: &reader) { carryOut(operation, waiter) }
        }
    }

    private func carryOut(_ operation: ClientOperation, _ waiter: Waiter) {
        guard let replica = replicas[operation.group], !replica.isFailed else {
            return answer(waiter, error: DatabaseError(.notLeader, "no replica of the group"))
        }
        replica.take(operation, waiter)
    }

    func answer(
        _ waiter: Waiter, error: DatabaseError?, sequencer: Sequencer = .zero,
        hint: (term: Term, node: NodeID)? = nil
    ) {
        switch unconfirmed.answer(waiter.confirmation, isError: error != nil) {
        case .send: break
        case .keep:
            var response = ByteWriter()
            response.write(sequencer)
            return unconfirmed.hold(response.take(), for: waiter)
        case .refuse: return answer(waiter, error: DatabaseError(.notLeader, "no majority"))
        }
        if waiter.slot == Waiter.commandSlot {
            outcomes.append(
                CommandOutcome(
                    id: waiter.token, controllerTerm: Term(UInt64(waiter.generation)), error: error,
                    floor: error == nil ? sequencer : .zero))
            isHeartbeatDue = true
        } else if waiter.slot >= 0 {
            let answer = ClusterAnswer(
                token: UInt32(truncatingIfNeeded: waiter.token), error: error?.code, hint: hint,
                sequencer: sequencer)
            answers.append((UInt32(waiter.slot), answer))
        }
    }

    func majorityConfirmed(_ number: UInt32) {
        guard let (waiter, response) = unconfirmed.confirm(number) else { return }
        let found = response.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return (try? reader.readSequencer()) ?? .zero
        }
        cluster.report.confirmedReads += 1
        answer(waiter, error: nil, sequencer: found)
    }

    private func sendAnswers() {
        guard !answers.isEmpty else { return }
        let id = id
        for (wire, router) in routers {
            let own = answers.filter { $0.wire == wire.number }.map(\.answer)
            if !own.isEmpty { cluster.send(wire, from: 1) { router.receive(own, from: id) } }
        }
        answers.removeAll()
    }

    /// What became of writes that a former leader has not answered.
    func answer(_ inquiry: WriteInquiry, on wire: Wire) {
        guard let replica = replicas[inquiry.group], !replica.isFailed, replica.core.canPropose,
            replica.core.term == inquiry.term,
            let router = routers.first(where: { $0.wire === wire })?.router
        else { return }
        let fates = zip(inquiry.writes, replica.settled.fates(of: inquiry)).map {
            write, fate -> ClusterFate in
            var told = ClusterFate(write: write)
            switch fate {
            case .never: told.error = .unavailable
            case .unknown: told.error = .unknownOutcome
            case .ended(let outcome):
                told.error = outcome.error?.code
                told.sequencer = outcome.sequencer
                if write.wantsPrevious { told.previous = outcome.previous?.sequencer }
            }
            return told
        }
        let id = id
        cluster.send(wire, from: 1) {
            router.receive(fates, from: id, of: inquiry.group, in: inquiry.term)
        }
    }

    // MARK: Controllers

    private func connect() {
        for (place, controller) in cluster.controllers.enumerated() where controllers[place] == nil
        {
            guard let wire = cluster.dial(from: process, to: controller.process) else { continue }
            wire.didClose[0] = { [unowned self] in controllers[place] = nil }
            controllers[place] = ControllerEnd(wire: wire)
            cluster.later(.zero, on: controller.process) { [self] in
                controller.accept(wire, .node(self, place: place))
            }
        }
    }

    /// A controller says whether it acts, and if so which level is in force.
    func hear(_ acting: ClusterController.Acting?, from place: Int) {
        guard let end = controllers[place] else { return }
        guard let acting else {
            controllers[place]?.isAsked = false
            controllers[place]?.isRegistered = false
            return
        }
        levels.hear(acting.level, closing: acting.closing, term: acting.term)
        markDisk()
        guard !end.isAsked else { return }
        controllers[place]?.isAsked = true
        var registration = NodeRegistration(
            node: id, cluster: clusterNumber, incarnation: incarnation, name: process.name,
            rpcAddress: "\(process.name):7400", adminAddress: "\(process.name):7401", zone: zone,
            isSpare: isSpare, diskPaths: ["/disk"])
        registration.levels = .own(from: level)
        let controller = cluster.controllers[place]
        cluster.send(end.wire, from: 0) { [registration] in
            controller.register(registration, on: end.wire)
        }
    }

    func admitted(_ admission: NodeAdmission, by place: Int) {
        guard controllers[place] != nil else { return }
        if id != .none, id != admission.node || clusterNumber != admission.cluster {
            return cluster.fail(.metadata, "\(process.name) got a second identity")
        }
        // The identity is written with the mark.
        if id == .none { levels.written(levels.wanted) }
        id = admission.node
        clusterNumber = admission.cluster
        let reminders = Reminders(admission)
        for replica in replicas.elements {
            replica.step(reminders.event(for: replica.id))
            replica.stored.owed = replica.core.owed
        }
        controllers[place]?.isRegistered = true
        isHeartbeatDue = true
        let revision = map.revision
        watch(place, from: revision)
    }

    private func watch(_ place: Int, from revision: Revision) {
        guard let wire = controllers[place]?.wire else { return }
        let controller = cluster.controllers[place]
        cluster.send(wire, from: 0) { controller.watchMap(wire, from: revision) }
    }

    func take(_ update: MapUpdate, from place: Int) {
        if !map.apply(update), !update.isFull { watch(place, from: .none) }
    }

    /// In force, as far as this node knows: it writes no form of a higher one.
    var level: FormatVersion { levels.onDisk.inForce }

    private func markDisk() {
        guard id != .none, let wanted = levels.write() else { return }
        cluster.later(.milliseconds(1 + cluster.diskRandom.below(300)), on: process) { [self] in
            levels.written(wanted)
            cluster.checkLevels()
            isHeartbeatDue = true
            markDisk()
        }
    }

    /// A peer's process is gone, as far as its connections tell.
    func lost(_ peer: NodeID) {
        for replica in replicas.elements {
            for member in replica.core.membership.all where member.node == peer {
                replica.step(.unreachable(member.replica))
            }
        }
        for (place, end) in controllers.enumerated() {
            guard let end, end.isRegistered else { continue }
            let controller = cluster.controllers[place]
            cluster.send(end.wire, from: 0) { controller.hear(unreachable: peer, on: end.wire) }
        }
    }

    /// The shard as the entry has left it that was applied last.
    func digest(_ owned: OwnedShard, of replica: HostedReplica) {
        let digest = replica.store.digest(of: owned)
        let shard = owned.shard
        let made = ShardDigest(
            group: replica.group, replica: replica.id, shard: shard.id, epoch: shard.epoch,
            index: replica.store.state.applied.index, digest: digest.value,
            records: digest.records)
        cluster.later(.milliseconds(1 + cluster.diskRandom.below(50)), on: process) { [self] in
            digests.removeAll { $0.group == made.group && $0.shard == made.shard }
            digests.append(made)
            isHeartbeatDue = true
        }
    }

    private func report() {
        let isDue = isHeartbeatDue
        isHeartbeatDue = false
        guard isDue || !outcomes.isEmpty else { return }
        digests.removeAll { digest in
            guard let replica = replicas[digest.group], replica.id == digest.replica else {
                return true
            }
            return replica.store.state.shards[digest.shard]?.shard.epoch != digest.epoch
        }
        let outcomes = outcomes
        self.outcomes.removeAll()
        for place in controllers.indices {
            guard let end = controllers[place], end.isRegistered else { continue }
            let controller = cluster.controllers[place]
            if !outcomes.isEmpty {
                cluster.send(end.wire, from: 0) { controller.take(outcomes, on: end.wire) }
            }
            guard isDue else { continue }
            controllers[place]?.sequence += 1
            let heartbeat = heartbeat(end.sequence + 1)
            cluster.send(end.wire, from: 0) { controller.take(heartbeat, on: end.wire) }
        }
    }

    private func heartbeat(_ sequence: UInt64) -> NodeHeartbeat {
        let isSlow = cluster.time < isDiskSlowUntil
        let disk = DiskReport(
            path: "/disk", state: isDiskFull ? .full : isSlow ? .slow : .healthy,
            totalBytes: 1 << 40, freeBytes: isDiskTight ? 1 << 30 : 1 << 39, dataBytes: 1 << 20)
        return NodeHeartbeat(
            node: id, incarnation: incarnation, sequence: sequence, mapRevision: map.revision,
            loopDelay: .zero, disks: [disk], replicas: replicas.elements.map { $0.report() },
            shards: replicas.elements.flatMap { $0.isLeader ? $0.store.sizes : [] },
            copies: replicas.elements.flatMap(\.copyReports), digests: digests,
            marked: levels.marked, silentFollowers: replicas.elements.flatMap(\.silentFollowers))
    }
}

extension MigrationReplica {
    /// Of the shards that are owned: others keep the figure that they left with.
    fileprivate var sizes: [ShardReport] {
        state.shards.elements.filter { $0.phase == .owned }.map { owned in
            var report = ShardReport(
                shard: owned.shard.id, epoch: owned.shard.epoch, bytes: 0, records: 0)
            var middle = MiddleKey(owned.partitioning)
            for key in sortedKeys(in: owned.shard.range) {
                let bytes = UInt64(key.count + (records[key]?.body.count ?? 0))
                report.bytes += bytes
                report.records += 1
                key.withUnsafeBytes { middle.add($0, bytes: bytes) }
            }
            report.middle = middle.key
            report.spread = middle.spread
            return report
        }
    }
}
