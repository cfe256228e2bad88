// Admits nodes, and checks their identities, names and addresses.

import KVBase
import ShardCore

extension Controller {
    mutating func register(
        _ connection: ConnectionID, _ request: NodeRegistration, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard isActive else { return effects.append(.reject(connection, notActing)) }
        let registration = placed(request)
        if let objection = objection(to: registration, now: now) ?? wrongFamily(of: request) {
            effects.append(.reject(connection, objection))
            return note(objection, to: registration, now: now, into: &effects)
        }
        nodes.forgetRefusal(of: registration.name)
        var admission = Admission(
            connection: connection, incarnation: registration.incarnation,
            version: registration.version, formatVersions: registration.formatVersions,
            record: Node(
                id: registration.node, name: registration.name,
                rpcAddress: registration.rpcAddress, adminAddress: registration.adminAddress,
                zone: registration.zone, isSpare: registration.isSpare,
                diskCount: UInt8(registration.diskPaths.count)),
            renamed: nil, isNew: false, machine: registration.sighting?.machine)
        var transaction = MetadataTransaction()
        if let known = knownNode(registration) {
            admission.record.id = known.record.id
            // Only operators move a node in or out of the spare pool once it is known.
            admission.record.isSpare = known.record.isSpare
            if admission.record == known.record {
                return admit(admission, now: now, into: &effects)
            }
        } else {
            admission.isNew = true
            if registration.node == .none {
                admission.record.id = IDAllocators.take(&ids.node)
                transaction.changes.append(
                    pendingAdmissions.add(admission.record.id, incarnation: admission.incarnation))
            }
            transaction.put(ids)
        }
        if var old = nodes.named(registration.name)?.record, old.id != admission.record.id {
            old.name = "\(old.name)~\(old.id)"
            admission.renamed = old
            transaction.put(old)
        }
        transaction.put(admission.record)
        nodes.expect(admission)
        store(transaction, then: .admission(admission), into: &effects)
    }

    mutating func admitted(
        _ admission: Admission, now: Instant, into effects: inout ControllerEffects
    ) {
        nodes.keep(admission, now: now)
        if let old = admission.renamed {
            outbox.publish(.node(old))
            decide(
                "node \(old.id) is now called \(old.name): "
                    + (admission.isNew
                        ? "a wiped node took its name over as node \(admission.record.id)"
                        : "node \(admission.record.id) returned with its data directories"),
                event: .plain(.nodeRenamed),
                nodes: [old.id, admission.record.id], now: now, into: &effects)
            forgetFormerNodes(of: admission.record.name, but: old.id, now: now, into: &effects)
        }
        outbox.publish(.node(admission.record))
        admit(admission, now: now, into: &effects)
    }

    /// A heartbeat shows that the node has stored its id.
    mutating func confirmAdmission(of id: NodeID, into effects: inout ControllerEffects) {
        guard let change = pendingAdmissions.remove(id) else { return }
        var transaction = MetadataTransaction()
        transaction.changes = [change]
        store(transaction, then: .nothing, into: &effects)
    }

    // MARK: Helpers

    private mutating func admit(
        _ admission: Admission, now: Instant, into effects: inout ControllerEffects
    ) {
        let id = admission.record.id
        guard let before = nodes[id] else { return }
        if let old = before.connection, old != admission.connection {
            effects.append(
                .reject(
                    old,
                    DatabaseError(
                        .fenced, "connection closed: a newer connection of node \(id) took over")))
        }
        let isRestart = before.incarnation != admission.incarnation
        if isRestart { forget(reportsOf: id, now: now, into: &effects) }
        nodes.connect(admission, now: now)
        if let change = cleanStops.remove(id) {
            var transaction = MetadataTransaction()
            transaction.changes = [change]
            store(transaction, then: .nothing, into: &effects)
        }
        effects.append(
            .admit(
                admission.connection,
                NodeAdmission(
                    node: id, cluster: cluster, controllerTerm: term,
                    reminders: reminders(for: before))))
        let event = ClusterEvent.nodeAdmitted(
            node: admission.record.name, id: id, address: admission.record.rpcAddress,
            isNew: admission.isNew)
        let text =
            event.text(at: formatVersion) + (admission.record.isSpare ? " as a spare" : "")
            + (before.version.isEmpty || before.version == admission.version
                ? "" : "; it runs \(admission.version) now, was \(before.version)")
        // After a change of controllers all of them come: that is news only of those that were lost.
        let isBack = before.incarnation == 0 ? isToldLost(before) : isRestart
        if admission.isNew || before.health == .down || isBack {
            decide(text, event: event, kind: .daemon, nodes: [id], now: now, into: &effects)
        } else {
            effects.append(.decided(text))
        }
    }

    /// Whether the node's last liveness event reports missing heartbeats.
    private func isToldLost(_ node: NodeStatus) -> Bool {
        for decision in log.decisions.reversed()
        where decision.nodes.count == 1 && decision.nodes[0] == node.record.id {
            switch decision.event {
            case .nodeAdmitted, .nodeUp: return false
            case .nodeDown, .nodeSuspect: return true
            default: continue
            }
        }
        return false
    }

    /// Logs a refusal only once, because a refused node keeps retrying.
    private mutating func note(
        _ objection: DatabaseError, to registration: NodeRegistration, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let text = "refused node \(registration.name): \(objection.message)"
        guard objection.code != .unavailable,
            nodes.isNews(text, objection.message, for: registration.name, now: now)
        else {
            return effects.append(.decided(text))
        }
        decide(
            text, event: .plain(.refused), nodes: [registration.node].filter { $0 != .none },
            now: now, into: &effects)
    }

    /// The node this registration returns as. A new process that lost the answer to its first
    /// registration comes back without an identity, but with its incarnation.
    private func knownNode(_ registration: NodeRegistration) -> NodeStatus? {
        if registration.node != .none { return nodes[registration.node] }
        guard let named = nodes.named(registration.name) else { return nil }
        let incarnation = pendingAdmissions.incarnation(of: named.record.id) ?? named.incarnation
        return incarnation != 0 && incarnation == registration.incarnation ? named : nil
    }

    private func objection(to registration: NodeRegistration, now: Instant) -> DatabaseError? {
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
        guard registration.formatVersions.highest >= formatUpgrade.admitted.rawValue else {
            return DatabaseError(
                .refused,
                "\(name) supports format versions up to \(registration.formatVersions.highest), but this "
                    + "cluster is at format version \(formatUpgrade.admitted.rawValue): install a newer "
                    + "version for it")
        }
        if registration.cluster != 0, registration.cluster != cluster {
            return DatabaseError(
                .refused,
                "node \(name) belongs to cluster \(hex(registration.cluster)), this is cluster "
                    + "\(hex(cluster)); keep its data: check its controllers setting, and that "
                    + "the controllers started on the right data directories")
        }
        if let objection = unreachability(of: registration) { return objection }
        if nodes.admissions.contains(where: {
            $0.record.name == name || $0.record.id == registration.node
        }) {
            return DatabaseError(.unavailable, "node \(name) is being registered; retry")
        }
        let holder = nodes.named(name).flatMap { $0.record.id == registration.node ? nil : $0 }
        // Renaming a node would store its record again after its deletion.
        if [holder, nodes[registration.node]].contains(where: { $0?.isBeingRemoved == true }) {
            return DatabaseError(.unavailable, "node \(name) is being removed; retry")
        }
        guard registration.node != .none else {
            guard let named = nodes.named(name), named.incarnation != registration.incarnation,
                isHeard(named, now: now)
            else { return nil }
            return DatabaseError(
                .refused,
                "a node named \(name) is live as node \(named.record.id); stop it or choose "
                    + "another name")
        }
        guard registration.cluster != 0, let known = nodes[registration.node] else {
            // Admitted by metadata that was lost: it keeps its identity and what it holds, unless a newer node has its name.
            let isNewest = nodes.named(name).map { $0.record.id < registration.node } ?? true
            if registration.cluster != 0, registration.node < issuedBelow, isNewest { return nil }
            let reason =
                registration.cluster != 0 && registration.node.rawValue < ids.node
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
                    bringsData: !known.groups.isEmpty || hasHintReplica(known.record.id),
                    holder: $0,
                    isHolderRunning: isHeard($0, now: now),
                    isHolderIndispensable: isIndispensable($0))
            }
            if let objection = readmission?.objection { return objection }
        }
        if known.incarnation != registration.incarnation, known.connection != nil,
            isHeard(known, now: now)
        {
            return DatabaseError(
                .unavailable,
                "another process runs as node \(registration.node) and sent a heartbeat "
                    + "\((now - known.lastHeard).count / 1_000_000) ms ago; retry")
        }
        return nil
    }

    /// Whether the node may store something that the cluster has nowhere else.
    func holdsData(_ node: NodeStatus) -> Bool {
        !node.groups.isEmpty || hasHintReplica(node.record.id)
            || pendingDeletions.retired(on: node.record.id).contains { $0.end != nil }
    }

    private func isIndispensable(_ node: NodeStatus) -> Bool {
        node.groups.compactMap { groups[$0]?.record.placements }.contains { placements in
            placements.count { $0.node != node.record.id && nodes[$0.node]?.isLive == true }
                <= placements
                .count / 2
        }
    }

    /// The name of a node of which a restore knew only the id.
    static func unknownNode(_ id: NodeID) -> String { "unknown~\(id)" }

    private func isHeard(_ node: NodeStatus, now: Instant) -> Bool {
        node.connection != nil && now - node.lastHeard < settings.nodeSuspectAfter
    }
}

extension NodeStatus {
    /// Whether a node with other data directories took its name. It may return; see `Readmission`.
    public var wasWiped: Bool {
        record.name.contains("~") && record.name != Controller.unknownNode(record.id)
    }

    /// The name in its settings and its certificate.
    public var configuredName: String {
        wasWiped ? String(record.name.prefix { $0 != "~" }) : record.name
    }

    /// What an operator has to start to bring it back.
    public var startTarget: String {
        wasWiped ? "\(configuredName) on the data directories of node \(record.id)" : record.name
    }

    /// Whether the node lost its name, and others have taken over all its replicas.
    var isSuperseded: Bool { groups.isEmpty && wasWiped }
}
