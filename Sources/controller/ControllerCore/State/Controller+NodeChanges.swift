// What operators change about nodes: their weight, whether they are spares, and forgetting them.

import KVBase
import ShardCore

/// A change to a node that is being stored.
enum NodeChange: Sendable {
    case weight(NodeID, UInt8)
    /// The node's new record. A node that enters the spare pool is no longer held.
    case pool(Node)
    /// `isSentAway` means that the removal also revoked the node's certificates.
    case removed(NodeID, isSentAway: Bool)
    /// The start or end of a maintenance. Both take effect as soon as they are decided.
    case maintenance
    case probationEnded
}

extension Controller {
    mutating func setWeight(
        of name: String, to weight: UInt8, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let node = try find(node: name)
        guard weight <= NodeStatus.weightMax else {
            throw DatabaseError(
                .refused,
                "a node weight must be a number from 0 to \(NodeStatus.weightMax) (default: "
                    + "\(NodeStatus.defaultWeight)), not \(weight)")
        }
        let id = node.record.id
        var transaction = MetadataTransaction()
        transaction.put(weight: weight, of: id)
        decide(
            .weightChanged(node: name, from: node.weight, to: weight),
            detail: weight == 0 ? obstacleToEmpty(node, now: now).map { "; \($0)" } ?? "" : "",
            nodes: [id], now: now, into: &effects)
        store(transaction, then: .nodeChanged(.weight(id, weight), request), into: &effects)
    }

    /// Explains, as far as is known, why balancing leaves replicas on a node of weight 0.
    private func obstacleToEmpty(_ node: NodeStatus, now: Instant) -> String? {
        guard !node.groups.isEmpty else { return nil }
        guard mode(of: .rebalance) != .off else {
            return "its replicas stay: the rule rebalance is off"
        }
        let placer = places(now: now)
        for id in node.groups {
            guard let group = groups[id], let index = group.placementIndex(node: node.record.id)
            else { continue }
            switch choose(id, replacing: group.record.placements[index], .share, in: placer) {
            case .failure(let error): return "replicas stay there: \(error.message)"
            case .success(let plan) where plan.isSpare:
                return "replicas stay there, because only spares could take over: "
                    + Shell.kvctl("node drain", node.record.name)
            case .success: break
            }
        }
        return nil
    }

    mutating func setSpare(
        _ name: String, _ isSpare: Bool, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let node = try find(node: name)
        let id = node.record.id
        let repair =
            formatVersion >= .spareReturn ? SpareReturn.repair(of: id, in: operations) : nil
        // A script that returns a repaired node to the pool must not fail because the controller was faster.
        guard node.record.isSpare != isSpare || (isSpare && repair != nil) else {
            throw DatabaseError(
                .refused, isSpare ? "\(name) is a spare already" : "\(name) is not a spare")
        }
        if isSpare {
            try checkEmpty(node, "become a spare")
            try checkUnoccupied(node)
        }
        var transaction = MetadataTransaction()
        if var repair {
            // The operator's choice is final: no controller returns the node to the pool for this repair again.
            repair.wasSpare = false
            transaction.put(StoreKey.operation(repair.id)) { repair.encode(into: &$0) }
            operations.forgetSpare(of: repair.id)
        }
        changePool(
            node, isSpare: isSpare, because: OperationRecord.operatorReason, with: transaction,
            request, now: now, into: &effects)
    }

    /// Does nothing if the node has just been chosen for a replica.
    mutating func makeSpare(
        _ id: NodeID, because reason: String, into effects: inout ControllerEffects
    ) {
        guard let node = nodes[id], (try? checkEmpty(node, "become a spare")) != nil else { return }
        changePool(
            node, isSpare: true, because: reason, with: MetadataTransaction(), nil, now: now,
            into: &effects)
    }

    private mutating func changePool(
        _ node: NodeStatus, isSpare: Bool, because reason: String, with other: MetadataTransaction,
        _ request: RequestID?, now: Instant, into effects: inout ControllerEffects
    ) {
        let (id, name) = (node.record.id, node.record.name)
        var record = node.record
        record.isSpare = isSpare
        var transaction = other
        transaction.put(record)
        if isSpare, node.isHeld {
            transaction.changes.append(.delete(key: StoreKey.held(id)))
        }
        // Stop relying on the node at once. Any later decision is stored after this one.
        nodes.update(id) { $0.record.isSpare = isSpare }
        decide(
            "\(name) is \(isSpare ? "a spare" : "no longer a spare"): \(reason)",
            event: .plain(.spareChanged),
            nodes: [id], now: now, into: &effects)
        store(transaction, then: .nodeChanged(.pool(record), request), into: &effects)
    }

    mutating func removeNode(
        _ name: String, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try remove(
            try find(node: name), because: OperationRecord.operatorReason, request, now: now,
            into: &effects)
    }

    /// Every daemon dials every node in the map, so a repeatedly wiped node keeps only its last
    /// former id. A former id that is still needed is removed the next time.
    mutating func forgetFormerNodes(
        of name: String, but last: NodeID, now: Instant, into effects: inout ControllerEffects
    ) {
        for node in nodes.elements
        where node.record.id != last && node.wasWiped && node.configuredName == name
            && !holdsData(node)
        {
            try? remove(
                node, because: "\(name) changed its data directories again", nil, now: now,
                into: &effects)
        }
    }

    private mutating func remove(
        _ node: NodeStatus, because reason: String, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let (id, name) = (node.record.id, node.record.name)
        try checkEmpty(node, "be removed")
        guard node.connection == nil,
            !nodes.admissions.contains(where: { $0.record.id == id || $0.renamed?.id == id })
        else {
            throw DatabaseError(
                .refused, "\(name) is still running; stop it first, or it would have to join again")
        }
        try checkUnoccupied(node)
        var transaction = transaction(saving: Probation(), of: id)
        transaction.changes += [
            .delete(key: StoreKey.node(id)), .delete(key: StoreKey.held(id)),
            .delete(key: StoreKey.weight(id)), .delete(key: StoreKey.maintenance(id)),
        ]
        if let change = pendingAdmissions.remove(id) { transaction.changes.append(change) }
        if let change = cleanStops.remove(id) { transaction.changes.append(change) }
        let left = pendingDeletions.retired(on: id)
        for replica in left {
            transaction.changes.append(.delete(key: StoreKey.retired(replica.replica)))
        }
        // Certificates are revoked by name, which a node shares with its predecessors and successors.
        let namesake = nodes.elements.first {
            $0.record.id != id && !$0.isBeingRemoved && $0.configuredName == node.configuredName
                && (!$0.wasWiped || holdsData($0))
        }
        let voided = namesake == nil ? sendAway(node: node.configuredName, now: now) : []
        transaction.changes += voided
        nodes.update(id) { ($0.isHeld, $0.maintenanceEnd, $0.isBeingRemoved) = (true, nil, true) }
        decide(
            .nodeRemoved(node: name, id: id),
            detail: ": \(reason)"
                + (left.isEmpty
                    ? ""
                    : "; not deleted from its disks: \(plural(left.count, "replaced replica"))"),
            nodes: [id], now: now, into: &effects)
        store(
            transaction, then: .nodeChanged(.removed(id, isSentAway: !voided.isEmpty), request),
            into: &effects)
    }

    mutating func nodeChanged(
        _ change: NodeChange, _ request: RequestID?, into effects: inout ControllerEffects
    ) {
        switch change {
        case .weight(let id, let weight): nodes.update(id) { $0.weight = weight }
        case .pool(let record):
            if record.isSpare { nodes.update(record.id) { $0.isHeld = false } }
            outbox.publish(.node(record))
        case .maintenance, .probationEnded: break
        case .removed(let id, let isSentAway):
            if let connection = nodes.remove(id)?.connection {
                effects.append(
                    .reject(connection, DatabaseError(.fenced, "node \(id) was removed")))
            }
            if isSentAway { securityStored(now: stepTime, into: &effects) }
            for replica in pendingDeletions.retired(on: id) {
                pendingDeletions.remove(replica.replica)
            }
            peerComparison.forget(id)
            forgetLinks(of: id, now: now)
            outbox.publish(.nodeRemoved(id))
        }
        if let request { outbox.respond(request, .success(.none)) }
    }

    private func checkEmpty(_ node: NodeStatus, _ wish: String) throws(DatabaseError) {
        let name = node.record.name
        guard node.groups.isEmpty else {
            let way =
                node.isLive
                ? Shell.kvctl("node drain", name)
                : "\(Shell.kvctl("replace", name)), or start it and drain it"
            throw DatabaseError(
                .refused,
                "\(name) holds \(plural(node.groups.count, "replica")) and cannot \(wish); first: \(way)"
            )
        }
        let id = node.record.id
        guard !hasHintReplica(id) else {
            throw DatabaseError(
                .refused,
                "\(name) holds hints for other nodes and cannot \(wish); first: "
                    + Shell.kvctl("node drain", name)
            )
        }
        if let arrival = arrival(at: node) { throw arrival }
    }

    /// Returns an error if a replica is being copied to a node that otherwise looks empty.
    func arrival(at node: NodeStatus) -> DatabaseError? {
        let (id, name) = (node.record.id, node.record.name)
        let coming = operations.open.first {
            $0.record.kind.bringsReplica && !$0.isProposed && $0.record.new.node == id
        }
        if let coming {
            return DatabaseError(
                .refused,
                "operation \(coming.record.id) is copying a replica to \(name); wait for it, or "
                    + "stop it with: kvctl ops cancel \(coming.record.id)")
        }
        if groups.planned.contains(where: { $0.group.placements.contains { $0.node == id } }) {
            return DatabaseError(.unavailable, "a group is being formed on \(name); retry")
        }
        let isChosen = outbox.isStoring {
            $0.kind.bringsReplica && $0.new.node == id && $0.step != .proposed && !$0.isFinished
        }
        return isChosen
            ? DatabaseError(
                .unavailable, "\(name) has just been chosen to host a new replica; retry")
            : nil
    }
}
