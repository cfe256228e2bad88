// What the simulation sees of replicas, and what must hold after each of their events.

import ControllerCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// What was ever true of a group.
struct GroupTruth {
    var checkers = Checkers()
    /// As the newest entry has left it that any replica applied.
    var newest: MigrationReplica
}

extension WholeCluster {
    func node(_ id: NodeID) -> ClusterNode? { nodes.first { $0.id == id } }

    func check(_ rule: ClusterRule, _ body: () throws(Violation) -> Void) {
        do throws(Violation) { try body() } catch { fail(rule, error.description) }
    }

    private func check(
        _ group: GroupID, _ body: (inout GroupTruth) throws(Violation) -> Void
    ) {
        guard !isPastLost else { return }
        truths.update(group) { truth in
            do throws(Violation) {
                try body(&truth)
            } catch {
                fail(.replication, "group \(group): \(error.description)")
            }
        }
    }

    /// All copies of the metadata went through the same changes.
    func stored(_ event: MetadataEvent) {
        if let known = metadata[event.revision], known != event {
            fail(.metadata, "two controllers have other changes at revision \(event.revision)")
        }
        metadata[event.revision] = event
    }

    /// Whoever writes forms of a level may send them to every node, whose disk must say so before.
    func checkLevels() {
        let written = nodes.map(\.level).max() ?? .first
        for node in nodes where node.id != .none && written > .first {
            guard (node.levels.onDisk.mark ?? .first) < written else { continue }
            fail(.metadata, "\(node.process.name) may get forms of \(written) without a mark")
        }
    }

    // MARK: Replicas

    func created(_ replica: StoredReplica, _ membership: Membership, on node: ClusterNode) {
        if homes[replica.id] != nil {
            fail(.metadata, "replica \(replica.id) was made twice")
        }
        if node.isDiskTight {
            fail(.repair, "replica \(replica.id) is made on a disk that is nearly full")
        }
        homes[replica.id] = node
        if truths[replica.group] == nil {
            truths.set(GroupTruth(newest: replica.engine), for: replica.group)
        }
    }

    /// A controller has it deleted.
    func willRemove(_ replica: HostedReplica) {
        guard !isPastLost, let state = truths[replica.group]?.newest.state, !replica.isFailed,
            state.membership.isVoter(replica.id), !state.shards.elements.isEmpty
        else { return }
        fail(.repair, "replica \(replica.id), a good voter of group \(replica.group), is deleted")
    }

    /// What a controller has stored is in force.
    func observe(_ core: Controller) {
        for retired in core.leftovers.retired.elements
        where core.groups[retired.group]?.record.placements.contains(where: {
            $0.replica == retired.replica
        }) == true {
            fail(.metadata, "the map shows replica \(retired.replica), which is retired")
        }
        for node in core.nodes.elements where node.isHeld && node.replicas > 0 {
            let isEmptied = core.storedOperations.contains {
                !$0.record.isFinished && $0.record.old.node == node.record.id
            }
            if !isEmptied { fail(.repair, "\(node.record.name) is drained, and has replicas") }
        }
    }

    /// Entries are about to be written to a disk.
    func willWrite(_ persist: Persist, _ replica: HostedReplica) {
        guard let first = persist.entries.first else { return }
        var previous = replica.log.term(at: first.index.previous()) ?? .none
        check(replica.group) { (truth) throws(Violation) in
            for entry in persist.entries {
                try truth.checkers.appended(entry, previousTerm: previous, by: replica.id)
                previous = entry.term
            }
        }
    }

    func committed(_ entries: [LogEntry], at replica: HostedReplica) {
        guard !entries.isEmpty else { return }
        check(replica.group) { (truth) throws(Violation) in
            for entry in entries { try truth.checkers.committed(entry, at: replica.id) }
        }
    }

    func applied(
        _ entry: LogEntry, _ result: MigrationReplica.Applied, at replica: HostedReplica
    ) {
        let store = replica.store
        let digest = store.fingerprint
        var isFirst = false
        check(replica.group) { (truth) throws(Violation) in
            isFirst = entry.index > truth.newest.state.applied.index
            try truth.checkers.applied(entry.index, digest: digest, at: replica.id)
            if isFirst { truth.newest = store }
        }
        guard isFirst else { return }
        for outcome in result.outcomes where outcome.error == nil {
            guard var number = outcome.number else { continue }
            if number.leaderTerm != entry.term.rawValue {
                fail(.history, "a write took effect in term \(entry.term): \(number)")
            }
            // It may be sent again to another leader.
            number.leaderTerm = 0
            if !numbers.insert(number).inserted {
                fail(.history, "a write took effect twice: \(number)")
            }
        }
        check(.ownership) { () throws(Violation) in
            for write in result.writes { try history.tookEffect(write, in: replica.group) }
            if isTableThere { try history.check(truths.elements.map(\.newest)) }
        }
    }

    /// After every event of a replica.
    func observe(_ replica: HostedReplica) {
        let (term, commit) = (replica.core.term, replica.core.commit)
        let name = "replica \(replica.id) of group \(replica.group)"
        if term < replica.seen.term || commit < replica.seen.commit {
            fail(.replication, "\(name): term or commit went back")
        }
        if term < replica.stored.promisedTerm {
            fail(.replication, "\(name) forgot a term that it answered in")
        }
        (replica.seen.term, replica.seen.commit) = (term, commit)
        guard replica.core.lastPosition == replica.log.last else {
            return fail(.replication, "\(name): its log is not what it thinks")
        }
        guard replica.isLeader else {
            replica.seen.wasLeader = false
            return
        }
        let isNew = !replica.seen.wasLeader
        replica.seen.wasLeader = true
        check(replica.group) { (truth) throws(Violation) in
            if isNew { try truth.checkers.leads(replica.id, in: term, log: replica.log) }
            truth.checkers.leaderCommitted(commit, in: term)
        }
        guard replica.core.canServeReads(at: replica.node.now) else { return }
        for node in nodes where node !== replica.node {
            if let rival = node.replicas[replica.group], !rival.isFailed,
                rival.core.canServeReads(at: node.now)
            {
                fail(
                    .replication,
                    "\(name) and \(rival.id) serve reads, in \(term) and \(rival.core.term)")
            }
        }
    }

    // MARK: Messages

    func carry(_ message: Message, from replica: HostedReplica, to id: ReplicaID) {
        switch message {
        case .voteResponse(let term, false, true, _):
            check(replica.group) { (truth) throws(Violation) in
                try truth.checkers.voted(replica.id, for: id, in: term)
            }
            replica.stored.promisedTerm = max(replica.stored.promisedTerm, term)
        case .appendResponse(let term, true, _, _):
            replica.stored.promisedTerm = max(replica.stored.promisedTerm, term)
        default: break
        }
        guard let target = homes[id], id != starved else { return }
        trace.add(message)
        let (group, sender) = (replica.group, replica.id)
        post(from: replica.node.process, to: target.process) {
            guard let replica = target.replicas[group], replica.id == id else { return }
            replica.step(.message(from: sender, message))
        }
    }

    /// The sender's state as it is now, slowly.
    func sendSnapshot(from replica: HostedReplica, to id: ReplicaID) {
        let (engine, sender, group) = (replica.store, replica.id, replica.group)
        let source = replica.node
        let life = source.process.life
        func report(_ hasArrived: Bool) {
            later(.milliseconds(1 + networkRandom.below(20)), on: source.process) {
                guard source.process.life == life, let replica = source.replicas[group],
                    replica.id == sender
                else { return }
                replica.step(
                    .snapshotSent(
                        to: id, position: engine.state.applied, succeeded: hasArrived))
            }
        }
        later(.milliseconds(5 + networkRandom.below(isDisturbed ? 300 : 30))) { [self] in
            let isLost =
                isDisturbed && networkRandom.chance(options.lossPermille, in: 1_000)
            guard !isLost, let target = homes[id], target.process.isRunning,
                !isCut(source.process, target.process)
            else { return report(false) }
            later(.zero, on: target.process) {
                if let replica = target.replicas[group], replica.id == id {
                    replica.install(engine, from: sender)
                }
            }
            report(true)
        }
    }

    /// The connections of a node's peers break.
    func lost(_ node: ClusterNode) {
        let id = node.id
        for peer in nodes where peer !== node && peer.process.isUp {
            guard !isCut(node.process, peer.process) else { continue }
            later(.milliseconds(1 + networkRandom.below(20)), on: peer.process) { peer.lost(id) }
        }
    }

    // MARK: Disks

    func diskDelay(_ node: ClusterNode) -> Nanoseconds {
        if time < node.isDiskSlowUntil {
            return .milliseconds(500 + diskRandom.below(2_500))
        }
        return .microseconds(50 + diskRandom.below(isDisturbed ? options.diskMicrosMax : 300))
    }
}
