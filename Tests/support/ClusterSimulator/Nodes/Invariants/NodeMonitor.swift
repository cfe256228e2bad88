// Observes one incarnation of a node: checks what is local to it, and passes the rest to `ReplicaInvariants`.

import KVBase
import NodeCore
import ReplicationCore

@testable import NodeRuntime

final class NodeMonitor: NodeObserver {
    private struct Request: Hashable {
        var session: UInt32
        var token: UInt32

        init(_ waiter: Waiter) {
            (session, token) = (waiter.generation, UInt32(truncatingIfNeeded: waiter.token))
        }
    }

    private unowned let node: SimulatedNode
    private let invariants: ReplicaInvariants
    private let recorder: Recorder
    private var seen: [ReplicaID: (term: Term, commit: LogIndex, isLeader: Bool)] = [:]
    private var unanswered: [Request: Waiter] = [:]
    private var stranded: Set<ReplicaID> = []
    private var formatVersion = FormatVersion.lowest

    init(_ node: SimulatedNode, invariants: ReplicaInvariants, recorder: Recorder) {
        self.node = node
        self.invariants = invariants
        self.recorder = recorder
    }

    func unansweredCount(in sessions: RouterSessions) -> Int {
        unanswered.values.count { sessions[$0] != nil }
    }

    func didStep(_ replica: GroupReplica) {
        if exchange(&formatVersion, with: replica.context.formatVersion)
            != replica.context.formatVersion
        {
            invariants.checkFormatVersions()
        }
        let (term, commit) = (replica.core.term, replica.core.commit)
        let before = seen.updateValue((term, commit, replica.isLeader), forKey: replica.id)
        if let before, term < before.term || commit < before.commit {
            didViolate("term and commit index never fall", at: replica.raft)
        }
        if replica.raft.effects.persists.isEmpty, let log = replica.disk.log as? SimulatedLog,
            log.lastPosition(of: replica.group) != replica.core.lastPosition
        {
            didViolate("the log on disk ends where the log in memory does", at: replica.raft)
        }
        if replica.handovers.isStranded, stranded.insert(replica.id).inserted {
            recorder.count("handover.stranded")
        }
        let isNewLeader = replica.isLeader && before?.isLeader != true
        if isNewLeader, replica.isRaftGroup {
            recorder.count("node.elections")
            recorder.trace("\(replica.name) leads in term \(term)")
        }
        invariants.didStep(replica, isNewLeader: isNewLeader)
        if replica.core.progress.contains(where: {
            $0.state == .snapshot && replica.core.membership.isVoter($0.member.replica)
        }) {
            invariants.groupsWithVoterSnapshots.insert(replica.group)
            invariants.didSeeVoterSnapshot?(!replica.writes.fullAcks.isEmpty)
        }
        // Equivalent to a loss in the network, which cannot tell the replicas of one connection apart.
        if invariants.starved != .none {
            replica.raft.effects.messages.removeAll { $0.to == invariants.starved }
        }
    }

    func didApply(_ entries: ArraySlice<LogEntry>, at replica: GroupReplica) {
        invariants.didApply(entries, at: replica)
    }

    func didCreate(_ replica: GroupReplica) {
        if node.isClosedToReplicas {
            recorder.fail(.repair, "\(replica.name) was placed on a nearly full disk")
        }
        invariants.didCreate(replica)
    }

    func willRemove(_ replica: GroupReplica) { invariants.willRemove(replica) }

    func didAccept(_ request: Waiter) { unanswered[Request(request)] = request }

    func didAnswer(_ request: Waiter) {
        // A write that the leader alone has acknowledged gets a second answer when its fate is known.
        guard !request.isAcknowledged, unanswered.removeValue(forKey: Request(request)) == nil
        else {
            return
        }
        recorder.fail(.history, "node \(node.id) answered a request twice: \(request)")
    }

    func didViolate(_ invariant: StaticString, at replica: RaftDriver) {
        recorder.fail(.replication, "\(replica.name) violates the invariant: \(invariant)")
    }
}
