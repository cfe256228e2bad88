import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import SystemdSupport

/// Passes each command of a controller to the replica or part that carries it out, and reports its outcome.
final class CommandRunner {
    private static let notLeader = DatabaseError(
        .notLeader, "this node is not the leader of the group")

    private let services: ReplicaServices
    private let lifecycle: ReplicaLifecycle
    private let quorum: QuorumService
    private var context: NodeContext { services.context }
    private var replicas: GroupReplicas { services.replicas }
    private var controllers: ControllerLinks { services.controllers }

    init(_ services: ReplicaServices, lifecycle: ReplicaLifecycle, quorum: QuorumService) {
        (self.services, self.lifecycle, self.quorum) = (services, lifecycle, quorum)
    }

    /// Carries out a controller's commands. If a controller with a higher term has sent commands before, answers each
    /// with a `.fenced` error instead.
    func receive(_ message: NodeCommands) {
        let term = message.controllerTerm
        guard controllers.accept(term) else {
            for command in message.commands {
                controllers.send(
                    CommandOutcome(
                        id: command.id, controllerTerm: term,
                        error: DatabaseError(
                            .fenced,
                            "stale controller: this node has seen controller term \(controllers.term)"
                        )))
            }
            return
        }
        if let assignments = message.assignments {
            services.backup.capture?.uploader.follow(assignments, interval: message.uploadInterval)
        }
        for command in message.commands {
            let waiter = Waiter(
                slot: Waiter.commandSlot, generation: UInt32(truncatingIfNeeded: term.rawValue),
                token: command.id)
            do throws(DatabaseError) { try perform(command.action, waiter) } catch {
                controllers.finish(waiter, error: error)
            }
        }
    }

    /// Carries out one command. Unless this throws, `waiter` gets the outcome now or later.
    private func perform(_ action: NodeCommand.Action, _ waiter: Waiter) throws(DatabaseError) {
        switch action {
        case .createReplica(let group, let replica):
            try lifecycle.createReplica(group, replica, waiter)
        case .nominate(let group, let replica, let term):
            try step(group, replica, .nominate(term), waiter)
        case .transferLeadership(let group, let target):
            try step(group, nil, .transferLeadership(to: target), waiter)
        case .createShard(let shard, let partitioning):
            let owned = OwnedShard(shard: shard, partitioning: partitioning)
            try propose(.createShard(owned), in: shard.group, waiter)
        case .dropShard(let shard): try propose(.dropShard(shard), in: shard.group, waiter)
        case .shard(let group, .flush(_, _, let term, _)) where replicas[group]?.core.term != term:
            throw DatabaseError(.notLeader, "the group's leader has changed")
        case .shard(let group, let command): try propose(.shard(command), in: group, waiter)
        case .holdCopy(let group, let shard):
            try holdCopy(of: shard, in: group)
            controllers.finish(waiter, error: nil)
        case .pauseSnapshot(let group, let member):
            try leader(of: group, if: \.isLeader).snapshots.hold(for: member)
            controllers.finish(waiter, error: nil)
        case .snapshotSources(let group, let member, let sources):
            if let replica = replicas[group], replica.id == member {
                replica.snapshots.trust(sources)
            }
            controllers.finish(waiter, error: nil)
        case .createLearner(let group, let placement):
            try lifecycle.create(group, placement, Membership.empty, waiter)
        case .addLearner(let group, let placement):
            try change(group, .addLearner(Member(placement)), waiter)
        case .removeLearner(let group, let replica):
            try change(group, .removeLearner(replica), waiter)
        case .replaceVoters(let group, let voters):
            try change(group, .replaceVoters(voters.map { Member($0) }), waiter)
        case .removeReplica(let group, let replica, let reason):
            try lifecycle.remove(group, replica, because: reason, waiter)
        case .reform(let group, let replica, let term, let voters):
            context.log.warning(
                "unsafe quorum recovery: re-forming a group without its majority",
                [LogField("group", group), LogField("replicas", voters.count)])
            try step(group, replica, .reform(voters.map { Member($0) }, term), waiter)
        case .setAside(let group, let replica, let reason):
            lifecycle.setAside(group, replica, because: reason, waiter)
        case .write(let operation): services.intake.carryOut(operation, waiter)
        case .mark(let group):
            let replica = try leader(of: group)
            // The watermark would not advance.
            guard replica.store.firstIncompleteCommit == nil else {
                replica.programs.log.commits.commandTurns.keepForMark(at: context.now)
                throw DatabaseError.locked(replica.store.lockedShards[0])
            }
            replica.programs.log.commits.commandTurns.didLogMark()
            replica.logMark(waiter)
        case .renewPages(let group, let table, let range):
            services.backup.pages?.renew(range, of: table, in: group)
            controllers.finish(waiter, error: nil)
        case .hold(
            let shard, let partitioning, let replica, let placement, let policy, let isFirst):
            try quorum.hold(
                shard, partitioning, replica, placement, policy, isFirst: isFirst, waiter)
        case .restoreQuorumShard(let shard, let replica, let records, let awaited):
            controllers.finish(
                waiter,
                error: quorum.restores.advance(
                    with: shard, replica, from: records, awaited: awaited))
        case .readFrom(let shard, let source):
            controllers.finish(
                waiter,
                error: services.archiveReads.order(
                    shard, from: source, damage: quorum.restores.damage(of: shard))
            )
        case .probeSource(let source, let object):
            services.archiveReads.sources.probe(source, object) { [unowned self] in
                controllers.finish(waiter, error: $0)
            }
        case .listShards(let group):
            let replica = try leader(of: group, if: \.isLeader)
            replica.step(.wake)
            listShards(of: group, until: context.now + replica.core.tuning.leaseDuration, waiter)
        case .checkSplit(let group, let shard):
            try leader(of: group).programs.log.checkSplit(of: shard)
            controllers.finish(waiter, error: nil)
        case .checkHandover(let shard, let epoch, let source, let target):
            // The next entry tells the followers that the fence is committed, sooner than a heartbeat would.
            try? leader(of: source).logMark(nil)
            let deadline = context.now + NodeCommand.handoverCheckTime
            pollHandover(of: shard, at: epoch, from: source, to: target, until: deadline, waiter)
        }
    }

    /// Returns the running replica of a group. Throws `notLeader` unless it satisfies `isFit`.
    private func leader(
        of group: GroupID, if isFit: (GroupReplica) -> Bool = { $0.core.canPropose }
    )
        throws(DatabaseError) -> GroupReplica
    {
        guard let replica = replicas[group], !replica.isFailed, isFit(replica) else {
            throw Self.notLeader
        }
        return replica
    }

    private func step(_ group: GroupID, _ id: ReplicaID?, _ event: Event, _ waiter: Waiter)
        throws(DatabaseError)
    {
        guard let replica = replicas[group], !replica.isFailed, id == nil || replica.id == id else {
            throw DatabaseError(
                .refused, "this node does not have the requested replica of group \(group)")
        }
        switch event {
        case .nominate(let term) where !replica.raft.isPlausible(term),
            .reform(_, let term) where !replica.raft.isPlausible(term):
            throw DatabaseError(.refused, "command rejected: Raft term \(term) is implausibly high")
        default: break
        }
        replica.step(event)
        controllers.finish(waiter, error: nil)
    }

    private func change(_ group: GroupID, _ change: MembershipChange, _ waiter: Waiter)
        throws(DatabaseError)
    {
        let replica = try leader(of: group, if: \.isLeader)
        replica.step(replica.raft.event(for: change, waiter))
    }

    private func holdCopy(of shard: ShardID, in group: GroupID) throws(DatabaseError) {
        // Followers verify too.
        services.maintenance.digests.cancel(shard, of: group)
        let replica = try leader(of: group, if: \.isLeader)
        guard let owned = replica.store.state.shards[shard], owned.isImporting else {
            throw DatabaseError(.refused, "shard \(shard) is not being copied to this node")
        }
        replica.importer.progress.hold(owned)
    }

    private func propose(_ command: LogCommand, in group: GroupID, _ waiter: Waiter)
        throws(DatabaseError)
    {
        let replica = try leader(of: group)
        if let objection = replica.store.state.objection(
            to: command, held: replica.store.stateBytes)
        {
            // A pending command may be an earlier copy of this one, which must then not count as refused.
            throw replica.writes.requests.hasCommands
                ? DatabaseError(.unavailable, "other commands are in progress; try again")
                : objection
        }
        if case .shard(.split(let shard, _, _, _)) = command {
            try replica.programs.log.checkSplit(of: shard)
        }
        try replica.handovers.checkProposal(command)
        try replica.writes.enqueue(command, waiter: waiter)
        replica.programs.log.commits.keepTurns(where: command.needsUnlocked)
    }

    /// Answers `waiter` with the group's shards as soon as its leader has a lease, without which a deposed leader could
    /// report an old state. A group that has just woken gets one within a round trip.
    private func listShards(of group: GroupID, until deadline: Instant, _ waiter: Waiter) {
        if let replica = try? leader(of: group, if: { $0.core.holdsLease(at: context.now) }) {
            let shards = replica.store.state.inventories + replica.store.retained.inventories
            return controllers.finish(waiter, error: nil, shards: shards)
        }
        guard context.now < deadline else {
            return controllers.finish(waiter, error: Self.notLeader)
        }
        context.loop.schedule(after: .milliseconds(10)) { [weak self] in
            self?.listShards(of: group, until: deadline, waiter)
        }
    }

    /// Answers `waiter` with success as soon as this node's replica of `target` can take the shard's records from
    /// `source`. Answers with the error if that is impossible, or still not possible at `deadline`.
    private func pollHandover(
        of shard: ShardID, at epoch: Epoch, from source: GroupID, to target: GroupID,
        until deadline: Instant, _ waiter: Waiter
    ) {
        do throws(DatabaseError) {
            guard let replica = replicas[target], !replica.isFailed else {
                throw DatabaseError(.refused, "this node has no working replica of group \(target)")
            }
            try replica.handovers.check(shard, at: epoch, from: source)
            controllers.finish(waiter, error: nil)
        } catch {
            guard error.code == .unavailable, context.now < deadline else {
                return controllers.finish(waiter, error: error)
            }
            // A follower would otherwise wait for more entries before it applies the fence.
            replicas[source]?.raft.markDirty()
            context.loop.schedule(after: .milliseconds(2)) { [weak self] in
                self?.pollHandover(
                    of: shard, at: epoch, from: source, to: target, until: deadline, waiter)
            }
        }
    }
}

extension Member {
    init(_ placement: Placement) {
        self.init(replica: placement.replica, node: placement.node)
    }
}

extension HostedReplica {
    /// The most up-to-date follower that responds, as the target of a leadership transfer; nil if there is none.
    func bestSuccessor(at now: Instant) -> ReplicaID? {
        core.progress
            .filter { $0.state == .replicate && isResponding($0, at: now) }
            .max { ($0.match, $1.member.replica) < ($1.match, $0.member.replica) }?
            .member.replica
    }

    /// Whether another voter responds, even one that is still catching up.
    func hasSuccessor(at now: Instant) -> Bool { !successors(at: now).isEmpty }

    /// The other voters that respond.
    func successors(at now: Instant) -> [ReplicaID] {
        core.progress.filter { isResponding($0, at: now) }.map(\.member.replica)
    }

    private func isResponding(_ follower: FollowerProgress, at now: Instant) -> Bool {
        core.membership.isVoter(follower.member.replica)
            && follower.silence(at: now).map { $0 < Self.responseTimeMax } ?? false
    }

    /// A follower responds to every heartbeat, so one that is silent for this long counts as unreachable.
    private static var responseTimeMax: Nanoseconds { .milliseconds(500) }
}
