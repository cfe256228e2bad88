import KVBase
import QuorumCore
import ShardCore

/// The planned effect of an `OwnerRecovery`.
public struct OwnerLoss: Sendable {
    public var group: GroupID
    public var left: [Placement]
    public var lost: [Placement]
    /// The tables that may have acknowledged writes which were stored only on the lost disks.
    public var tables: [Table]
}

protocol OwnerRecoveryCluster: QuorumGroupState {
    func serves(_ group: GroupStatus) -> Bool
}

/// The unsafe quorum recovery of a group of quorum tables. The group has permanently lost so many owners
/// that the others can serve neither a read nor a copy. At an operator's request it continues with the
/// survivors, and repair then adds owners.
enum OwnerRecovery {
    /// Returns what a recovery would do now, or throws why it is refused.
    static func plan(of id: GroupID, from wanted: String?, in cluster: some OwnerRecoveryCluster)
        throws(DatabaseError) -> OwnerLoss
    {
        let group = try cluster.find(group: id)
        guard wanted == nil else {
            throw DatabaseError(
                .invalidRequest,
                "group \(id) holds quorum tables and is recovered from all surviving replicas; "
                    + "omit --from"
            )
        }
        guard group.record.state == .active else {
            throw DatabaseError(
                .refused, "group \(id) is still being created: there is nothing to recover")
        }
        let shards = cluster.owners.of(id)
        // A replica that is still receiving its copy is not an owner yet, and may be replaced by another one.
        let members = group.stored.members.filter { placement in
            group.record.placements.contains(placement)
                || shards.contains { status in
                    status.placement.owners.contains(placement.replica)
                        && status.placement.joiningOwner != placement.replica
                }
        }
        let left = members.filter { !cluster.isLost($0, of: group) }
        let lost = members.filter { cluster.isLost($0, of: group) }
        guard !cluster.serves(group) || !cluster.hasReadQuorum(group) else {
            throw DatabaseError(
                .refused,
                "group \(id) has \(left.count) of \(members.count) replicas live: repair can copy "
                    + "from them, and nothing is lost")
        }
        if let placement = members.first(where: {
            cluster.nodes[$0.node]?.mayComeBack == true
        }) {
            throw DatabaseError(
                .unavailable,
                "\(cluster.name(placement.node)) may come back online, so unsafe recovery may be "
                    + "unnecessary: retry once it is reported as up or down")
        }
        guard !left.isEmpty else {
            throw DatabaseError(
                .refused,
                "no replica of group \(id) is left: start one of "
                    + lost.compactMap { cluster.nodes[$0.node]?.startTarget }.joined(
                        separator: ", ")
                    + "; if all are permanently lost, drop the tables that it holds: kvctl "
                    + "shard list")
        }
        let losing = Set(
            shards.compactMap { status in
                cluster.table(of: status).flatMap { table in
                    let isAtRisk = table.quorum.map { $0.isSloppy || $0.writes <= lost.count }
                    return isAtRisk == true ? table.id : nil
                }
            })
        return OwnerLoss(
            group: id, left: left, lost: lost,
            tables: losing.sorted().compactMap { cluster.tables[$0] })
    }

    static func start(_ plan: OwnerLoss, in cluster: some ClusterState) throws(DatabaseError)
        -> NewOperation
    {
        if let other = cluster.operations.open.first(where: {
            $0.record.kind == .revive && $0.record.group == plan.group
        }) {
            throw DatabaseError(
                .refused, "operation \(other.record.id) is already recovering the group")
        }
        let record = OperationRecord(kind: .revive, step: .moving, group: plan.group)
        return NewOperation(
            change: OperationChange(record: record),
            description: "recovers group \(plan.group) without \(cluster.names(of: plan.lost)): "
                + (plan.tables.isEmpty
                    ? "all acknowledged writes are on \(cluster.names(of: plan.left))"
                    : "writes stored only on those nodes are lost; affected tables: "
                        + plan.tables.map(\.name).joined(separator: ", ")))
    }

    /// Runs the recovery's only step, which removes the lost owners from all shards of the group in one transaction. A
    /// running replacement continues after it.
    static func advance(
        _ record: OperationRecord, _ group: GroupStatus, in cluster: some OwnerRecoveryCluster
    ) -> [OperationAction] {
        let loss: OwnerLoss
        do throws(DatabaseError) {
            loss = try plan(of: record.group, from: nil, in: cluster)
        } catch {
            return error.code == .unavailable
                ? [.note(error.message)] : [.end(record, as: .failed, error.message)]
        }
        var next = group.current
        next.setReplicas(
            loss.left.sorted { $0.replica < $1.replica },
            others: next.others.filter { !loss.left.contains($0) && !loss.lost.contains($0) })
        let event = ClusterEvent.quorumRecovered(
            group: record.group, left: loss.left.count, wanted: group.wanted, isQuorumTable: true)
        let outcome =
            "\(event.text), without \(cluster.names(of: loss.lost)); repair adds the others"
        let lost = loss.lost.map(\.replica)
        let owners = cluster.owners.of(record.group).map {
            $0.record.with($0.placement.without(lost))
        }
        // Any record of a lost replica may exist nowhere else, so it is kept if its node returns.
        let retired = loss.lost.map {
            RetiredReplica(
                group: record.group, replica: $0.replica, node: $0.node,
                reason: "operation \(record.id): \(outcome)", end: LogEnd(term: .none, index: .none)
            )
        }
        let change = OperationChange(record: record, group: next, owners: owners, retired: retired)
        return [.finish(change, as: .done, outcome: outcome, event: event)]
    }
}

extension ClusterRecords: OwnerRecoveryCluster {
    public func planOwnerLoss(of id: GroupID, from wanted: String?, now: Instant)
        throws(DatabaseError) -> OwnerLoss
    {
        try OwnerRecovery.plan(of: id, from: wanted, in: self)
    }
}
