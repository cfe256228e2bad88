// The invariants that span the nodes of a cluster.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import SimulatedHosts

@testable import NodeRuntime
@testable import SimulationKit

/// Covers groups with a leader. Quorum tables are checked through their clients.
public final class ReplicaInvariants {
    /// How many records a batch pays for comparing, on average. Shard commands always cause a comparison.
    private static let comparedRecordsPerBatch = 2

    /// Committed entries were discarded on purpose, as by an unsafe recovery. Turns the checks of history off.
    public var isPastLost = false
    /// No replication message reaches this replica.
    public var starved = ReplicaID.none
    /// Called while a voter is receiving a snapshot. `isAwaited`: an `ACKS ALL` write waits for it.
    var didSeeVoterSnapshot: ((_ isAwaited: Bool) -> Void)?
    /// Called when a replica has applied a fence, a takeover or a release.
    var didApplyHandoverStep: (() -> Void)?
    var canary: ClusterCanary?
    var groupsWithVoterSnapshots: Set<GroupID> = []

    private let recorder: Recorder
    private var registered: [() -> SimulatedNode?] = []
    private var groups: [GroupID: GroupHistory] = [:]
    private var created: Set<ReplicaID> = []
    private var ownership = ShardOwnership()
    private var model = RecordModel()
    private var writes = AppliedWrites()
    private var comparisonCredit = 0

    public init(recorder: Recorder) { self.recorder = recorder }

    /// As of the newest entry that any replica has applied.
    public func state(of group: GroupID) -> GroupState? { groups[group]?.state }

    /// A replica whose node can lose all of its data safely. Nil until earlier damage has been repaired.
    public func dispensableReplica(_ draw: UInt64) -> ReplicaSummary? {
        guard !nodes.contains(where: \.hasUnrepairedDamage) else { return nil }
        let candidates = nodes.map(\.replicas).filter { replicas in
            replicas.allSatisfy { replica in
                guard let membership = state(of: replica.group)?.membership else { return false }
                return !replica.isFailed && !membership.isJoint && membership.voters.count >= 3
            }
        }.flatMap { $0 }
        return candidates.isEmpty ? nil : candidates[Int(draw % UInt64(candidates.count))]
    }

    // MARK: Nodes

    private var nodes: [SimulatedNode] { registered.compactMap { $0() } }

    func register(_ node: SimulatedNode) { registered.append { [weak node] in node } }

    /// A node that writes a format may send it to any other, whose disks must be marked by then.
    func checkFormatVersions() {
        let written = nodes.map(\.formatVersions.finalized).max() ?? .lowest
        for node in nodes where node.id != .none && node.formatVersions.mark ?? .lowest < written {
            recorder.fail(
                .metadata,
                "\(node.process.name) may receive format \(written), but its disks are not marked")
        }
    }

    /// The replica's log was rolled back on purpose.
    func forgetPromises(of replica: ReplicaID, in group: GroupID) {
        groups[group]?.promisedTerms[replica] = nil
    }

    /// The table's records will be damaged on purpose.
    func stopComparing(_ table: TableID) { model.ignore(table) }

    // MARK: Replicas

    func didCreate(_ replica: GroupReplica) {
        let hasPromised = groups[replica.group]?.promisedTerms[replica.id] != nil
        if !created.insert(replica.id).inserted, hasPromised {
            recorder.fail(.metadata, "\(replica.name) was created twice")
        }
    }

    func willRemove(_ replica: GroupReplica) {
        guard !isPastLost, !replica.isFailed, let state = state(of: replica.group),
            state.membership.isVoter(replica.id), !state.shards.elements.isEmpty
        else { return }
        recorder.fail(.repair, "\(replica.name), a healthy voter, is deleted")
    }

    func didStep(_ replica: GroupReplica, isNewLeader: Bool) {
        check(.replication, replica) { (history) throws(Violation) in
            try history.checkStep(of: replica, isNewLeader: isNewLeader)
            guard replica.isLeader, replica.core.holdsLease(at: replica.context.now) else {
                return
            }
            for node in registered {
                guard let rival = node()?.leaseHolder(of: replica.group), rival !== replica,
                    nodes.contains(where: { $0.leaseHolder(of: replica.group) === replica })
                else {
                    continue
                }
                throw Violation(description: "\(rival.name) also holds a read lease")
            }
        }
    }

    func didApply(_ entries: ArraySlice<LogEntry>, at replica: GroupReplica) {
        guard let known = state(of: replica.group), let first = entries.first else { return }
        let store = replica.store
        checkHandover(at: replica)
        check(.replication, replica) { (history) throws(Violation) in
            try history.checkBatch(leaving: store.state)
        }
        if store.state.applied.index > known.applied.index {
            check(.history, replica) { (_) throws(Violation) in
                if store.changes.changedState { writes.noteCommits(in: entries, of: replica.group) }
                try writes.take(store.changes.settled, in: entries, of: replica.group)
            }
            check(.ownership, replica) { (_) throws(Violation) in
                try model.takeBatch(
                    of: store, after: known, overlaps: first.index <= known.applied.index)
                if !store.changes.commands.isEmpty { try takeShards(of: store) }
            }
        }
        comparisonCredit += Self.comparedRecordsPerBatch
        guard store.state.applied.index >= known.applied.index,
            comparisonCredit > 0 || store.changes.changedState
        else { return }
        check(.ownership, replica) { (_) throws(Violation) in
            comparisonCredit = -(try model.compare(with: store) + 8 * store.state.shards.count)
        }
    }

    private func checkHandover(at replica: GroupReplica) {
        for applied in replica.store.changes.commands {
            switch applied.command {
            case .shard(.fence), .shard(.takeOver), .shard(.releaseHandedOver):
                didApplyHandoverStep?()
            default: break
            }
        }
        guard let exchange = replica.store.changes.exchange else { return }
        recorder.count("handover.takes")
        HandoverCheck.inject(canary, after: exchange, in: replica.store.engine)
        check(.ownership, replica) { (_) throws(Violation) in
            try HandoverCheck.check(exchange, in: replica.store.engine)
        }
    }

    private func takeShards(of store: ReplicaStore) throws(Violation) {
        for applied in store.changes.commands {
            switch applied.command {
            case .dropShard(let shard): ownership.didDrop(shard.table)
            case .shard(.restore(let shard, _, _)): model.ignore(shard.table)
            case .ingested: recorder.count("node.importSteps")
            default: break
            }
        }
        try ownership.update(store.group, shards: Array(store.state.shards.elements))
    }

    private func check(
        _ rule: ClusterRule, _ replica: GroupReplica,
        _ body: (GroupHistory) throws(Violation) -> Void
    ) {
        guard !isPastLost, replica.isRaftGroup else { return }
        if groups[replica.group] == nil { groups[replica.group] = GroupHistory() }
        do throws(Violation) {
            try body(groups[replica.group]!)
        } catch {
            recorder.fail(rule, "\(replica.name): \(error.description)")
        }
    }
}
