// What controllers ask of a node: as in NodeRuntime.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

extension ClusterNode {
    /// Unless a newer controller has spoken.
    func receive(_ commands: NodeCommands) {
        let term = commands.controllerTerm
        let isObeyed = term >= controllerTerm
        controllerTerm = max(controllerTerm, term)
        for command in commands.commands {
            let waiter = Waiter(
                slot: Waiter.commandSlot, generation: UInt32(truncatingIfNeeded: term.rawValue),
                token: command.id)
            guard isObeyed else {
                answer(waiter, error: DatabaseError(.fenced, "a newer controller was seen"))
                continue
            }
            perform(command.action, waiter)
        }
    }

    private func perform(_ action: NodeCommand.Action, _ waiter: Waiter) {
        switch action {
        case .createReplica(let group, let replica):
            guard let place = group.placements.first(where: { $0.replica == replica }) else {
                return refuse(waiter, "the replica is not placed here")
            }
            let members = group.placements.map { Member(replica: $0.replica, node: $0.node) }
            create(group, place, Membership(voters: members), waiter)
        case .createLearner(let group, let placement): create(group, placement, .empty, waiter)
        case .nominate(let group, let replica, let term):
            step(group, replica, .nominate(term), waiter)
        case .transferLeadership(let group, let target):
            step(group, nil, .transferLeadership(to: target), waiter)
        case .createShard(let shard, let partitioning):
            let owned = OwnedShard(shard: shard, partitioning: partitioning)
            propose(.createShard(owned), in: shard.group, waiter)
        case .dropShard(let shard): propose(.dropShard(shard), in: shard.group, waiter)
        case .shard(let group, let command): propose(.shard(command), in: group, waiter)
        case .holdCopy(let group, let shard):
            guard let replica = leader(of: group, waiter) else { return }
            replica.holdCopy(of: shard)
            answer(waiter, error: nil)
        case .addLearner(let group, let place):
            change(group, .addLearner(Member(replica: place.replica, node: place.node)), waiter)
        case .removeLearner(let group, let replica): change(group, .removeLearner(replica), waiter)
        case .replaceVoters(let group, let voters):
            let members = voters.map { Member(replica: $0.replica, node: $0.node) }
            change(group, .replaceVoters(members), waiter)
        case .removeReplica(let group, let replica, _): remove(group, replica, waiter)
        case .reform(let group, let replica, let term, let voters):
            let members = voters.map { Member(replica: $0.replica, node: $0.node) }
            step(group, replica, .reform(members, term), waiter)
        case .tellShards(let group):
            guard let replica = leader(of: group, waiter) else { return }
            guard replica.core.canServeReads(at: now) else { return refuse(waiter, "no lease") }
            answer(waiter, error: nil)
            let shards = replica.store.state.holdings
            outcomes[outcomes.count - 1].shards = shards
            cluster.firstTold[group] = cluster.firstTold[group] ?? shards
        case .setAside, .write, .mark, .renewPages, .hold, .refill, .holdFill, .fillFrom, .readFrom,
            .probeSource:
            refuse(waiter, "not part of this simulation")
        }
    }

    private func refuse(_ waiter: Waiter, _ reason: String) {
        answer(waiter, error: DatabaseError(.refused, reason))
    }

    /// Nil when it does not lead, and whoever waits was told.
    private func leader(of group: GroupID, _ waiter: Waiter) -> HostedReplica? {
        if let replica = replicas[group], !replica.isFailed, replica.isLeader { return replica }
        answer(waiter, error: DatabaseError(.notLeader, "not the leader"))
        return nil
    }

    private func step(_ group: GroupID, _ id: ReplicaID?, _ event: Event, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, id == nil || replica.id == id
        else { return refuse(waiter, "no such replica here") }
        replica.step(event)
        answer(waiter, error: nil)
    }

    private func change(_ group: GroupID, _ change: MembershipChange, _ waiter: Waiter) {
        leader(of: group, waiter)?.changeMembership(change, waiter)
    }

    private func propose(_ command: LogCommand, in group: GroupID, _ waiter: Waiter) {
        guard let replica = replicas[group], !replica.isFailed, replica.core.canPropose else {
            return answer(waiter, error: DatabaseError(.notLeader, "not the leader"))
        }
        do throws(DatabaseError) {
            let bytes = try command.encoded(for: group, at: level)
            try bytes.withRawBytes { (bytes) throws(DatabaseError) in
                try replica.enqueue(bytes, nil, waiter)
            }
        } catch {
            answer(waiter, error: error)
        }
    }

    private func create(
        _ group: Group, _ place: Placement, _ membership: Membership, _ waiter: Waiter
    ) {
        guard !creating.contains(group.id) else { return }
        if let present = replicas[group.id] {
            if present.id == place.replica { return answer(waiter, error: nil) }
            // One that has failed makes room; the controller repeats.
            return present.isFailed
                ? remove(group.id, .noOne) : refuse(waiter, "another replica is here")
        }
        guard !buried.contains(place.replica) else {
            return answer(waiter, error: DatabaseError(.fenced, "the replica was removed"))
        }
        create(group, place.replica, membership, waiter)
    }

    private func remove(_ group: GroupID, _ id: ReplicaID, _ waiter: Waiter) {
        guard !creating.contains(group) else { return }
        guard let replica = replicas[group], replica.id == id else {
            bury(id)
            return answer(waiter, error: nil)
        }
        guard !replica.isLeader || replica.isFailed || replica.core.membership.all.count == 1
        else { return refuse(waiter, "it still leads") }
        remove(group, waiter)
    }
}
