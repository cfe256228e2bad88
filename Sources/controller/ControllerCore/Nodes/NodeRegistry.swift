import KVBase
import ShardCore

/// Admits nodes after checking their identities, names and addresses, and removes them from the cluster.
struct NodeRegistry: Sendable {
    private var pendingAdmissions: PendingAdmissions
    /// After a metadata restore, node IDs below this one may have been issued by metadata that was lost.
    private let issuedBelow: NodeID

    init(_ durable: DurableState) {
        pendingAdmissions = PendingAdmissions(durable.admissions)
        issuedBelow = durable.issuedBelow
    }

    mutating func register(
        _ connection: ConnectionID, _ request: NodeRegistration,
        _ grayFailures: inout GrayFailureDetector, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard outbox.isActive else {
            return outbox.emit(.reject(connection, DatabaseError.notActive))
        }
        let registration = NodeAddresses.resolvingWildcards(request, cluster)
        if let objection = objection(to: registration, cluster)
            ?? NodeAddresses.wrongFamily(of: request)
        {
            outbox.emit(.reject(connection, objection))
            recordIfRival(registration, &cluster)
            return logRefusal(objection, to: registration, &cluster, &outbox)
        }
        cluster.nodes.forgetRefusal(of: registration.name)
        var admission = Admission(
            connection: connection, incarnation: registration.incarnation,
            version: registration.version, formatVersions: registration.formatVersions,
            record: Node(
                id: registration.node, name: registration.name,
                rpcAddress: registration.rpcAddress, adminAddress: registration.adminAddress,
                zone: registration.zone, isSpare: registration.isSpare,
                diskCount: UInt8(registration.diskPaths.count)),
            renamed: nil, isNew: false, machine: registration.origin?.machine)
        var transaction = MetadataTransaction()
        if let known = knownNode(registration, cluster) {
            admission.record.id = known.record.id
            // Only operators move a node in or out of the spare pool once it is known.
            admission.record.isSpare = known.record.isSpare
            if admission.record == known.record {
                return admit(admission, &grayFailures, &cluster, &outbox)
            }
        } else {
            admission.isNew = true
            if registration.node == .none {
                admission.record.id = IDAllocators.take(&cluster.ids.node)
                transaction.changes.append(
                    pendingAdmissions.add(admission.record.id, incarnation: admission.incarnation))
            }
            transaction.put(cluster.ids)
        }
        if var old = cluster.nodes.named(registration.name)?.record, old.id != admission.record.id {
            old.name = "\(old.name)~\(old.id)"
            admission.renamed = old
            transaction.put(old)
        }
        transaction.put(admission.record)
        cluster.nodes.expect(admission)
        outbox.store(transaction, then: .admission(admission))
    }

    /// Admits the node whose record has just been stored.
    mutating func admitted(
        _ admission: Admission, _ authority: inout SecurityAuthority,
        _ grayFailures: inout GrayFailureDetector, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        cluster.nodes.applyStored(admission, now: cluster.now)
        if let old = admission.renamed {
            outbox.publish(.node(old))
            outbox.decide(
                "node \(old.id) is now called \(old.name): "
                    + (admission.isNew
                        ? "a wiped node took its name over as node \(admission.record.id)"
                        : "node \(admission.record.id) returned with its data directories"),
                event: .plain(.nodeRenamed), nodes: [old.id, admission.record.id], in: cluster)
            forgetFormerNodes(of: admission.record.name, but: old.id, &authority, &cluster, &outbox)
        }
        outbox.publish(.node(admission.record))
        admit(admission, &grayFailures, &cluster, &outbox)
    }

    /// Deletes the record of a pending admission. Call at a node's first heartbeat, which shows that it has stored
    /// its ID.
    mutating func confirmAdmission(of id: NodeID, _ outbox: inout Outbox) {
        if let change = pendingAdmissions.remove(id) { outbox.store(change) }
    }

    // MARK: Helpers

    private func admit(
        _ admission: Admission, _ grayFailures: inout GrayFailureDetector,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let id = admission.record.id
        guard let before = cluster.nodes[id] else { return }
        if let old = before.connection, old != admission.connection {
            outbox.emit(
                .reject(
                    old,
                    DatabaseError(
                        .fenced, "connection closed: a newer connection of node \(id) took over")))
        }
        let isRestart = before.incarnation != admission.incarnation
        if isRestart { LivenessMonitor.processRestarted(id, &grayFailures, &cluster, &outbox) }
        cluster.nodes.connect(admission, now: cluster.now)
        if let change = cluster.cleanStops.remove(id) { outbox.store(change) }
        outbox.emit(
            .admit(
                admission.connection,
                NodeAdmission(
                    node: id, cluster: cluster.clusterID, controllerTerm: outbox.term)))
        let event = ClusterEvent.nodeAdmitted(
            node: admission.record.name, id: id, address: admission.record.rpcAddress,
            isNew: admission.isNew)
        let text =
            event.text + (admission.record.isSpare ? " as a spare" : "")
            + (before.version.isEmpty || before.version == admission.version
                ? "" : "; it runs \(admission.version) now, was \(before.version)")
        // All nodes register after a failover. Only nodes that were logged as lost get an entry in the event log.
        let isBack = before.incarnation == 0 ? wasLoggedAsLost(before, outbox) : isRestart
        if admission.isNew || before.health == .down || isBack {
            outbox.decide(text, event: event, kind: .daemon, nodes: [id], in: cluster)
        } else {
            outbox.emit(.decided(text))
        }
    }

    /// Whether the node's last liveness event reports missing heartbeats.
    private func wasLoggedAsLost(_ node: NodeStatus, _ outbox: Outbox) -> Bool {
        for decision in outbox.log.decisions.reversed()
        where decision.nodes.count == 1 && decision.nodes[0] == node.record.id {
            switch decision.event {
            case .nodeAdmitted, .nodeUp: return false
            case .nodeDown, .nodeSuspect: return true
            default: continue
            }
        }
        return false
    }

    /// Adds the refusal of a registration to the event log, unless it is temporary or repeats the node's previous
    /// refusal. A refused node keeps retrying.
    private func logRefusal(
        _ objection: DatabaseError, to registration: NodeRegistration,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        let text = "refused node \(registration.name): \(objection.message)"
        guard objection.code != .unavailable,
            cluster.nodes.recordRefusal(
                text, objection.message, for: registration.name, now: cluster.now)
        else {
            return outbox.emit(.decided(text))
        }
        outbox.decide(
            text, event: .plain(.refused), nodes: [registration.node].filter { $0 != .none },
            isKeyless: true, in: cluster)
    }

    /// Returns the existing node that is registering again, if any. A process that lost the response to its first
    /// registration has no ID yet, and is recognized by its incarnation.
    private func knownNode(_ registration: NodeRegistration, _ cluster: ClusterRecords)
        -> NodeStatus?
    {
        if registration.node != .none { return cluster.nodes[registration.node] }
        guard let named = cluster.nodes.named(registration.name) else { return nil }
        let incarnation = pendingAdmissions.incarnation(of: named.record.id) ?? named.incarnation
        return incarnation != 0 && incarnation == registration.incarnation ? named : nil
    }

    private func objection(to registration: NodeRegistration, _ cluster: ClusterRecords)
        -> DatabaseError?
    {
        let name = registration.name
        guard (1...Limits.daemonNameBytesMax).contains(name.utf8.count), !name.contains("~") else {
            return DatabaseError(
                .invalidRequest,
                "a node name must have 1 to \(Limits.daemonNameBytesMax) bytes and no '~', "
                    + "not '\(name.prefix(Limits.daemonNameBytesMax))'")
        }
        guard !registration.rpcAddress.isEmpty,
            (1...Limits.dataDirectoriesMax).contains(registration.diskPaths.count)
        else {
            return DatabaseError(
                .invalidRequest,
                "a node needs an RPC address and 1 to \(Limits.dataDirectoriesMax) data directories"
            )
        }
        for text in [registration.zone, registration.rpcAddress, registration.adminAddress]
        where text.utf8.count > Limits.nodeTextBytesMax {
            return DatabaseError(
                .invalidRequest,
                "the zone and the addresses of a node can have at most "
                    + "\(Limits.nodeTextBytesMax) bytes, not \(text.utf8.count)")
        }
        guard registration.formatVersions.highest >= cluster.formatUpgrade.admitted.rawValue else {
            return DatabaseError(
                .refused,
                "\(name) supports format versions up to \(registration.formatVersions.highest), but this "
                    + "cluster is at format version \(cluster.formatUpgrade.admitted.rawValue): install a newer "
                    + "version for it")
        }
        if registration.cluster != 0, registration.cluster != cluster.clusterID {
            return DatabaseError(
                .refused,
                "node \(name) belongs to cluster \(hex(registration.cluster)), this is cluster "
                    + "\(hex(cluster.clusterID)); keep its data: check its controllers setting, and that "
                    + "the controllers started on the right data directories")
        }
        if let objection = NodeAddresses.unreachability(of: registration, cluster) {
            return objection
        }
        if cluster.nodes.admissions.contains(where: {
            $0.record.name == name || $0.record.id == registration.node
        }) {
            return DatabaseError(.unavailable, "node \(name) is being registered; retry")
        }
        let holder = cluster.nodes.named(name).flatMap {
            $0.record.id == registration.node ? nil : $0
        }
        // Renaming a node would store its record again after its deletion.
        if [holder, cluster.nodes[registration.node]].contains(where: { $0?.isBeingRemoved == true }
        ) {
            return DatabaseError(.unavailable, "node \(name) is being removed; retry")
        }
        guard registration.node != .none else {
            guard let named = cluster.nodes.named(name),
                named.incarnation != registration.incarnation,
                isHeard(named, cluster)
            else { return nil }
            return DatabaseError(
                .refused,
                "a node named \(name) is live as node \(named.record.id); stop it or choose "
                    + "another name")
        }
        guard registration.cluster != 0, let known = cluster.nodes[registration.node] else {
            // Admitted by metadata that was lost: it keeps its identity and what it holds, unless a newer node has its name.
            let isNewest =
                cluster.nodes.named(name).map { $0.record.id < registration.node } ?? true
            if registration.cluster != 0, registration.node < issuedBelow, isNewest { return nil }
            let reason =
                registration.cluster != 0 && registration.node.rawValue < cluster.ids.node
                ? "was removed from this cluster" : "was not issued by this cluster's metadata"
            return DatabaseError(
                .fenced,
                "node id \(registration.node) \(reason); its data may be the only copy: to join as a new node, "
                    + "move the data directories of \(name) aside and keep them (Runbooks/RK028.md)"
            )
        }
        if known.record.name != name {
            // A node without a name of its own may take any, so that it can run beside its successor.
            guard known.record.name.contains("~"),
                holder == nil || !known.wasWiped || known.configuredName == name
            else {
                return DatabaseError(
                    .fenced,
                    "node \(registration.node) is registered as \(known.configuredName), not "
                        + "\(name); start it under that name"
                )
            }
            let readmission = holder.map {
                Readmission(
                    returning: registration,
                    bringsData: !known.groups.isEmpty || cluster.hasHintReplica(known.record.id),
                    holder: $0,
                    isHolderRunning: isHeard($0, cluster),
                    isHolderIndispensable: isIndispensable($0, cluster))
            }
            if let objection = readmission?.objection { return objection }
        }
        if isRival(registration, of: known, cluster) {
            return DatabaseError(
                .unavailable,
                "another process runs as node \(registration.node) and sent a heartbeat "
                    + "\((cluster.now - known.lastHeard).count / 1_000_000) ms ago; retry")
        }
        return nil
    }

    /// Whether another process is running as the registering node.
    private func isRival(
        _ registration: NodeRegistration, of known: NodeStatus, _ cluster: ClusterRecords
    ) -> Bool {
        known.incarnation != registration.incarnation && isHeard(known, cluster)
    }

    private func recordIfRival(_ registration: NodeRegistration, _ cluster: inout ClusterRecords) {
        guard registration.cluster == cluster.clusterID,
            let known = cluster.nodes[registration.node],
            isRival(registration, of: known, cluster)
        else { return }
        let now = cluster.now
        let since = known.rival.flatMap {
            $0.incarnation == registration.incarnation ? $0.since : nil
        }
        cluster.nodes.update(registration.node) {
            $0.rival = NodeRival(
                incarnation: registration.incarnation, address: registration.rpcAddress,
                since: since ?? now, refusedAt: now)
        }
    }

    /// Whether the node may store something that the cluster has nowhere else.
    private func holdsData(_ node: NodeStatus, _ cluster: ClusterRecords) -> Bool {
        !node.groups.isEmpty || cluster.hasHintReplica(node.record.id)
            || cluster.pendingDeletions.retired(on: node.record.id).contains { $0.end != nil }
    }

    private func isIndispensable(_ node: NodeStatus, _ cluster: ClusterRecords) -> Bool {
        node.groups.compactMap { cluster.groups[$0]?.record.placements }.contains { placements in
            placements.count { $0.node != node.record.id && cluster.nodes[$0.node]?.isLive == true }
                <= placements
                .count / 2
        }
    }

    private func isHeard(_ node: NodeStatus, _ cluster: ClusterRecords) -> Bool {
        node.connection != nil && cluster.now - node.lastHeard < cluster.settings.nodeSuspectAfter
    }

    mutating func removeNode(
        _ name: String, _ request: RequestID, _ authority: inout SecurityAuthority,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) throws(DatabaseError) {
        try remove(
            try cluster.find(node: name), because: OperationRecord.operatorReason, request,
            &authority, &cluster, &outbox)
    }

    /// Removes the records of the earlier nodes that lost `name` after a wipe, except `last`, because every daemon
    /// dials every node in the cluster map. A node that still holds data is removed at a later registration.
    private mutating func forgetFormerNodes(
        of name: String, but last: NodeID, _ authority: inout SecurityAuthority,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        for node in cluster.nodes.elements
        where node.record.id != last && node.wasWiped && node.configuredName == name
            && !holdsData(node, cluster)
        {
            try? remove(
                node, because: "\(name) changed its data directories again", nil, &authority,
                &cluster, &outbox)
        }
    }

    private mutating func remove(
        _ node: NodeStatus, because reason: String, _ request: RequestID?,
        _ authority: inout SecurityAuthority, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let (id, name) = (node.record.id, node.record.name)
        try NodeChanges.checkEmpty(node, "be removed", cluster)
        guard node.connection == nil,
            !cluster.nodes.admissions.contains(where: { $0.record.id == id || $0.renamed?.id == id }
            )
        else {
            throw DatabaseError(
                .refused, "\(name) is still running; stop it first, or it would have to join again")
        }
        try cluster.checkUnoccupied(node)
        var transaction = GrayFailureDetector.transaction(saving: Probation(), of: id)
        transaction.changes += [
            .delete(key: StoreKey.node(id)), .delete(key: StoreKey.held(id)),
            .delete(key: StoreKey.weight(id)), .delete(key: StoreKey.maintenance(id)),
        ]
        if let change = pendingAdmissions.remove(id) { transaction.changes.append(change) }
        if let change = cluster.cleanStops.remove(id) { transaction.changes.append(change) }
        let left = cluster.pendingDeletions.retired(on: id)
        for replica in left {
            transaction.changes.append(.delete(key: StoreKey.retired(replica.replica)))
        }
        // Certificates are revoked by name, which a node shares with its predecessors and successors.
        let namesake = cluster.nodes.elements.first {
            $0.record.id != id && !$0.isBeingRemoved && $0.configuredName == node.configuredName
                && (!$0.wasWiped || holdsData($0, cluster))
        }
        let revocation = namesake == nil ? authority.revoke(node: node.configuredName, cluster) : []
        transaction.changes += revocation
        cluster.nodes.update(id) {
            ($0.isHeld, $0.maintenanceEnd, $0.isBeingRemoved) = (true, nil, true)
        }
        outbox.decide(
            .nodeRemoved(node: name, id: id),
            detail: ": \(reason)"
                + (left.isEmpty
                    ? ""
                    : "; not deleted from its disks: \(plural(left.count, "replaced replica"))"),
            nodes: [id], in: cluster)
        outbox.store(
            transaction, then: .nodeChanged(.removed(id, isRevoked: !revocation.isEmpty), request))
    }
}

extension NodeStatus {
    /// Whether another node, started with other data directories, has taken this node's name. This node is then called
    /// `NAME~ID`, and may still return; see `Readmission`.
    public var wasWiped: Bool {
        record.name.contains("~") && record.name != Node.placeholderName(record.id)
    }

    /// The name in the node's settings and certificate, without the `~ID` that it gets on losing that name.
    public var configuredName: String {
        wasWiped ? String(record.name.prefix { $0 != "~" }) : record.name
    }

    /// A phrase that tells an operator what to start to bring the node back. It is the node's name, and also mentions
    /// the data directories if another node took that name after a wipe.
    public var startTarget: String {
        wasWiped ? "\(configuredName) on the data directories of node \(record.id)" : record.name
    }

    /// Whether another node has taken this node's name after a wipe, and this node has no replicas left.
    var isSuperseded: Bool { groups.isEmpty && wasWiped }
}

extension Node {
    /// Returns the name of a node whose ID is all that a metadata restore could recover.
    public static func placeholderName(_ id: NodeID) -> String { "unknown~\(id)" }
}
