// Unsafe quorum recovery: on an operator's request, a group that permanently lost its majority
// continues with the surviving replicas. Writes held only by the lost replicas are lost.

import KVBase
import ShardCore

/// The planned effect of an unsafe quorum recovery.
public struct QuorumRecoveryPlan: Sendable {
    public struct Replica: Sendable {
        public var place: Placement
        public var isLeft: Bool
        /// It runs and does not stand for election: it has missed that it votes, or lost the end of its log. So it is
        /// no part of a majority that is left, and may have the most all the same.
        public var isLacking: Bool
        /// The end of its log as it was reported last; nil when it was not since this controller acts.
        public var lastIndex: LogIndex?
        var lastTerm = Term.none

        var end: LogEnd { LogEnd(term: lastTerm, index: lastIndex ?? .none) }

        /// Whether its log ends before that of the other one; of equal ones the lower id counts.
        static func isShorter(_ left: Replica, _ right: Replica) -> Bool {
            (left.end, right.place.replica) < (right.end, left.place.replica)
        }
    }

    public var group: GroupID
    public var replicas: [Replica]
    /// Leads the group from then on: the others that are left follow it.
    public var chosen: Placement
    /// Up to here the log is known to have been committed, whoever has it now.
    var committed: LogIndex

    /// The log of the chosen one ends here.
    public var lastIndex: LogIndex {
        replicas.first { $0.place == chosen }?.lastIndex ?? LogIndex.none
    }

    /// Entries that are known to have been there beyond it.
    public var lostEntries: UInt64 {
        let ends = replicas.filter { !$0.isLeft }.compactMap(\.lastIndex)
        return ends.reduce(max(committed, lastIndex), max).rawValue - lastIndex.rawValue
    }
}

extension Controller {
    /// Above every term that the lost replicas can have seen unheard.
    private static let termJump: UInt64 = 1_000

    /// Plans an unsafe quorum recovery of a group, or reports why it is refused.
    public func planQuorumRecovery(
        of id: GroupID, from wanted: String?, now: Instant
    ) throws(DatabaseError) -> QuorumRecoveryPlan {
        let group = try find(group: id)
        guard level >= .quorumRecovery else {
            throw DatabaseError(
                .refused,
                "unsafe quorum recovery needs format version 2, but the cluster is at "
                    + "\(level.rawValue): see kvctl upgrade status")
        }
        guard group.record.state == .active else {
            throw DatabaseError(
                .refused, "group \(id) is still being created: there is nothing to recover")
        }
        let replicas = replicas(of: group)
        let left = replicas.filter(\.isLeft)
        guard !group.hasLeader, left.count <= replicas.count / 2 else {
            throw DatabaseError(.refused, needsNobody(id, replicas))
        }
        if let node = awaitedNode(of: group) {
            throw DatabaseError(
                .unavailable,
                "\(name(node)) may come back online, so unsafe recovery may be "
                    + "unnecessary: retry once it is reported as up or down"
            )
        }
        if let (follower, _) = unheardLeader(of: group) {
            throw DatabaseError(.refused, "group \(id) " + hasMajority(follower))
        }
        if left.isEmpty, let node = receiver(in: group) {
            throw DatabaseError(
                .unavailable,
                "\(name(node)) is aborting an incomplete snapshot transfer: retry in 10 s")
        }
        let usable = left + replicas.filter { $0.isLacking && $0.lastIndex != LogIndex.none }
        var chosen = usable.max(by: QuorumRecoveryPlan.Replica.isShorter)
        if let wanted {
            let node = try find(node: wanted).record.id
            chosen = usable.first { $0.place.node == node }
        }
        guard let chosen else {
            let names = (usable.isEmpty ? replicas : usable).compactMap {
                nodes[$0.place.node]?.startTarget
            }
            throw DatabaseError(
                .refused,
                usable.isEmpty
                    ? "no replica of group \(id) is left: start one of "
                        + "\(names.joined(separator: ", ")); if all are permanently lost, drop "
                        + "the tables that it holds: kvctl shard list"
                    : "\(wanted ?? "") has no surviving replica of group \(id); "
                        + "\(names.joined(separator: ", ")) \(names.count == 1 ? "does" : "do")")
        }
        return QuorumRecoveryPlan(
            group: id, replicas: replicas, chosen: chosen.place,
            committed: group.logs.committed.index)
    }

    mutating func revive(
        _ id: GroupID, from wanted: String?, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        guard try find(group: id).record.isLed else {
            return try goOnWithoutOwners(of: id, from: wanted, request, now: now, into: &effects)
        }
        let plan = try planQuorumRecovery(of: id, from: wanted, now: now)
        let end = plan.replicas.first { $0.place == plan.chosen }?.end
        // What works on the members waits for a majority that does not come.
        for status in operations.open where status.record.group == id && status.record.work == nil {
            guard !status.isStoring else {
                throw DatabaseError(
                    .unavailable, "operation \(status.record.id) is being stored; retry")
            }
            let reason = "group \(id) is being recovered from quorum loss"
            if status.record.kind.bringsReplica, !status.isProposed {
                endReplacement(
                    status.record, as: .failed, reason, keptBeyond: end, now: now, &effects)
            } else {
                finish(
                    OperationChange(record: status.record), as: .failed, reason, now: now,
                    into: &effects)
            }
        }
        try giveUpRestores(in: id, now: now, into: &effects)
        forgetConfirmations(of: id)
        let lost = plan.replicas.filter { !$0.isLeft && $0.place != plan.chosen }.map {
            name($0.place.node)
        }
        var record = OperationRecord(
            id: operations.takeID(), kind: .revive, step: .moving, group: id,
            old: .nowhere, new: plan.chosen)
        record.end = end
        begin(
            OperationChange(record: record, usesIDs: true), request: request,
            "recovers group \(id) from its replica on \(name(plan.chosen.node)), entry "
                + "\(plan.lastIndex), without \(lost.joined(separator: ", "))", now: now,
            into: &effects)
    }

    mutating func pumpQuorumRecovery(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard let group = groups[record.group], !group.isStoring else { return }
        guard group.record.isLed else {
            return pumpOwnerLoss(record, group, now: now, into: &effects)
        }
        let places = group.record.placements
        if group.hasLeader, group.isServing,
            let index = group.placementIndex(node: group.leader.node),
            let members = group.reports[index]?.members.filter({ $0.role != .learner }),
            !members.isEmpty
        {
            let kept = places.filter { place in members.contains { $0.replica == place.replica } }
            guard kept.count < places.count else {
                return finish(
                    OperationChange(record: record), as: .failed,
                    "group \(record.group) has regained its quorum: nothing was lost",
                    now: now, into: &effects)
            }
            var next = GroupRecord(group: group.record, wanted: group.wanted)
            next.group.placements = kept
            next.createdMask = UInt8(truncatingIfNeeded: (1 << kept.count) - 1)
            let event = ClusterEvent.quorumRecovered(
                group: record.group, left: kept.count, wanted: group.wanted, isQuorumTable: false)
            var outcome =
                "\(event.text(at: level)), led by "
                + "\(name(group.leader.node)); repair adds the others"
            if level >= .adoptedShards {
                guard let next = reconcile(behind: record, now: now, into: &effects) else { return }
                outcome += ", and operation \(next) reconciles its shards with the map"
            }
            // One that is back already is judged before it is heard again.
            for replica in replicas(of: group)
            where replica.lastIndex != nil && !kept.contains(replica.place) {
                leftovers.hear(replica.end, of: replica.place.replica)
            }
            let retired = places.filter { !kept.contains($0) }.map { place in
                RetiredReplica(
                    group: record.group, replica: place.replica, node: place.node,
                    reason: "operation \(record.id): \(outcome)", end: record.end)
            }
            return finish(
                OperationChange(record: record, group: next, retired: retired), as: .done,
                outcome, event: event, now: now, into: &effects)
        }
        if let node = awaitedNode(of: group) {
            return operations.note("\(name(node)) may come back", of: record.id)
        }
        // Re-formed later, when that leader dies, it would lose what the majority took meanwhile.
        if let (follower, leader) = unheardLeader(of: group), leader != record.new.node {
            return finish(
                OperationChange(record: record), as: .failed,
                "group \(record.group) " + hasMajority(follower), now: now, into: &effects)
        }
        // It would lose what the others took. Once it was told, who leads shows whether it did so.
        let replicas = replicas(of: group)
        guard replicas.count(where: { $0.isLeft }) <= places.count / 2 else {
            let reason = needsNobody(record.group, replicas)
            return status.mayHaveSent
                ? operations.note(reason, of: record.id)
                : finish(
                    OperationChange(record: record), as: .failed, reason, now: now, into: &effects)
        }
        guard now >= status.sendAgainAt else { return }
        guard nodes[record.new.node]?.isLive == true else {
            return operations.note("\(name(record.new.node)) sends no heartbeats", of: record.id)
        }
        send(
            record.id, to: record.new.node,
            .reform(
                record.group, record.new.replica,
                Term(group.highestTerm.rawValue + Self.termJump),
                voters: replicas.filter { $0.isLeft || $0.place == record.new }.map(\.place)),
            now: now)
    }

    /// What the group has confirmed may be lost with its majority: it is asked for again, as by a new controller.
    private mutating func forgetConfirmations(of group: GroupID) {
        for status in operations.open where !status.isStoring {
            let id = status.record.id
            if let work = status.record.work, work.source == group || work.target == group {
                discardCommands(of: id)
                operations.update(id) { $0.move?.forgetConfirmations() }
            } else if status.record.restore != nil, status.record.step == .copying {
                for command in status.restore?.commands ?? [] { outbox.forget(command) }
                operations.update(id) { $0.restore = nil }
            }
        }
        for former in leftovers.former.elements {
            leftovers.update(former.record.operation) { $0.restart() }
        }
    }

    private func replicas(of group: GroupStatus) -> [QuorumRecoveryPlan.Replica] {
        let lacking = lackingNodes(of: group)
        return zip(group.record.placements, group.reports).map { place, report in
            let isThere = nodes[place.node]?.isLive == true && report?.state == .active
            let isLacking = lacking.contains(place.node)
            return QuorumRecoveryPlan.Replica(
                place: place, isLeft: isThere && !isLacking, isLacking: isLacking,
                lastIndex: report?.lastIndex, lastTerm: report?.lastTerm ?? .none)
        }
    }

    /// A live node whose replica is in the middle of a snapshot.
    private func receiver(in group: GroupStatus) -> NodeID? {
        zip(group.record.placements, group.reports).first {
            nodes[$0.node]?.isLive == true && $1?.state == .restoring
        }?.0.node
    }

    private func needsNobody(_ id: GroupID, _ replicas: [QuorumRecoveryPlan.Replica]) -> String {
        "group \(id) has \(replicas.count { $0.isLeft }) of \(replicas.count) replicas live: it "
            + "will elect a leader without data loss"
    }

    /// A node of the group that is not heard, but may be in a moment: it is not lost.
    private func awaitedNode(of group: GroupStatus) -> NodeID? {
        group.record.placements.map(\.node).first { nodes[$0].map(mayComeBack) ?? false }
    }

    func mayComeBack(_ node: NodeStatus) -> Bool {
        node.health != .down && !(node.isLive && node.hasReported)
    }

    /// A node whose replica follows a leader, and that leader's node, which is silent here: only this controller
    /// has lost the majority.
    private func unheardLeader(of group: GroupStatus) -> (follower: NodeID, leader: NodeID)? {
        for (index, place) in group.record.placements.enumerated() {
            guard nodes[place.node]?.isLive == true, let report = group.reports[index],
                report.state == .active, report.role == .follower || report.role == .learner,
                report.leader != .none
            else { continue }
            let leader = group.record.placements.first { $0.replica == report.leader }?.node
            guard let leader, nodes[leader]?.isLive == true else {
                return (place.node, leader ?? .none)
            }
        }
        return nil
    }

    private func hasMajority(_ follower: NodeID) -> String {
        "has its majority: \(name(follower)) follows a leader that sends no heartbeats here; check the "
            + "network between the controllers and the nodes"
    }
}
