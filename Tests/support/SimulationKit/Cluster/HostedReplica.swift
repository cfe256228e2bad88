// One replica on a node: the replication core, the state machine and the requests that wait, put together as in
// NodeRuntime.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// What its node's disk has of a replica.
final class StoredReplica {
    let group: GroupID
    let id: ReplicaID
    var log = StoredLog()
    /// The engine, as a crash leaves it.
    var engine: MigrationReplica
    /// Of the last snapshot that the engine took over.
    var snapshot = LogPosition()
    var owed: LogPosition?
    /// A backup of the engine, as an operator may have made it.
    var copy: MigrationReplica?
    var isDamaged = false
    /// The highest term in which a promise left the node: nothing that the replica knows, but what it must not forget.
    var promisedTerm = Term.none

    init(_ group: GroupID, _ id: ReplicaID, _ membership: Membership) {
        self.group = group
        self.id = id
        engine = MigrationReplica(group: group, canary: nil, membership: membership)
    }
}

final class HostedReplica {
    /// As in `GroupReplica`.
    private static let orphansKept = Nanoseconds.seconds(1)
    private static let answersWithin = Nanoseconds.seconds(1)

    let stored: StoredReplica
    unowned let node: ClusterNode
    private var cluster: WholeCluster { node.cluster }
    private(set) var core: Replica
    private(set) var store: MigrationReplica
    /// The disk's log, once everything is written that was asked of it.
    private(set) var log: StoredLog
    var requests = RequestQueue()
    private var clock: SequencerClock
    private(set) var settled: SettledWrites
    private(set) var failure: String?
    private var backlog: [LogEntry] = []
    private var orphansUntil = Instant.distantFuture
    private var announcedTerm = Term.none
    /// Who waits for a change of membership. For look-up only.
    private var membershipWaiters: [UInt64: Waiter] = [:]
    private var membershipToken: UInt64 = 0
    var copies = ClusterCopies()
    /// What the checks have seen of it.
    var seen = (term: Term.none, commit: LogIndex.none, wasLeader: false)

    var group: GroupID { stored.group }
    var id: ReplicaID { stored.id }
    var isFailed: Bool { failure != nil }
    var isLeader: Bool { core.role == .leader }
    var hasWork: Bool { requests.hasUnlogged || !backlog.isEmpty }
    private var now: Instant { node.now }

    /// `restored`: of what `stored` has.
    init(
        _ stored: StoredReplica, _ restored: RestoredState, _ store: MigrationReplica,
        on node: ClusterNode
    ) {
        self.stored = stored
        self.node = node
        self.store = store
        log = stored.log
        let applied = restored.applied
        if log.term(at: applied.index) != applied.term {
            // The core resets the disk's by a persist.
            log.write(Persist(ticket: PersistTicket(0), snapshot: applied))
        }
        settled = SettledWrites(isWhole: applied == LogPosition())
        clock = SequencerClock(node: node.id)
        clock.observe(store.state.floor)
        core = Replica(
            group: stored.group, id: stored.id, tuning: node.cluster.options.tuning,
            restored: restored,
            seed: node.cluster.processRandom.next(), now: node.now)
        seen.term = core.term
        seen.commit = core.commit
    }

    // MARK: Events

    func step(_ event: Event) {
        guard !isFailed else { return }
        var effects = Effects()
        core.step(event, now: now, into: &effects)
        for persist in effects.persists {
            cluster.willWrite(persist, self)
            log.write(persist)
            node.stage(persist, of: self)
        }
        for (to, message) in effects.messages { cluster.carry(message, from: self, to: to) }
        cluster.committed(effects.committed, at: self)
        backlog += effects.committed
        if let proposed = effects.proposed {
            requests.didLog(from: LogPosition(index: proposed.first, term: proposed.term), at: now)
        }
        if effects.proposalsRefused { refuseUnlogged() }
        for (token, _) in effects.readsReady { node.majorityConfirmed(UInt32(token)) }
        for (token, _) in effects.readsRefused {
            if let waiter = node.unconfirmed.refuse(UInt32(token)) { answerNotLeader(waiter) }
        }
        for (token, error) in effects.membershipOutcomes {
            guard let waiter = membershipWaiters.removeValue(forKey: token) else { continue }
            node.answer(waiter, error: error)
        }
        for replica in effects.snapshotsNeeded { cluster.sendSnapshot(from: self, to: replica) }
        if effects.roleChanged { didChangeRole() }
        cluster.observe(self)
    }

    func didPersist(_ ticket: PersistTicket) { step(.persisted(ticket)) }

    func changeMembership(_ change: MembershipChange, _ waiter: Waiter) {
        membershipToken += 1
        membershipWaiters[membershipToken] = waiter
        step(.changeMembership(change, token: membershipToken))
    }

    func tick() {
        if core.deadline <= now { step(.tick) }
        if orphansUntil <= now { leaveLoggedUnknown() }
        continueCopies()
    }

    private func didChangeRole() {
        if isLeader {
            orphansUntil = .distantFuture
            clock.observe(store.state.floor)
        } else {
            refuseUnlogged()
            if requests.hasLogged { orphansUntil = now + Self.orphansKept }
            abandonCopies()
        }
        node.isHeartbeatDue = true
    }

    /// Nothing happens here any more.
    func stop(because reason: String) {
        guard !isFailed else { return }
        failure = reason
        leaveLoggedUnknown()
        refuseUnlogged()
        for waiter in node.unconfirmed.refuseAll(of: group) { answerNotLeader(waiter) }
        backlog.removeAll()
        abandonCopies()
        node.isHeartbeatDue = true
    }

    // MARK: The log

    func propose() {
        guard requests.hasUnlogged else { return }
        guard core.canPropose else { return refuseUnlogged() }
        var payloads: [Bytes] = []
        for place in requests.unlogged.indices {
            let batch = requests.unlogged[place]
            let base = clock.issue(UInt32(batch.count), wallClock: node.wallClock)
            payloads.append(requests.takePayload(of: place, base: base))
            guard cluster.options.canary == .hastyAnswers else { continue }
            for (step, waiter) in batch.waiters.enumerated() {
                node.answer(waiter, error: nil, sequencer: base.advanced(by: UInt32(step)))
            }
        }
        step(.propose(payloads))
    }

    func applyCommitted() {
        guard !isFailed, !backlog.isEmpty else { return }
        let entries = backlog
        backlog.removeAll()
        for entry in entries where !isFailed { apply(entry) }
        step(.applied(store.state.applied.index))
        if isLeader, core.canPropose, announcedTerm != core.term {
            announcedTerm = core.term
            node.announce(self)
        }
    }

    private func apply(_ entry: LogEntry) {
        let settlement = requests.settle(LogPosition(index: entry.index, term: entry.term))
        for batch in settlement.unknown { leaveUnknown(batch) }
        for batch in settlement.replaced { refuse(batch) }
        let batch = settlement.applied
        var reads = (batch?.reads ?? [])[...]
        var result = MigrationReplica.Applied()
        cluster.check(.replication) { () throws(Violation) in
            result = try store.apply(entry) { place, store in
                while let read = reads.first, read.place == place {
                    reads.removeFirst()
                    do throws(DatabaseError) {
                        let found = try store.found(by: read.operation)
                        node.answer(read.waiter, error: nil, sequencer: found)
                    } catch {
                        node.answer(read.waiter, error: error)
                    }
                }
            }
        }
        cluster.applied(entry, result, at: self)
        clock.observe(store.state.floor)
        // A former leader logged it, who may not answer any more.
        let isInherited = isLeader && entry.term < core.term
        for (place, outcome) in result.outcomes.enumerated() {
            if let number = outcome.number, (outcome.error?.code).settlesWrite {
                settled.record(number)
                if isInherited { settled.record(outcome.settled, of: number) }
            }
            guard let batch else { continue }
            node.answer(batch.waiters[place], error: outcome.error, sequencer: outcome.sequencer)
        }
        if let verified = result.verified { node.digest(verified, of: self) }
    }

    /// Everything that is applied becomes durable, and the log lets go of it.
    func checkpoint(keepsCopy: Bool) {
        guard !isFailed else { return }
        stored.engine = store
        if keepsCopy { stored.copy = store }
        step(.compact(upTo: store.state.applied.index))
        log.compact(through: core.compacted)
        if stored.log.term(at: core.compacted.index) == core.compacted.term {
            stored.log.compact(through: core.compacted)
        }
    }

    // MARK: Snapshots

    /// A leader's whole state has come.
    func install(_ engine: MigrationReplica, from sender: ReplicaID) {
        let position = engine.state.applied
        guard !isFailed, core.needsSnapshot(at: position) else { return }
        store = engine
        // Tombstones of shards that are owned are not sent.
        store.sweep()
        stored.engine = store
        stored.snapshot = position
        backlog.removeAll { $0.index <= position.index }
        settled = SettledWrites(isWhole: false)
        if log.term(at: position.index) != position.term {
            log.write(Persist(ticket: PersistTicket(0), snapshot: position))
        }
        cluster.report.snapshots += 1
        step(
            .snapshotInstalled(
                position: position, membership: store.state.membership, from: sender))
    }

    // MARK: Ends of requests

    func answerNotLeader(_ waiter: Waiter) {
        if isLeader {
            node.answer(waiter, error: DatabaseError(.unavailable, "cannot take requests now"))
        } else {
            let leader = core.membership.node(of: core.leader) ?? .none
            node.answer(
                waiter, error: DatabaseError(.notLeader, "another replica leads"),
                hint: (core.term, leader))
        }
    }

    private func refuse(_ batch: RequestQueue.Batch) {
        for waiter in batch.waiters { answerNotLeader(waiter) }
        for read in batch.reads { answerNotLeader(read.waiter) }
    }

    private func leaveUnknown(_ batch: RequestQueue.Batch) {
        for waiter in batch.waiters {
            node.answer(waiter, error: DatabaseError(.unknownOutcome, "the leader changed"))
        }
        for read in batch.reads { answerNotLeader(read.waiter) }
    }

    private func refuseUnlogged() { for batch in requests.removeUnlogged() { refuse(batch) } }

    private func leaveLoggedUnknown() {
        orphansUntil = .distantFuture
        for batch in requests.removeLogged() { leaveUnknown(batch) }
    }

    // MARK: Reports

    var description: String {
        "\(id) on \(node.process.name) is \(failure ?? "\(core.role)") in term \(core.term), "
            + "has \(core.lastPosition.index), has committed \(core.commit)"
    }

    func report() -> ReplicaReport {
        let role: ReplicaReport.Role =
            switch core.role {
            case .follower: .follower
            case .preCandidate, .candidate: .candidate
            case .leader: .leader
            case .learner: .learner
            }
        var report = ReplicaReport(
            group: group, replica: id, role: role, state: isFailed ? .failed : .active,
            term: core.term, lastTerm: core.lastPosition.term, lastIndex: core.lastPosition.index,
            commit: core.commit, applied: store.state.applied.index, leader: core.leader,
            isServing: isLeader && core.canPropose, members: isLeader ? members : [])
        report.failure = failure ?? ""
        return report
    }

    private var members: [MemberReport] {
        let membership = store.state.membership
        let progress = core.progress
        return membership.all.map { member in
            let role: MemberReport.Role =
                membership.voters.contains(member)
                ? .voter : membership.outgoing.contains(member) ? .outgoing : .learner
            let match =
                member.replica == id
                ? core.lastPosition.index
                : progress.first { $0.member == member }?.match ?? .none
            return MemberReport(
                replica: member.replica, role: role, match: match, snapshotBytes: nil)
        }
    }

    var silentFollowers: [ReplicaID] {
        guard isLeader else { return [] }
        return core.progress.filter { follower in
            follower.acknowledgedAt.map { now - $0 > Self.answersWithin } ?? true
        }.map(\.member.replica)
    }
}

extension MigrationReplica {
    /// The sequencer that a get finds; `.zero` for none. The records here have no deadlines. Where the shard has moved
    /// on since it came, it is refused like the writes in front of it.
    func found(by operation: Bytes) throws(DatabaseError) -> Sequencer {
        try operation.withRawBytes { (bytes) throws(DatabaseError) in
            var reader = ByteReader(bytes)
            let operation = try ClientOperation(from: &reader)
            return found(try locate(operation.shard, operation.epoch, operation.key).1)
        }
    }

    func found(_ key: Bytes) -> Sequencer {
        guard let version = records[key]?.version, !version.isTombstone else { return .zero }
        return version.sequencer
    }
}

extension MigrationOutcome {
    /// For whoever asks the next leader.
    fileprivate var settled: SettledWrites.Outcome {
        SettledWrites.Outcome(
            error: error, found: previous != .zero, sequencer: sequencer,
            previous: SettledWrites.PreviousRecord(sequencer: previous, value: [0]))
    }
}
