// What replacing or adding a replica would do, before anything is stored.

import KVBase
import ShardCore

extension Controller {
    /// Plans a replacement, or refuses it. `isNamed` means that an operator named the new node.
    public func planReplacement(
        of name: String, in id: GroupID, with wanted: String?, isNamed: Bool = true, now: Instant
    ) throws(DatabaseError) -> Replacement {
        try planReplacement(
            of: name, in: id, with: wanted, isNamed: isNamed, after: nil, among: places(now: now))
    }

    /// `last` is the plan for the previous group of the same node.
    func planReplacement(
        of name: String, in id: GroupID, with wanted: String?, isNamed: Bool = true,
        after last: Replacement?, among placer: ReplicaPlacer
    ) throws(DatabaseError) -> Replacement {
        let node = try find(node: name)
        let group = try find(group: id)
        guard let index = group.placementIndex(node: node.record.id) else {
            let holders = group.record.placements.map { self.name($0.node) }
            throw DatabaseError(
                .refused,
                "\(name) holds no replica of group \(id); its replicas are on "
                    + "\(holders.joined(separator: ", "))")
        }
        try checkFree(id)
        try checkServes(group)
        var target = NodeID.none
        if let wanted {
            let spare = try find(node: wanted)
            target = spare.record.id
            guard target != node.record.id || isVacant(group.record.placements[index], in: group)
            else {
                throw DatabaseError(.refused, "\(name) cannot replace itself")
            }
        }
        return try choose(
            id, replacing: group.record.placements[index], .standIn, with: target,
            target != .none && isNamed ? .enough : .beyondReserve,
            heir: last.flatMap { $0.isSpare ? $0.node : nil }, in: placer
        ).get()
    }

    /// The first node with a replica that no other one could take over now, and why; nil when each
    /// replica has somewhere to go. Checks the `count` groups after `last`.
    public func firstUnplaceableReplica(
        after last: GroupID = .none, count: Int = .max, now: Instant
    ) -> (node: NodeID, reason: String)? {
        let bytes = bytesOfGroups()
        let placer = places(now: now)
        func successor(of old: Placement, in id: GroupID) -> Result<Replacement, DatabaseError> {
            choose(id, replacing: old, .standIn, bytes: bytes[id] ?? 0, in: placer)
        }
        // A node that holds nothing and has room for the largest group can take anything over.
        let largest = groups.elements.max { bytes[$0.record.id] ?? 0 < bytes[$1.record.id] ?? 0 }
        if let group = largest?.record, let placement = group.placements.first,
            case .success(let plan) = successor(of: placement, in: group.id),
            nodes[plan.node]?.replicas == 0
        {
            return nil
        }
        for group in groups.elements.lazy.filter({ $0.record.id > last }).prefix(count) {
            for placement in group.record.placements {
                if case .failure(let error) = successor(of: placement, in: group.record.id) {
                    return (placement.node, error.message)
                }
            }
        }
        return nil
    }

    /// Counts the replicas that no other node could take over, in the `count` groups after `last`.
    /// Also returns the group to resume after, or `.none` at the end. Scans all nodes per group.
    public func unplaceableReplicas(
        after last: GroupID, count: Int, now: Instant
    ) -> (replicas: Int, last: GroupID) {
        let placer = places(now: now)
        var (replicas, seen, end) = (0, 0, last)
        for group in groups.elements where group.record.id > last {
            let id = group.record.id
            guard seen < count else { return (replicas, end) }
            (seen, end) = (seen + 1, id)
            replicas += group.record.placements.count { old in
                if case .failure = choose(id, replacing: old, .standIn, in: placer) {
                    true
                } else {
                    false
                }
            }
        }
        return (replicas, .none)
    }

    /// Plans or refuses the addition of a replica. `isNamed` means that an operator chose the node.
    public func planAddition(
        to id: GroupID, on wanted: String?, isNamed: Bool = true, now: Instant
    ) throws(DatabaseError) -> Replacement {
        let group = try find(group: id)
        guard group.lacking > 0 else {
            let lacking = groups.elements.filter { $0.lacking > 0 }.prefix(20)
                .map { "\($0.record.id)" }
            throw DatabaseError(
                .refused,
                "group \(id) has the \(group.wanted) replicas that its tables require; "
                    + (lacking.isEmpty
                        ? "no group is under-replicated"
                        : "under-replicated: \(lacking.joined(separator: ", "))"))
        }
        try checkFree(id)
        try checkServes(group)
        let target = try wanted.map { (name) throws(DatabaseError) in try find(node: name) }
        return try choose(
            id, replacing: .nowhere, .share, with: target?.record.id ?? .none,
            target != nil && isNamed ? .enough : .beyondReserve, in: places(now: now)
        ).get()
    }

    /// Only a group that can commit can change its members.
    func checkServes(_ group: GroupStatus) throws(DatabaseError) {
        let id = group.record.id
        guard group.record.state == .active else {
            throw DatabaseError(.refused, "group \(id) is still being created; retry")
        }
        guard !serves(group) else { return }
        try checkMajority(of: group)
        throw DatabaseError(.unavailable, lackOfService(group) + " now; retry in a second")
    }

    /// Refuses an operation that would wait forever because the group has no live majority.
    func checkMajority(of group: GroupStatus) throws(DatabaseError) {
        let placements = group.record.placements
        let lost = placements.filter { nodes[$0.node]?.isLive != true }
        let live = placements.count - lost.count
        guard live <= placements.count / 2 else { return }
        let names = lost.map { name($0.node) }.joined(separator: " or ")
        throw DatabaseError(
            .refused,
            "group \(group.record.id) has \(live) of \(placements.count) replicas live and has no "
                + "quorum; start \(names) first")
    }
}
