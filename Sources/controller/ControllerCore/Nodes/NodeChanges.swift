import KVBase
import ShardCore

/// A change to a node that is being stored.
enum NodeChange: Sendable {
    case weight(NodeID, UInt8)
    /// The node enters or leaves the spare pool, with this new record. Entering the pool also clears its drained state
    /// (`isHeld`).
    case pool(Node)
    /// `isRevoked` means that the removal also revoked the node's certificates.
    case removed(NodeID, isRevoked: Bool)
    /// The start or end of a maintenance. Both take effect as soon as they are decided.
    case maintenance
    case probationEnded
}

/// Changes what operators control about a node: its weight, whether it is a spare, and whether it is drained.
enum NodeChanges {
    static func setWeight(
        of name: String, to weight: UInt8, _ request: RequestID, _ cluster: ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let node = try cluster.find(node: name)
        guard weight <= NodeStatus.weightMax else {
            throw DatabaseError(
                .refused,
                "a node weight must be a number from 0 to \(NodeStatus.weightMax) (default: "
                    + "\(NodeStatus.defaultWeight)), not \(weight)")
        }
        let id = node.record.id
        var transaction = MetadataTransaction()
        transaction.put(weight: weight, of: id)
        outbox.decide(
            .weightChanged(node: name, from: node.weight, to: weight),
            detail: weight == 0 ? obstacleToEmpty(node, cluster).map { "; \($0)" } ?? "" : "",
            nodes: [id], in: cluster)
        outbox.store(transaction, then: .nodeChanged(.weight(id, weight), request))
    }

    /// Returns why balancing will leave replicas on a node of weight 0, or nil if no obstacle is known.
    private static func obstacleToEmpty(_ node: NodeStatus, _ cluster: ClusterRecords) -> String? {
        guard !node.groups.isEmpty else { return nil }
        guard cluster.mode(of: .rebalance) != .off else {
            return "its replicas stay: the rule rebalance is off"
        }
        let placer = cluster.placer(now: cluster.now)
        for id in node.groups {
            guard let group = cluster.groups[id],
                let index = group.placementIndex(node: node.record.id)
            else { continue }
            switch cluster.replicaPlanner.choose(
                id, replacing: group.record.placements[index], .share, in: placer)
            {
            case .failure(let error): return "replicas stay there: \(error.message)"
            case .success(let plan) where plan.isSpare:
                return "replicas stay there, because only spares could take over: "
                    + Shell.kvctl("node drain", node.record.name)
            case .success: break
            }
        }
        return nil
    }

    static func setSpare(
        _ name: String, _ isSpare: Bool, _ request: RequestID, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let node = try cluster.find(node: name)
        let id = node.record.id
        let repairs = SpareReturn.repairs(of: id, in: cluster.operations)
        // A script that returns a repaired node to the pool must not fail because the controller was faster.
        guard node.record.isSpare != isSpare || (isSpare && !repairs.isEmpty) else {
            throw DatabaseError(
                .refused, isSpare ? "\(name) is a spare already" : "\(name) is not a spare")
        }
        if isSpare {
            try checkEmpty(node, "become a spare", cluster)
            try cluster.checkUnoccupied(node)
        }
        var transaction = MetadataTransaction()
        for var repair in repairs {
            // The operator's choice is final: no controller returns the node to the pool for this repair again.
            repair.wasSpare = false
            transaction.put(StoreKey.operation(repair.id)) { repair.encode(into: &$0) }
            cluster.operations.forgetSpare(of: repair.id)
        }
        changePool(
            node, isSpare: isSpare, because: OperationRecord.operatorReason, with: transaction,
            request, &cluster, &outbox)
    }

    /// Puts an empty node into the spare pool. Does nothing if the node holds a replica or was just chosen for one.
    static func makeSpare(
        _ id: NodeID, because reason: String, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let node = cluster.nodes[id],
            (try? checkEmpty(node, "become a spare", cluster)) != nil
        else { return }
        changePool(
            node, isSpare: true, because: reason, with: MetadataTransaction(), nil, &cluster,
            &outbox)
    }

    private static func changePool(
        _ node: NodeStatus, isSpare: Bool, because reason: String, with other: MetadataTransaction,
        _ request: RequestID?, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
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
        cluster.nodes.update(id) { $0.record.isSpare = isSpare }
        outbox.decide(
            "\(name) is \(isSpare ? "a spare" : "no longer a spare"): \(reason)",
            event: .plain(.spareChanged), nodes: [id], in: cluster)
        outbox.store(transaction, then: .nodeChanged(.pool(record), request))
    }

    /// Lets a drained node receive replicas again.
    static func endDrain(
        _ name: String, _ request: RequestID, _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let node = try cluster.find(node: name)
        try cluster.checkUnoccupied(node)
        guard node.isHeld else {
            let state =
                node.weight == 0
                ? "only its weight of 0 keeps replicas away; raise it with kvctl node weight"
                : "it already accepts replicas"
            throw DatabaseError(.refused, "\(name) is not drained: \(state)")
        }
        let id = node.record.id
        let last = cluster.operations.elements.last { $0.empties(id) }
        outbox.decide(
            "\(name) may hold replicas again: \(OperationRecord.operatorReason)",
            event: .plain(.nodeUndrained), nodes: [id], in: cluster)
        outbox.store(
            .delete(key: StoreKey.held(id)), then: .released(id, request, last?.record.id ?? .none))
    }

    static func didStore(
        _ change: NodeChange, _ request: RequestID?, _ authority: inout SecurityAuthority,
        _ grayFailures: inout GrayFailureDetector, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        switch change {
        case .weight(let id, let weight): cluster.nodes.update(id) { $0.weight = weight }
        case .pool(let record):
            if record.isSpare { cluster.nodes.update(record.id) { $0.isHeld = false } }
            outbox.publish(.node(record))
        case .maintenance, .probationEnded: break
        case .removed(let id, let isRevoked):
            if let connection = cluster.nodes.remove(id)?.connection {
                outbox.emit(
                    .reject(connection, DatabaseError(.fenced, "node \(id) was removed")))
            }
            if isRevoked { authority.didStore(cluster, &outbox) }
            for replica in cluster.pendingDeletions.retired(on: id) {
                cluster.pendingDeletions.remove(replica.replica)
            }
            grayFailures.forget(id, cluster)
            outbox.publish(.nodeRemoved(id))
        }
        if let request { outbox.respond(request, .success(.none)) }
    }

    static func checkEmpty(_ node: NodeStatus, _ action: String, _ cluster: ClusterRecords)
        throws(DatabaseError)
    {
        let name = node.record.name
        guard node.groups.isEmpty else {
            let remedy =
                node.isLive
                ? Shell.kvctl("node drain", name)
                : "\(Shell.kvctl("replace", name)), or start it and drain it"
            throw DatabaseError(
                .refused,
                "\(name) holds \(plural(node.groups.count, "replica")) and cannot \(action); first: \(remedy)"
            )
        }
        let id = node.record.id
        guard !cluster.hasHintReplica(id) else {
            throw DatabaseError(
                .refused,
                "\(name) holds hints for other nodes and cannot \(action); first: "
                    + Shell.kvctl("node drain", name)
            )
        }
        if let arrival = cluster.arrival(at: node) { throw arrival }
    }
}
