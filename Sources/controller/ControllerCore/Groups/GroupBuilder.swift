import KVBase
import ShardCore

/// Forms new replication groups, asks their nodes to create the replicas, and stores each group's record again when it
/// becomes active.
enum GroupBuilder {
    /// Forms the cluster's first groups once it has enough nodes, and further nodes have had time to join.
    static func formFirstGroups(_ cluster: inout ClusterRecords, _ outbox: inout Outbox) {
        let kind = GroupKind(engine: .lsm, replicas: cluster.settings.replicasDefault)
        guard !awaitsNodes(cluster), !cluster.groups.hasAny(of: kind) else { return }
        let planned: Result<[GroupRecord], DatabaseError> = planGroups(kind, &cluster)
        guard case .success(let records) = planned else { return }
        var transaction = MetadataTransaction()
        for record in records { transaction.put(record) }
        transaction.put(cluster.ids)
        outbox.store(transaction, then: .groupsFormed(records))
    }

    /// Whether the cluster's first groups should wait because no node has joined yet or nodes are still joining, so
    /// that groups formed now would leave some out.
    static func awaitsNodes(_ cluster: ClusterRecords) -> Bool {
        guard let first = cluster.nodes.firstAdmittedAt else { return true }
        return cluster.now - first < cluster.settings.formationDelay
            && cluster.now - cluster.nodes.lastAdmittedAt < cluster.settings.formationQuiet
    }

    /// Plans the first groups of a kind and allocates their IDs; the caller must store `cluster.ids` with them. With
    /// too few nodes, Raft groups get fewer replicas, down to `replicas.min`, and quorum groups are refused.
    static func planGroups(_ kind: GroupKind, _ cluster: inout ClusterRecords) -> Result<
        [GroupRecord], DatabaseError
    > {
        var placer = cluster.placer(now: cluster.now)
        let replicas = kind.replicas
        let needed = kind.isRaftGroup ? min(replicas, Int(cluster.runtime[.replicasMin])) : replicas
        var records: [GroupRecord] = []
        for _ in 0..<cluster.groupsFormed(of: kind) {
            let chosen = placer.form(count: replicas, space: .any)
            guard chosen.count >= needed else {
                return .failure(
                    DatabaseError(
                        .refused,
                        "a group of \(replicas) replicas needs \(needed) live nodes that are not "
                            + "spares, found \(chosen.count)"))
            }
            var group = cluster.ids.newGroup(on: chosen, engine: kind.engine)
            group.isRaftGroup = kind.isRaftGroup
            records.append(GroupRecord(group: group, wanted: replicas))
        }
        for record in records { cluster.groups.plan(record) }
        return .success(records)
    }

    /// Adds newly stored groups to the cluster's records, publishes them in the cluster map, and asks their nodes to
    /// create the replicas.
    static func formed(
        _ records: [GroupRecord], _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        for record in records {
            let id = record.group.id
            cluster.groups.insert(record, on: &cluster.nodes)
            cluster.groups.update(id) { group in
                group.leaderlessSince = cluster.now
                group.reportedAt = group.reportedAt.map { _ in cluster.now }
            }
            outbox.publish(.group(record.shown))
            cluster.groups.attend(id)
        }
        for record in records { createReplicas(of: record.group.id, &cluster, &outbox) }
    }

    /// Asks the nodes of a group to create the replicas that have never existed.
    static func createReplicas(
        of id: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard let group = cluster.groups[id] else { return }
        for (index, placement) in group.stored.members.enumerated()
        where group.createdMask & (1 << index) == 0 && group.createAgainAt[index] <= cluster.now {
            // What a node that has not reported yet hosts is not known.
            guard let node = cluster.nodes[placement.node], node.isLive, node.hasReported else {
                continue
            }
            outbox.forget(group.createCommands[index])
            let sent = outbox.command(
                placement.node, .createReplica(group.stored.shown, placement.replica),
                .createReplica(id, placement.replica))
            let again = cluster.now + cluster.settings.commandTimeout
            cluster.groups.update(id) { group in
                group.createAgainAt[index] = again
                group.createCommands[index] = sent
            }
        }
    }

    /// Stores the group's record if a new group has begun to serve, which makes it active, or if more replicas of an
    /// active group have been created. It does nothing while an earlier update is being stored.
    static func storeProgress(
        _ id: GroupID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard let group = cluster.groups[id], !group.isStoring else { return }
        var record = group.stored
        let isFormed = record.group.state == .creating && cluster.serves(group)
        if isFormed { record.group.state = .active }
        // While it is being created, a restart asks the nodes again; afterwards every replica counts.
        guard
            isFormed
                || (record.group.state == .active
                    && record.createdMask != group.createdMask)
        else { return }
        record.createdMask = group.createdMask
        cluster.groups.update(id) { $0.isStoring = true }
        var transaction = MetadataTransaction()
        transaction.put(record)
        outbox.store(transaction, then: .groupChanged(record))
    }

    static func progressStored(
        _ record: GroupRecord, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard let before = cluster.groups[record.group.id]?.stored.shown else { return }
        cluster.groups.applyStored(record)
        if before != record.shown { outbox.publish(.group(record.shown)) }
    }
}

extension IDAllocators {
    /// Returns a new group in the `.creating` state, with newly allocated IDs for the group and its replicas.
    mutating func newGroup(on placements: [Placement], engine: EngineKind) -> Group {
        Group(
            id: IDAllocators.take(&group), engine: engine,
            placements: placements.map { member in
                var placement = member
                placement.replica = IDAllocators.take(&replica)
                return placement
            }, state: .creating)
    }
}
