// A replica of `ImportSimulation`, from its start to its crash. It connects the cores as `ShardTransfers` does.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

final class ImportNode: CustomStringConvertible {
    /// What outlasts a crash.
    struct Disk {
        var log = StoredLog()
        var engine = MigrationReplica(
            group: GroupID(1), canary: nil, membership: ImportSimulation.members)
    }

    let member: Member
    private(set) var disk: Disk
    private(set) var engine: MigrationReplica
    private(set) var core: Replica
    private unowned let world: ImportSimulation
    private var gate = AppendGate()
    private var running: ShardImport<MigrationBlock>?
    /// Rises when the pull and the ingestion in progress are cancelled.
    private var generation = 0
    private var proposed = LogIndex.none
    private var unapplied: [LogEntry] = []

    init(_ member: Member, _ disk: Disk, in world: ImportSimulation) {
        self.member = member
        self.disk = disk
        self.world = world
        engine = disk.engine
        core = Replica(
            group: GroupID(1), id: member.replica, tuning: Tuning(),
            restored: RestoredState(
                hardState: disk.log.hardState, applied: disk.engine.state.applied,
                membership: ImportSimulation.members, entries: disk.log.entries,
                compacted: disk.log.compacted),
            seed: world.random.next(), now: world.now)
    }

    var owned: OwnedShard? { engine.state.shards[ImportSimulation.shard.id] }

    var description: String {
        "\n\(core.role) in term \(core.term), log \(core.lastPosition), applied \(core.applied), cursor "
            + "\(owned?.cursor as Any), awaits \(gate.blocked?.range as Any), \(running as Any)"
    }

    func checkpoint() { disk.engine = engine }

    func tick() throws {
        if world.now >= core.deadline { try step(.tick) }
        if !unapplied.isEmpty, world.random.chance(1, in: 2) {
            for entry in exchange(&unapplied, with: []) { _ = try engine.apply(entry) }
            try step(.applied(engine.state.applied.index))
        }
        if let blocked = gate.blocked, blocked.term != core.term || mayAppend(blocked.range) {
            gate.open()
            for message in blocked.messages where blocked.term == core.term {
                try receive(message, from: blocked.leader)
            }
        }
        // Empty entries stand for writes to other shards.
        if core.canPropose, world.random.chance(1, in: 8) {
            try propose(owned == nil ? .shard(world.activation) : nil)
        }
        try poll()
    }

    // MARK: Replication

    func step(_ event: Event) throws {
        var effects = Effects()
        core.step(event, now: world.now, into: &effects)
        unapplied += effects.committed
        for persist in effects.persists {
            for entry in persist.entries where entry.kind == .command { try check(entry) }
            disk.log.write(persist)
        }
        for (target, message) in effects.messages {
            for peer in world.peers(of: self) where peer.member.replica == target {
                world.later(on: peer, within: 2) { [member] in
                    try peer.receive(message, from: member.replica)
                }
            }
        }
        if let last = effects.persists.last { try step(.persisted(last.ticket)) }
    }

    private func check(_ entry: LogEntry) throws {
        guard let advance = IngestedRange(entry: entry.payload) else { return }
        let range = KeyRange(start: advance.from, end: advance.to.key)
        if ImportSimulation.keys.contains(where: {
            range.contains($0) && disk.engine.records[$0] == nil
        }) {
            throw Violation(description: "appended without its records: \(advance) \(self)")
        }
    }

    private func mayAppend(_ range: IngestedRange) -> Bool {
        world.canary == .openGate || range.mayBeAppended(in: engine.state, running)
    }

    private func receive(_ message: Message, from sender: ReplicaID) throws {
        let wasOpen = gate.blocked == nil
        let admitted = gate.admit(
            message, from: sender, term: core.term, last: core.lastPosition, now: world.now,
            isIngested: mayAppend)
        if wasOpen, gate.blocked != nil { world.report.delayedAppends += 1 }
        if let admitted { try step(.message(from: sender, admitted)) }
    }

    private func propose(_ command: LogCommand?) throws {
        var writer = ByteWriter()
        writer.write(
            Sequencer(time: 2 + core.lastPosition.index.rawValue, counter: 0, node: member.node))
        writer.write(UInt32(command == nil ? 0 : 1))
        if let command { writer.writeRaw(MigrationSimulation.bytes(of: command)) }
        try step(.propose([writer.take()]))
    }

    // MARK: The import

    func select(_ query: SliceQuery) -> SliceSelection? {
        try? SliceSelection(
            query, in: engine.state, ingested: running?.ingested,
            leadsIn: core.role == .leader ? core.term : nil)
    }

    private func poll() throws {
        guard let owned, owned.cursor != .end else {
            running = nil
            return try perform(.cancel)
        }
        if running == nil { running = ShardImport(owned, since: .zero, loggedBytesMax: 0) }
        let leads = core.role == .leader
        if !leads || core.applied >= proposed { running?.didSettleProposal() }
        guard !leads || core.canPropose else { return }
        let context = ImportContext(
            role: leads
                ? .leader(member.node, core.membership, isPaused: false, mayPropose: true)
                : .follower(awaits: gate.blocked?.range, term: core.term),
            cursor: owned.cursor, applied: core.applied, hasSpace: true,
            sliceBytes: 1 + Int(world.random.below(18)), now: world.now)
        for action in running?.poll(context) ?? [] { try perform(action) }
    }

    private func perform(_ action: ShardImport<MigrationBlock>.Action) throws {
        switch action {
        case .pull(let query):
            let (blocks, summary) = world.response(query, for: self)
            unlessCancelled { [self] in
                if let summary {
                    running?.didPull(blocks, summary)
                } else {
                    running?.didFailToPull(retryAt: world.now)
                }
            }
        case .checkpoint:
            world.later(on: self) { [self] in
                checkpoint()
                running?.didCheckpoint()
            }
        case .ingest(let blocks):
            let reportsEarly = world.canary == .progressBeforeData
            if reportsEarly { running?.didIngest() }
            unlessCancelled { [self] in
                engine.ingest(blocks)
                disk.engine.ingest(blocks)
                if !reportsEarly { running?.didIngest() }
            }
        case .cancel: generation += 1
        case .propose(_, let command, _):
            try propose(command)
            proposed = core.lastPosition.index
        case .notifyFollowers(let notice): send(notice, to: world.peers(of: self))
        case .notifyLeader(let notice):
            send(notice, to: world.peers(of: self).filter { $0.member.replica == core.leader })
        }
    }

    private func unlessCancelled(_ work: @escaping () -> Void) {
        world.later(on: self) { [self, began = generation] in
            if generation == began { work() }
        }
    }

    private func send(_ notice: ImportNotice, to peers: [ImportNode]) {
        for peer in peers {
            world.later(on: peer, within: 2) { [self] in
                peer.running?.receive(notice, from: member.node, now: world.now)
            }
        }
    }
}
