// How simulated nodes execute or reject the controller's commands.

import KVBase
import ShardCore

extension Fleet {
    /// Returns whether the node accepts a batch of commands, and records the batch's controller term if so. It refuses
    /// a batch from an older term than it has already seen.
    public mutating func accept(_ batch: NodeCommands, on node: Int) -> Bool {
        guard batch.controllerTerm >= nodes[node].seenControllerTerm else { return false }
        nodes[node].seenControllerTerm = batch.controllerTerm
        return true
    }

    public mutating func execute(_ command: NodeCommand, on node: Int) -> CommandOutcome {
        var outcome = CommandOutcome(
            id: command.id, controllerTerm: nodes[node].seenControllerTerm, error: nil)
        do throws(DatabaseError) {
            try execute(command.action, on: node)
            if case .shard(let group, .fence) = command.action {
                outcome.floor = groups[group]?.sequencer ?? .zero
            }
        } catch {
            outcome.error = error
        }
        return outcome
    }

    private mutating func execute(_ action: NodeCommand.Action, on node: Int) throws(DatabaseError)
    {
        switch action {
        case .createReplica(let group, let replica):
            if group.isRaftGroup, groups[group.id] == nil {
                groups.set(SimulatedGroup(group.id, voters: group.placements), for: group.id)
            }
            let disk = group.placements.first { $0.replica == replica }?.disk ?? 0
            try nodes[node].create(SimulatedReplica(replica, of: group, disk: disk))
        case .createLearner(let group, let placement):
            try nodes[node].create(
                SimulatedReplica(placement.replica, of: group, disk: placement.disk))
        case .removeReplica(let id, let replica, _): try remove(replica, of: id, from: node)
        case .addLearner(let id, let placement):
            let group = try writableGroup(id, on: node)
            try group.requireNonVoter(placement.replica)
            guard group.learner(placement.replica) == nil else { return }
            let copy = startCopy(traffic?.bytes(of: id) ?? 0, at: timings?.replica)
            groups.update(id) { $0.learners.append(.init(place: placement, copy: copy)) }
        case .removeLearner(let id, let replica):
            try writableGroup(id, on: node).requireNonVoter(replica)
            groups.update(id) { $0.learners.removeAll { $0.place.replica == replica } }
        case .replaceVoters(let id, let voters): try replaceVoters(of: id, with: voters, on: node)
        case .nominate(let id, let replica, let term):
            try nominate(replica, of: id, term: term, on: node)
        case .transferLeadership(let id, let replica): try transfer(id, to: replica, from: node)
        case .reform(let id, let replica, let term, let voters):
            guard let group = groups[id], leader(of: group, seenFrom: node) == .none else { return }
            groups.update(id) { ($0.voters, $0.learners) = (voters, []) }
            try elect(replica, of: id, term: term, on: node)
        case .createShard(let shard, _): _ = try ledGroup(shard.group, on: node)
        case .dropShard(let shard):
            guard nodes[node].replica(of: shard.group)?.isRaftGroup != false else { return }
            _ = try ledGroup(shard.group, on: node)
            groups.update(shard.group) {
                $0.imports.removeAll { $0.shard.id == shard.id && $0.shard.epoch <= shard.epoch }
            }
        case .shard(let id, let command):
            _ = try writableGroup(id, on: node)
            groups.update(id) { $0.append() }
            apply(command, in: id)
        case .mark(let id): try mark(id, on: node)
        case .checkHandover(_, _, let source, let target):
            guard let from = nodes[node].replica(of: source),
                let to = nodes[node].replica(of: target),
                from.disk == to.disk
            else {
                throw DatabaseError(.refused, "groups \(source) and \(target) share no disk here")
            }
        // These concern records, quorum tables, backups and throttling, which are not modelled.
        case .holdCopy, .setAside, .write, .renewPages, .hold, .restoreQuorumShard, .listShards,
            .pauseSnapshot,
            .snapshotSources, .readFrom, .probeSource, .checkSplit:
            break
        }
    }

    // MARK: Members

    private mutating func remove(
        _ replica: ReplicaID, of id: GroupID, from node: Int
    ) throws(DatabaseError) {
        if let group = groups[id], group.leaderNode == node {
            guard group.voters.count == 1 || !hasMajority(id) else {
                throw DatabaseError(.refused, "the node still leads group \(id)")
            }
            if group.leader == replica { clearLeader(of: id) }
        }
        nodes[node].remove(replica)
    }

    /// Replaces the group's voters. In the model, a membership change commits at once or not at all.
    private mutating func replaceVoters(
        of id: GroupID, with voters: [Placement], on node: Int
    ) throws(DatabaseError) {
        let group = try writableGroup(id, on: node)
        for voter in voters where !group.hasData(voter.replica, now: now) {
            throw DatabaseError(.refused, "replica \(voter.replica) is unknown or behind")
        }
        guard hasMajority(id, of: voters) else {
            throw DatabaseError(.refused, "the change would leave group \(id) without a quorum")
        }
        groups.update(id) { group in
            group.voters = voters
            group.learners.removeAll { learner in
                voters.contains { $0.replica == learner.place.replica }
            }
        }
        if !voters.contains(where: { $0.replica == group.leader }) { handOver(id) }
    }

    // MARK: The log

    private mutating func mark(_ id: GroupID, on node: Int) throws(DatabaseError) {
        guard nodes[node].replica(of: id)?.isRaftGroup != false else { return }
        for member in try writableGroup(id, on: node).members {
            guard let host = indexOfNode[member.node], !nodes[host].isDeaf else { continue }
            nodes[host].updateReplica(of: id) { $0.log.lastIndex = $0.log.lastIndex.next() }
        }
    }

    /// Simulates the effects of a shard command that the group has committed, such as starting or ending a shard copy,
    /// or computing digests.
    mutating func apply(_ command: ShardCommand, in id: GroupID) {
        guard let group = groups[id] else { return }
        traffic?.apply(command)
        switch command {
        case .activate(let shard, _, let source, _):
            guard source != .none, !group.isImporting(shard) else { return }
            let copy = startCopy(
                traffic?.bytes(of: shard.id) ?? 0, at: timings?.shard, receivers: group.voters.count
            )
            groups.update(id) { $0.startImport(of: shard, copy) }
        case .restore(let shard, _, _):
            // There is no backup to read, so only the driver can advance this copy.
            groups.update(id) { $0.startImport(of: shard, .stalled) }
        case .finish(let shard, _), .fence(let shard, _, _):
            groups.update(id) { $0.imports.removeAll { $0.shard.id == shard } }
        case .adopt(let shard, _, _):
            groups.update(id) { group in
                group.imports.removeAll {
                    $0.shard.table == shard.table && $0.shard.range.overlaps(shard.range)
                }
            }
        case .verify(let shard, let epoch), .inspect(let shard, let epoch):
            guard timings != nil else { return }
            for (node, var digest) in digests(of: shard, epoch, in: id) {
                if case .inspect = command { digest.collections = CollectionReport() }
                nodes[node].updateReplica(of: id) { $0.add(digest) }
            }
        case .split, .merge, .advance, .release, .takeOver, .releaseHandedOver, .decline,
            .raiseEpoch, .flush:
            break
        }
    }

    /// Returns the simulated digest of the shard that each running member computes at the group's last entry, ordered
    /// by node index.
    func digests(
        of shard: ShardID, _ epoch: Epoch, in id: GroupID
    ) -> [(node: Int, digest: ShardDigest)] {
        guard let group = groups[id] else { return [] }
        return group.members.compactMap { locate($0, of: id) }.sorted(by: <).map { node, slot in
            let digest = ShardDigest(
                group: id, replica: nodes[node].replicas[slot].id, shard: shard, epoch: epoch,
                index: group.index, digest: 7, records: traffic?.records(of: shard) ?? 0,
                floor: group.sequencer)
            return (node, digest)
        }
    }
}
