// Operations on all replicas of a node, and the rule that repairs groups after a node is gone.

import KVBase
import ShardCore

extension Controller {
    // MARK: Requests

    /// What `replace NODE` would do to each group of the node, or why it is refused.
    public func planReplacements(
        of name: String, with wanted: String?, now: Instant
    ) throws(DatabaseError) -> [Replacement] {
        let node = try find(node: name)
        if let wanted {
            let spare = try find(node: wanted)
            guard spare.record.isSpare || spare.groups.isEmpty else {
                let free = nodes.elements.filter { $0.record.isSpare && $0.isLive }
                throw DatabaseError(
                    .refused,
                    "\(wanted) is in use: it holds \(plural(spare.groups.count, "replica")); "
                        + (free.isEmpty
                            ? "there is no live spare: start a node with spare = true"
                            : "live spares: "
                                + free.map(\.record.name).joined(separator: ", ")))
            }
        }
        try checkUnoccupied(node)
        guard !node.groups.isEmpty else {
            if let arrival = arrival(at: node) { throw arrival }
            throw DatabaseError(
                .refused,
                hasSubstitute(node.record.id)
                    ? "\(name) holds only hints, so there is nothing to replace; use: "
                        + Shell.kvctl("node drain", name)
                    : "\(name) holds no replica: there is nothing to replace")
        }
        // Groups without a majority wait for it, the others need not.
        let able = node.groups.filter { id in
            groups[id].map { (try? checkMajority(of: $0)) != nil } ?? false
        }
        if able.isEmpty { try checkMajority(of: find(group: node.groups[0])) }
        var plans: [Replacement] = []
        var places = places(now: now)
        for group in able {
            let plan = try planReplacement(
                of: name, in: group, with: wanted, after: plans.last, among: places)
            try checkLeaves(plan)
            places.take(plan.new, bytes: plan.bytes)
            plans.append(plan)
        }
        try checkOthersCanEnd(without: node)
        return plans
    }

    /// Each of several nodes may find places for its replicas, and yet too few be left for all of them.
    private func checkOthersCanEnd(without node: NodeStatus) throws(DatabaseError) {
        func stays(_ one: NodeStatus) -> Bool {
            one.isLive && !one.isHeld && operations.emptying(one.record.id) == nil
        }
        // To replace what is lost goes before the others.
        guard stays(node) else { return }
        let id = node.record.id
        let left = nodes.elements.count { stays($0) && $0.weight > 0 && $0.record.id != id }
        for other in nodes.elements {
            guard let running = operations.emptying(other.record.id)?.record.id else { continue }
            for group in other.groups {
                // Who has the weight 0 keeps what it holds.
                let wanted =
                    groups[group]?.record.placements.count { place in
                        nodes[place.node]?.weight != 0 || place.node == id
                            || operations.emptying(place.node) != nil
                    } ?? 0
                guard wanted > left else { continue }
                throw DatabaseError(
                    .refused,
                    "operation \(running) moves the replicas of \(other.record.name), and without "
                        + "\(node.record.name) too few nodes are left for group \(group); add a "
                        + "node, or stop it with: kvctl ops cancel \(running)")
            }
        }
    }

    /// A node that is to hold nothing cannot take its own replica again.
    private func checkLeaves(_ plan: Replacement) throws(DatabaseError) {
        guard plan.node == plan.old.node else { return }
        let name = name(plan.node)
        throw DatabaseError(
            .refused,
            "no other node can take over group \(plan.group) from \(name); to make a new replica "
                + "there: kvctl replace --group \(plan.group) --replica \(Shell.quote(name))")
    }

    func checkUnoccupied(_ node: NodeStatus) throws(DatabaseError) {
        guard let running = operations.emptying(node.record.id) else { return }
        throw DatabaseError(
            .refused,
            "operation \(running.record.id) moves the replicas of \(node.record.name); stop it "
                + "with: kvctl ops cancel \(running.record.id)")
    }

    mutating func replaceNode(
        _ name: String, with wanted: String?, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let plans = try planReplacements(of: name, with: wanted, now: now)
        let node = try find(node: name)
        let target = wanted.flatMap { try? find(node: $0).record.id } ?? .none
        beginNode(.replaceNode, node.record.id, with: target, request, plans.map(\.group), &effects)
    }

    /// What `drain NODE` would do to each group of the node, or why it is refused.
    public func planDrain(of name: String, now: Instant) throws(DatabaseError) -> [Replacement] {
        let node = try find(node: name)
        try checkUnoccupied(node)
        guard !node.groups.isEmpty || hasSubstitute(node.record.id) else {
            if let arrival = arrival(at: node) { throw arrival }
            throw DatabaseError(
                .refused,
                "\(name) holds no replica: there is nothing to drain; to keep replicas off it: "
                    + Shell.kvctl("node weight", name, "0") + "; to remove it once it is stopped: "
                    + Shell.kvctl("node remove", name)
            )
        }
        for group in node.groups {
            try checkFree(group)
            try checkMajority(of: find(group: group))
        }
        var plans: [Replacement] = []
        var places = places(now: now)
        for group in node.groups {
            guard let status = groups[group],
                let index = status.placementIndex(node: node.record.id)
            else { continue }
            let plan = try choose(
                group, replacing: status.record.placements[index], .share, in: places
            ).get()
            try checkLeaves(plan)
            places.take(plan.new, bytes: plan.bytes)
            plans.append(plan)
        }
        try checkOthersCanEnd(without: node)
        return plans
    }

    mutating func drain(
        _ name: String, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        _ = try planDrain(of: name, now: now)
        let node = try find(node: name)
        beginNode(.drain, node.record.id, with: .none, request, node.groups, &effects)
    }

    private mutating func beginNode(
        _ kind: OperationRecord.Kind, _ node: NodeID, with target: NodeID, _ request: RequestID,
        _ groups: [GroupID], _ effects: inout ControllerEffects
    ) {
        let record = OperationRecord(
            id: operations.takeID(), kind: kind, step: .moving, group: .none,
            old: Placement(replica: .none, node: node, disk: 0),
            new: Placement(replica: .none, node: target, disk: 0))
        let list = groups.map { "\($0)" }.joined(separator: ", ")
        begin(
            OperationChange(record: record, held: node, usesIDs: true), request: request,
            (kind == .drain ? "drains " : "replaces ") + name(node) + ": groups \(list)",
            now: stepTime, into: &effects)
    }

    mutating func endDrain(
        _ name: String, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let node = try find(node: name)
        try checkUnoccupied(node)
        guard node.isHeld else {
            throw DatabaseError(.refused, "\(name) is not drained: it already accepts replicas")
        }
        let id = node.record.id
        let last = operations.elements.last {
            ($0.record.kind == .drain || $0.record.kind == .replaceNode)
                && $0.record.old.node == id
        }
        var transaction = MetadataTransaction()
        transaction.changes.append(.delete(key: StoreKey.held(id)))
        decide(
            "\(name) may hold replicas again: \(OperationRecord.operatorReason)",
            event: .plain(.nodeUndrained), nodes: [id],
            now: now,
            into: &effects)
        store(
            transaction,
            then: .released(id, request, last?.record.id ?? .none), into: &effects)
    }

    // MARK: Driving

    /// Starts parts, and ends when the node holds nothing.
    mutating func pumpNode(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let record = status.record
        let parts = operations.open.filter { $0.record.parent == record.id }
        guard let node = nodes[record.old.node] else { return }
        guard parts.isEmpty else {
            guard !record.isCancelled, !record.isPaused else { return }
            return startParts(of: status, node, beside: parts, now: now, into: &effects)
        }
        if record.isCancelled {
            return finish(
                OperationChange(record: record), as: .cancelled,
                "stopped by the operator with \(plural(node.groups.count, "replica")) left",
                now: now,
                into: &effects)
        }
        guard !record.isPaused else { return }
        guard !node.groups.isEmpty else {
            if let arrival = arrival(at: node) {
                return operations.note(arrival.message, of: record.id)
            }
            if hasSubstitute(node.record.id) {
                return operations.note(
                    "waiting for its hints to be delivered", of: record.id)
            }
            return finish(
                OperationChange(record: record), as: .done,
                "\(node.record.name) holds no replica any more", now: now, into: &effects)
        }
        startParts(of: status, node, beside: [], now: now, into: &effects)
    }

    /// One part for each target disk, in the order of the plan.
    private mutating func startParts(
        of status: OperationStatus, _ node: NodeStatus, beside parts: [OperationStatus],
        now: Instant, into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard now >= status.sendAgainAt else { return }
        operations.update(record.id) { $0.sendAgainAt = now + settings.commandTimeout }
        var obstacle = ""
        var places = places(now: now)
        var busy = parts.map(\.record.new)
        // Disks that become free go to repairs first.
        let isRepairing = rules.repair.claims.contains { $0.node != record.old.node }
        let partsMax = isRepairing ? 1 : Int(runtime[.replacementsMax])
        search: for group in node.groups where busy.count < partsMax {
            guard operations.working(on: group) == nil, let known = groups[group],
                let index = known.placementIndex(node: record.old.node)
            else {
                obstacle = "another operation is in progress on group \(group)"
                continue
            }
            guard
                !rules.repair.claims.contains(where: {
                    $0.group == group && $0.node != record.old.node
                })
            else {
                obstacle = "group \(group) must be repaired first"
                continue
            }
            guard serves(known) else {
                obstacle = lackOfService(known)
                continue
            }
            switch choose(
                group, replacing: known.record.placements[index], preference(of: record),
                with: record.new.node, record.new.node == .none ? .beyondReserve : .enough,
                in: places)
            {
            case .failure(let error): obstacle = error.message
            case .success(let plan):
                if busy.contains(where: plan.new.sharesDisk) { break search }
                guard !rules.repair.awaitedDisks.contains(where: plan.new.sharesDisk) else {
                    obstacle = "a repair needs the target disk of group \(group) first"
                    break search
                }
                busy.append(plan.new)
                places.take(plan.new, bytes: plan.bytes, isReceiving: true)
                start(
                    plan, origin: record.origin, reason: "part of operation \(record.id)",
                    parent: record.id, now: now, into: &effects)
            }
        }
        operations.note(busy.isEmpty ? obstacle : "", of: record.id)
    }
}
