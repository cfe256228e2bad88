// The rules that a single replica must keep. Breaking one harms clients only when several faults meet, which few runs
// have; the breach itself shows at once.

import KVBase
import ReplicationCore

/// What a node has told others, as the simulation remembers it over crashes.
struct Conduct {
    /// To the leader whose heartbeat it accepted last; `until` is by its own clock.
    var promise: (to: ReplicaID, term: Term, until: Instant)?
    /// In which it has told another one to take over.
    var handedOver = Term.none
    /// Its newest requests for votes. For look-up only.
    var candidacies: [Term: (last: LogPosition, leaseReleased: Bool)] = [:]
    /// The end of its log when its engine was put back.
    var heldBefore = LogPosition()
    /// When something of each other one has last reached it, in true time. For look-up only.
    var heard: [ReplicaID: UInt64] = [:]
}

extension Simulation {
    /// Call with the effects of one input. `commit`: before it, if the node led then.
    func checkConduct(
        of node: SimulatedNode, after input: NodeInput, commit: LogIndex?
    ) throws(Violation) {
        switch input {
        case .event(.message(let from, _)), .event(.snapshotInstalled(_, _, let from)):
            node.conduct.heard[from] = time
        default: break
        }
        // Canaries are there to show that the other checks can fail.
        guard options.canary == nil, let replica = node.replica else { return }
        let now = node.localTime(time)
        // Once a later term has a leader, no lease rests on the promise.
        if case .event(.message(_, .heartbeat(let term, _, _, _, _, _))) = input,
            let promise = node.conduct.promise, term > promise.term
        {
            node.conduct.promise = nil
        }
        for (to, message) in effects.messages {
            switch (message, input) {
            case (
                .heartbeatResponse(let term, true, let answered, _, _, _),
                .event(.message(to, .heartbeat(_, _, let sentAt, _, _, let isBrief)))
            ) where answered == sentAt:
                node.conduct.promise = (
                    to, term, now + options.tuning.promiseDuration(isBrief: isBrief)
                )
            case (.timeoutNow(let term), _): node.conduct.handedOver = term
            case (.voteRequest(let term, let last, false, let leaseReleased), _):
                node.conduct.candidacies[term] = (last, leaseReleased)
                try checkVote(of: node, for: node, in: term)
            case (.voteResponse(let term, false, true, _), _):
                try checkVote(of: node, for: self.node(to), in: term)
            default: break
            }
        }
        guard replica.role == .leader else { return }
        if node.conduct.handedOver == replica.term, replica.holdsLease(at: now) {
            throw Violation(description: "\(node.id) has handed over, and serves reads")
        }
        // A late snapshot is of what others have committed.
        if case .event(.snapshotInstalled) = input { return }
        if let commit, replica.commit > commit { try checkCommit(of: node, replica) }
        if case .change = input, !effects.persists.isEmpty,
            node.log.term(at: replica.commit) != replica.term
        {
            throw Violation(
                description: "\(node.id) changes members before it has committed in its term")
        }
    }

    private func checkVote(
        of voter: SimulatedNode, for candidate: SimulatedNode, in term: Term
    ) throws(Violation) {
        guard let asked = candidate.conduct.candidacies[term] else {
            throw Violation(description: "\(voter.id) votes for \(candidate.id), who did not ask")
        }
        if let promise = voter.conduct.promise, promise.term < term, promise.to != candidate.id,
            voter.localTime(time) < promise.until, !asked.leaseReleased
        {
            throw Violation(
                description:
                    "\(voter.id) votes for \(candidate.id) against its promise to \(promise.to)")
        }
        let held = voter.conduct.heldBefore
        if voter.isPutBack, (asked.last.term, asked.last.index) < (held.term, held.index) {
            throw Violation(
                description: "\(voter.id) votes for \(candidate.id), who lacks what it had itself")
        }
    }

    /// Most voters have heard of the leader since the read came.
    func checkConfirmation(of read: WaitingRead, at node: SimulatedNode) throws(Violation) {
        guard let membership = node.replica?.membership else { return }
        for voters in [membership.voters, membership.outgoing] where !voters.isEmpty {
            let witnesses = voters.map { self.node($0.replica) }.count {
                $0 === node || $0.conduct.heard[node.id] ?? 0 >= read.came
            }
            guard witnesses <= voters.count / 2 else { continue }
            throw Violation(description: "\(node.id) confirms a read without a majority")
        }
    }

    /// Only entries of its own term, only those on the disks of most voters, and none behind a read that waits.
    private func checkCommit(of node: SimulatedNode, _ replica: Replica) throws(Violation) {
        let commit = replica.commit
        if node.reads.contains(where: { $0.last < commit }) {
            throw Violation(description: "\(node.id) commits a write while an earlier read waits")
        }
        guard node.log.term(at: commit) == replica.term else {
            throw Violation(description: "\(node.id) commits \(commit), of an earlier term")
        }
        for voters in [replica.membership.voters, replica.membership.outgoing]
        where !voters.isEmpty {
            let holders = voters.map { self.node($0.replica) }.count {
                $0.disk.term(at: commit) == replica.term
                    || max($0.durableMachine.position.index, $0.conduct.heldBefore.index) >= commit
            }
            guard holders <= voters.count / 2 else { continue }
            throw Violation(
                description:
                    "\(node.id) commits \(commit), which \(holders) of \(voters.count) voters have")
        }
    }
}
