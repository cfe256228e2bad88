// The way out for a group without a leader that lost so many owners for good that the others cannot be read from, nor a
// new one be filled: it goes on with those that are left, because an operator says so. Repair then adds owners.

import KVBase
import QuorumCore
import ShardCore

/// What going on without the lost owners of a group would do.
public struct OwnerLoss: Sendable {
    public var group: GroupID
    public var left: [Placement]
    public var lost: [Placement]
    /// Of which an acknowledged write may have been on lost disks alone.
    public var tables: [Table]
}

extension Controller {
    /// Whether the owners that are live are as many as a read of each of its tables asks, and a new owner is filled from.
    public func canBeRead(_ group: GroupStatus) -> Bool {
        let shards = owners.of(group.record.id)
        return shards.allSatisfy { status in
            guard let shard = self.shards[status.shard], let terms = tables[shard.table]?.quorum
            else { return true }
            let readers = status.placement.readers
            let live = readers.count { group.place(of: $0).map { !isLost($0, of: group) } == true }
            return live >= terms.among(readers.count).reads
        }
    }

    /// What going on without the lost owners would do, or why it is refused.
    public func planOwnerLoss(
        of id: GroupID, from wanted: String?, now: Instant
    ) throws(DatabaseError) -> OwnerLoss {
        let group = try find(group: id)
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
        let shards = owners.of(id)
        // Who is being filled is no owner yet, and may be replaced by another one.
        let members = group.stored.places.filter { place in
            group.record.placements.contains(place)
                || shards.contains { status in
                    status.placement.owners.contains(place.replica)
                        && status.placement.newcomer != place.replica
                }
        }
        let left = members.filter { !isLost($0, of: group) }
        let lost = members.filter { isLost($0, of: group) }
        guard !serves(group) || !canBeRead(group) else {
            throw DatabaseError(
                .refused,
                "group \(id) has \(left.count) of \(members.count) replicas live: repair can copy "
                    + "from them, and nothing is lost")
        }
        if let place = members.first(where: { nodes[$0.node]?.mayComeBack == true }) {
            throw DatabaseError(
                .unavailable,
                "\(name(place.node)) may come back online, so unsafe recovery may be "
                    + "unnecessary: retry once it is reported as up or down")
        }
        guard !left.isEmpty else {
            throw DatabaseError(
                .refused,
                "no replica of group \(id) is left: start one of "
                    + lost.compactMap { nodes[$0.node]?.startTarget }.joined(separator: ", ")
                    + "; if all are permanently lost, drop the tables that it holds: kvctl "
                    + "shard list")
        }
        let losing = Set(
            shards.compactMap { status in
                self.shards[status.shard].flatMap { tables[$0.table] }.flatMap { table in
                    let isAtRisk = table.quorum.map { $0.isSloppy || $0.writes <= lost.count }
                    return isAtRisk == true ? table.id : nil
                }
            })
        return OwnerLoss(
            group: id, left: left, lost: lost, tables: losing.sorted().compactMap { tables[$0] })
    }

    mutating func goOnWithoutOwners(
        of id: GroupID, from wanted: String?, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let plan = try planOwnerLoss(of: id, from: wanted, now: now)
        if let other = operations.open.first(where: {
            $0.record.kind == .revive && $0.record.group == id
        }) {
            throw DatabaseError(
                .refused, "operation \(other.record.id) is already recovering the group")
        }
        try giveUpRestores(in: id, now: now, into: &effects)
        let record = OperationRecord(
            id: operations.takeID(), kind: .revive, step: .moving, group: id, old: .nowhere,
            new: .nowhere)
        begin(
            OperationChange(record: record, usesIDs: true), request: request,
            "recovers group \(id) without \(names(plan.lost)): "
                + (plan.tables.isEmpty
                    ? "all acknowledged writes are on \(names(plan.left))"
                    : "writes stored only on those nodes are lost; affected tables: "
                        + plan.tables.map(\.name).joined(separator: ", ")),
            now: now,
            into: &effects)
    }

    /// One step, in which all shards of the group change together. A replacement that is under way goes on behind it.
    mutating func pumpOwnerLoss(
        _ record: OperationRecord, _ group: GroupStatus, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let plan: OwnerLoss
        do throws(DatabaseError) {
            plan = try planOwnerLoss(of: record.group, from: nil, now: now)
        } catch {
            guard error.code != .unavailable else {
                return operations.note(error.message, of: record.id)
            }
            return finish(
                OperationChange(record: record), as: .failed, error.message, now: now,
                into: &effects)
        }
        var next = group.current
        next.place(
            plan.left.sorted { $0.replica < $1.replica },
            others: next.others.filter { !plan.left.contains($0) && !plan.lost.contains($0) })
        let lost = plan.lost.map(\.replica)
        let event = ClusterEvent.quorumRecovered(
            group: record.group, left: plan.left.count, wanted: group.wanted, isQuorumTable: true)
        let outcome =
            "\(event.text(at: level)), without \(names(plan.lost)); repair adds the others"
        finish(
            OperationChange(
                record: record, group: next,
                owners: owners.of(record.group).map { $0.record.with($0.placement.without(lost)) },
                retired: plan.lost.map { place in
                    // Whatever it has may be nowhere else.
                    RetiredReplica(
                        group: record.group, replica: place.replica, node: place.node,
                        reason: "operation \(record.id): \(outcome)",
                        end: LogEnd(term: .none, index: .none))
                }), as: .done, outcome, event: event, now: now, into: &effects)
    }

    /// Whether nothing can be had of a replica: its node is gone, or has it no more.
    func isLost(_ place: Placement, of group: GroupStatus) -> Bool {
        guard let node = nodes[place.node], node.isLive else { return true }
        let report =
            group.placementIndex(replica: place.replica).flatMap { group.reports[$0] }
            ?? groups.newcomers[place.replica]
        return node.hasReported && report?.state != .active
    }

    private func names(_ places: [Placement]) -> String {
        places.map { name($0.node) }.joined(separator: ", ")
    }
}
