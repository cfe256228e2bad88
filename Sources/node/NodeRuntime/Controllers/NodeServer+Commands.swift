// What controllers ask of this node.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

extension NodeServer {
    private static let notLeader = DatabaseError(
        .notLeader, "this node is not the leader of the group")

    /// Carries out commands unless a newer controller has spoken.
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
            backup.capture?.uploader.follow(assignments, interval: message.uploadInterval)
        }
        for command in message.commands {
            perform(
                command.action,
                Waiter(
                    slot: Waiter.commandSlot,
                    generation: UInt32(truncatingIfNeeded: term.rawValue),
                    token: command.id))
        }
    }

    private func perform(_ action: NodeCommand.Action, _ waiter: Waiter) {
        switch action {
        case .createReplica(let group, let replica):
            lifecycle.createReplica(group, replica, waiter)
        case .nominate(let group, let replica, let term):
            step(group, replica, .nominate(term), waiter)
        case .transferLeadership(let group, let target):
            step(group, nil, .transferLeadership(to: target), waiter)
        case .createShard(let shard, let partitioning):
            let owned = OwnedShard(shard: shard, partitioning: partitioning)
            propose(.createShard(owned), in: shard.group, waiter)
        case .dropShard(let shard): propose(.dropShard(shard), in: shard.group, waiter)
        case .shard(let group, .flush(_, _, let term, _)) where replicas[group]?.core.term != term:
            controllers.finish(
                waiter, error: DatabaseError(.notLeader, "the group's leader has changed"))
        case .shard(let group, let command): propose(.shard(command), in: group, waiter)
        case .holdCopy(let group, let shard):
            holdCopy(of: shard, in: group, waiter)
        case .holdFill(let group, let member):
            guard let replica = replicas[group], !replica.isFailed, replica.isLeader else {
                return controllers.finish(waiter, error: Self.notLeader)
            }
            replica.snapshots.hold(for: member)
            controllers.finish(waiter, error: nil)
        case .fillFrom(let group, let member, let sources):
            if let replica = replicas[group], replica.id == member {
                replica.snapshots.trust(sources)
            }
            controllers.finish(waiter, error: nil)
        case .createLearner(let group, let placement):
            lifecycle.create(group, placement, Membership.empty, waiter)
        case .addLearner(let group, let placement):
            change(group, .addLearner(Member(placement)), waiter)
        case .removeLearner(let group, let replica):
            change(group, .removeLearner(replica), waiter)
        case .replaceVoters(let group, let voters):
            change(group, .replaceVoters(voters.map { Member($0) }), waiter)
        case .removeReplica(let group, let replica, let reason):
            lifecycle.remove(group, replica, because: reason, waiter)
        case .reform(let group, let replica, let term, let voters):
            log.warning(
                "unsafe quorum recovery: re-forming a group without its majority",
                [LogField("group", group), LogField("replicas", voters.count)])
            step(group, replica, .reform(voters.map { Member($0) }, term), waiter)
        case .setAside(let group, let replica, let reason):
            lifecycle.setAside(group, replica, because: reason, waiter)
        case .write(let operation): intake.carryOut(operation, waiter)
        case .mark(let group): mark(group, waiter)
        case .renewPages(let group, let table, let range):
            backup.pages?.renew(range, of: table, in: group)
            controllers.finish(waiter, error: nil)
        case .hold(
            let shard, let partitioning, let replica, let placement, let policy, let isFirst):
            quorum.hold(shard, partitioning, replica, placement, policy, isFirst: isFirst, waiter)
        case .refill(let shard, let replica, let records, let awaited):
            controllers.finish(
                waiter,
                error: quorum.restores.advance(
                    with: shard, replica, from: records, awaited: awaited))
        case .readFrom(let shard, let source):
            controllers.finish(
                waiter,
                error: archiveReads.order(
                    shard, from: source, damage: quorum.restores.damage(of: shard))
            )
        case .probeSource(let source, let object):
            archiveReads.sources.probe(source, object) { [unowned self] in
                controllers.finish(waiter, error: $0)
            }
        case .tellShards(let group): tellShards(of: group, waiter)
        case .checkSplit(let group, let shard): checkSplit(of: shard, in: group, waiter)
        case .checkHandover(let shard, let epoch, let source, let target):
            checkHandover(of: shard, at: epoch, from: source, to: target, waiter)
        }
    }

    private func step(_ group: GroupID, _ id: ReplicaID?, _ event: Event, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, id == nil || replica.id == id
        else {
            controllers.finish(
                waiter,
                error: DatabaseError(
                    .refused, "this node does not have the requested replica of group \(group)"))
            return
        }
        switch event {
        case .nominate(let term) where !replica.isPlausible(term),
            .reform(_, let term) where !replica.isPlausible(term):
            controllers.finish(
                waiter,
                error: DatabaseError(
                    .refused, "command rejected: Raft term \(term) is implausibly high"))
            return
        default: break
        }
        replica.step(event)
        controllers.finish(waiter, error: nil)
    }

    private func mark(_ group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, replica.core.canPropose else {
            return controllers.finish(waiter, error: Self.notLeader)
        }
        replica.logMark(waiter)
    }

    /// Under its lease: a leader that was deposed unawares would tell of the past.
    private func tellShards(of group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, replica.core.canServeReads(at: now)
        else {
            return controllers.finish(waiter, error: Self.notLeader)
        }
        controllers.finish(waiter, error: nil, shards: replica.store.state.inventories)
    }

    private func checkSplit(of shard: ShardID, in group: GroupID, _ waiter: Waiter) {
        do throws(DatabaseError) {
            guard let replica = replicas[group], !replica.isFailed, replica.core.canPropose else {
                throw Self.notLeader
            }
            try replica.programs.splitCheck.check(shard, of: replica)
            controllers.finish(waiter, error: nil)
        } catch {
            controllers.finish(waiter, error: error)
        }
    }

    private func change(_ group: GroupID, _ change: MembershipChange, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, replica.isLeader else {
            return controllers.finish(waiter, error: Self.notLeader)
        }
        replica.changeMembership(change, waiter)
    }

    private func holdCopy(of shard: ShardID, in group: GroupID, _ waiter: Waiter) {
        // Followers verify too.
        maintenance.digests.cancel(shard, of: group)
        guard let replica = replicas[group], !replica.isFailed, replica.isLeader else {
            return controllers.finish(waiter, error: Self.notLeader)
        }
        guard let owned = replica.store.state.shards[shard], owned.isImporting else {
            controllers.finish(
                waiter,
                error: DatabaseError(.refused, "shard \(shard) is not being copied to this node"))
            return
        }
        replica.importProgress.hold(owned)
        controllers.finish(waiter, error: nil)
    }

    private func propose(_ command: LogCommand, in group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed,
            replica.core.canPropose
        else {
            return responder.reply(waiter, error: Self.notLeader)
        }
        do throws(DatabaseError) {
            if let objection = replica.store.state.objection(
                to: command, held: replica.store.stateBytes)
            {
                // One before it may be the same, sent again: then it is carried out, and was not refused.
                throw replica.requests.hasCommands
                    ? DatabaseError(.unavailable, "other commands are in progress; try again")
                    : objection
            }
            if case .shard(.split(let shard, _, _, _)) = command {
                try replica.programs.splitCheck.check(shard, of: replica)
            }
            try replica.handovers.checkProposal(command)
            try replica.enqueue(command, waiter: waiter)
        } catch {
            responder.reply(waiter, error: error)
        }
    }

}

extension Member {
    init(_ placement: Placement) {
        self.init(replica: placement.replica, node: placement.node)
    }
}

extension HostedReplica {
    /// The follower that is furthest, to hand the leadership to; nil when none follows closely. One
    /// that does not answer would only keep the group from working.
    func bestSuccessor(at now: Instant) -> ReplicaID? {
        core.progress
            .filter { $0.state == .replicate && isAnswering($0, at: now) }
            .max { ($0.match, $1.member.replica) < ($1.match, $0.member.replica) }?
            .member.replica
    }

    /// Whether a voter answers, which follows closely or may come to.
    func hasSuccessor(at now: Instant) -> Bool { !successors(at: now).isEmpty }

    /// The other voters that respond.
    func successors(at now: Instant) -> [ReplicaID] {
        core.progress.filter { isAnswering($0, at: now) }.map(\.member.replica)
    }

    private func isAnswering(_ follower: FollowerProgress, at now: Instant) -> Bool {
        core.membership.isVoter(follower.member.replica)
            && follower.acknowledgedAt.map { now - $0 < Self.answersWithin } ?? false
    }

    /// Followers answer each heartbeat.
    private static var answersWithin: Nanoseconds { .milliseconds(500) }
}
