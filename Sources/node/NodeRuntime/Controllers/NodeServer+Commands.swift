// What controllers ask of this node.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

extension NodeServer {
    /// Carries out commands unless a newer controller has spoken.
    func receive(_ message: NodeCommands) {
        let term = message.controllerTerm
        guard controllers.accept(term) else {
            for command in message.commands {
                controllers.tell(
                    CommandOutcome(
                        id: command.id, controllerTerm: term,
                        error: DatabaseError(
                            .fenced,
                            "stale controller: this node has seen controller term \(controllers.term)"
                        )))
            }
            return
        }
        if let duties = message.duties {
            capture?.keeper.follow(duties, interval: message.uploadInterval)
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

    func finishCommand(
        _ waiter: Waiter, error: DatabaseError?, floor: Sequencer = .zero,
        shards: [ShardHolding]? = nil
    ) {
        guard waiter.slot == Waiter.commandSlot else { return }
        controllers.tell(
            CommandOutcome(
                id: waiter.token, controllerTerm: Term(UInt64(waiter.generation)), error: error,
                floor: floor, shards: shards))
        controllers.reportSoon()
    }

    private func perform(_ action: NodeCommand.Action, _ waiter: Waiter) {
        switch action {
        case .createReplica(let group, let replica):
            createReplica(group, replica, waiter)
        case .nominate(let group, let replica, let term):
            step(group, replica, .nominate(term), waiter)
        case .transferLeadership(let group, let target):
            step(group, nil, .transferLeadership(to: target), waiter)
        case .createShard(let shard, let partitioning):
            let owned = OwnedShard(shard: shard, partitioning: partitioning)
            propose(.createShard(owned), in: shard.group, waiter)
        case .dropShard(let shard): propose(.dropShard(shard), in: shard.group, waiter)
        case .shard(let group, .flush(_, _, let term, _)) where replicas[group]?.core.term != term:
            finishCommand(
                waiter, error: DatabaseError(.notLeader, "the group's leader has changed"))
        case .shard(let group, let command): propose(.shard(command), in: group, waiter)
        case .holdCopy(let group, let shard):
            holdCopy(of: shard, in: group, waiter)
        case .holdFill(let group, let member):
            guard let replica = replicas[group], !replica.isFailed, replica.isLeader else {
                return finishCommand(
                    waiter,
                    error: DatabaseError(.notLeader, "this node is not the leader of the group"))
            }
            replica.fills.hold(for: member)
            finishCommand(waiter, error: nil)
        case .fillFrom(let group, let member, let sources):
            if let replica = replicas[group], replica.id == member { replica.fills.trust(sources) }
            finishCommand(waiter, error: nil)
        case .createLearner(let group, let placement):
            create(group, placement, Membership.empty, waiter)
        case .addLearner(let group, let placement):
            change(group, .addLearner(Member(placement)), waiter)
        case .removeLearner(let group, let replica):
            change(group, .removeLearner(replica), waiter)
        case .replaceVoters(let group, let voters):
            change(group, .replaceVoters(voters.map { Member($0) }), waiter)
        case .removeReplica(let group, let replica, let reason):
            remove(group, replica, because: reason, waiter)
        case .reform(let group, let replica, let term, let voters):
            log.warning(
                "unsafe quorum recovery: re-forming a group without its majority",
                [LogField("group", group), LogField("replicas", voters.count)])
            step(group, replica, .reform(voters.map { Member($0) }, term), waiter)
        case .setAside(let group, let replica, let reason):
            setAside(group, replica, because: reason, waiter)
        case .write(let operation): carryOut(operation, waiter)
        case .mark(let group): mark(group, waiter)
        case .renewPages(let group, let table, let range):
            pages?.renew(range, of: table, in: group)
            finishCommand(waiter, error: nil)
        case .hold(
            let shard, let partitioning, let replica, let placement, let terms, let isFirst):
            hold(shard, partitioning, replica, placement, terms, isFirst: isFirst, waiter)
        case .refill(let shard, let replica, let records, let awaited):
            finishCommand(
                waiter, error: refills.goOn(with: shard, replica, from: records, awaited: awaited))
        case .readFrom(let shard, let source):
            finishCommand(waiter, error: restores.order(shard, from: source))
        case .probeSource(let source, let object):
            restores.sources.probe(source, object) { [unowned self] in
                finishCommand(waiter, error: $0)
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
            finishCommand(
                waiter,
                error: DatabaseError(
                    .refused, "this node does not have the requested replica of group \(group)"))
            return
        }
        switch event {
        case .nominate(let term) where !replica.isPlausible(term),
            .reform(_, let term) where !replica.isPlausible(term):
            finishCommand(
                waiter,
                error: DatabaseError(
                    .refused, "command rejected: Raft term \(term) is implausibly high"))
            return
        default: break
        }
        replica.step(event)
        finishCommand(waiter, error: nil)
    }

    private func mark(_ group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, replica.core.canPropose else {
            finishCommand(
                waiter, error: DatabaseError(.notLeader, "this node is not the leader of the group")
            )
            return
        }
        replica.logMark(waiter)
    }

    /// Under its lease: a leader that was deposed unawares would tell of the past.
    private func tellShards(of group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, replica.core.canServeReads(at: now)
        else {
            return finishCommand(
                waiter, error: DatabaseError(.notLeader, "this node is not the leader of the group")
            )
        }
        finishCommand(waiter, error: nil, shards: replica.store.state.holdings)
    }

    private func checkSplit(of shard: ShardID, in group: GroupID, _ waiter: Waiter) {
        do throws(DatabaseError) {
            guard let replica = replicas[group], !replica.isFailed, replica.core.canPropose else {
                throw DatabaseError(.notLeader, "this node is not the leader of the group")
            }
            try replica.programs.splitCheck.check(shard, of: replica)
            finishCommand(waiter, error: nil)
        } catch {
            finishCommand(waiter, error: error)
        }
    }

    private func change(_ group: GroupID, _ change: MembershipChange, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, replica.isLeader else {
            finishCommand(
                waiter, error: DatabaseError(.notLeader, "this node is not the leader of the group")
            )
            return
        }
        replica.changeMembership(change, waiter)
    }

    private func holdCopy(of shard: ShardID, in group: GroupID, _ waiter: Waiter) {
        // Followers verify too.
        digests.cancel(shard, of: group)
        guard let replica = replicas[group], !replica.isFailed, replica.isLeader else {
            finishCommand(
                waiter, error: DatabaseError(.notLeader, "this node is not the leader of the group")
            )
            return
        }
        guard replica.store.state.shards[shard]?.isImporting == true else {
            finishCommand(
                waiter,
                error: DatabaseError(.refused, "shard \(shard) is not being copied to this node"))
            return
        }
        replica.holdCopy(of: shard)
        finishCommand(waiter, error: nil)
    }

    private func propose(_ command: LogCommand, in group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed,
            replica.core.canPropose
        else {
            answer(
                waiter, error: DatabaseError(.notLeader, "this node is not the leader of the group")
            )
            return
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
            answer(waiter, error: error)
        }
    }

    // MARK: Creating replicas

    /// A replica of a new group, whose members are known from the start.
    private func createReplica(_ group: Group, _ id: ReplicaID, _ waiter: Waiter) {
        guard let placement = group.placements.first(where: { $0.replica == id }) else {
            finishCommand(
                waiter, error: DatabaseError(.refused, "replica \(id) is not assigned to this node")
            )
            return
        }
        // To log and engine a replica that follows no leader is a group of its own.
        let members = group.isLed ? group.placements : [placement]
        create(group, placement, Membership(voters: members.map { Member($0) }), waiter)
    }

    /// Engine first, then log, each durable, then the replica exists. A crash in between leaves
    /// something that recovery discards and the controller's repetition replaces.
    private func create(
        _ group: Group, _ placement: Placement, _ membership: Membership, _ waiter: Waiter
    ) {
        let id = placement.replica
        if let present = replicas[group.id] {
            guard present.id == id || !present.isFailed else {
                // The new one takes its place; the controller repeats.
                return giveWay(present)
            }
            finishCommand(
                waiter,
                error: present.id == id
                    ? nil
                    : DatabaseError(
                        .refused, "group \(group.id) already has replica \(present.id) on this node"
                    ))
            return
        }
        guard !creating.contains(group.id) else { return }
        guard placement.node == cluster.node,
            settings.dataDirectories.indices.contains(Int(placement.disk))
        else {
            finishCommand(
                waiter, error: DatabaseError(.refused, "replica \(id) is not assigned to this node")
            )
            return
        }
        guard let disk = disks.first(where: { $0.index == Int(placement.disk) }),
            disk.failure == nil
        else {
            let path = settings.dataDirectories[Int(placement.disk)]
            finishCommand(waiter, error: DatabaseError(.storageFailed, "disk \(path) failed"))
            return
        }
        guard !wasRemoved(group.id, id) else {
            finishCommand(
                waiter,
                error: DatabaseError(
                    .fenced, "replica \(id) of group \(group.id) was removed from this node"))
            return
        }
        let engine = disk.engine(group.engine)
        let storeID = disk.allocateStore()
        let store = ReplicaStore(
            group.id, id, StoreContents(id: storeID, state: GroupState(membership: membership)),
            in: engine, group.engine, changes: changes,
            ranges: group.isLed ? nil : RangeStore(storeID, in: engine))
        do throws(DatabaseError) {
            try store.create()
        } catch {
            return disk.report(error)
        }
        creating.append(group.id)
        let replica = GroupReplica(
            node: self, disk: disk, store: store,
            restored: RestoredState(
                hardState: HardState(), applied: LogPosition(), membership: membership,
                entries: [], compacted: LogPosition()),
            seed: random.next(), now: now)
        disk.checkpoint(store.engine) { [unowned self] in
            disk.stageCreation(group.id, id) { [unowned self] in
                creating.removeAll { $0 == group.id }
                add(replica)
                observer?.didCreate(replica)
                log.notice(
                    "replica created", [LogField("group", group.id), LogField("replica", id)])
                finishCommand(waiter, error: nil)
            }
        }
    }
}

extension Member {
    init(_ placement: Placement) {
        self.init(replica: placement.replica, node: placement.node)
    }
}

extension GroupReplica {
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
    private static let answersWithin = Nanoseconds.milliseconds(500)
}
