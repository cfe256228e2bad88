// Forming groups and bringing their replicas into being.

import KVBase
import ShardCore

extension Controller {
    /// Forms the first groups once enough nodes are there and others had time to come.
    mutating func maybeForm(now: Instant, into effects: inout ControllerEffects) {
        let kind = GroupKind(engine: .lsm, replicas: settings.replicasDefault)
        guard !awaitsNodes(now: now), !groups.hasAny(of: kind) else { return }
        let planned: Result<[GroupRecord], DatabaseError> = plan(kind)
        guard case .success(let records) = planned else { return }
        var transaction = MetadataTransaction()
        for record in records { transaction.put(record) }
        transaction.put(ids)
        store(transaction, then: .groupsFormed(records), into: &effects)
    }

    /// Whether nodes are still joining, so that groups formed now would leave some out.
    func awaitsNodes(now: Instant) -> Bool {
        guard let first = nodes.firstAdmittedAt else { return true }
        return now - first < settings.formationDelay
            && now - nodes.lastAdmittedAt < settings.formationQuiet
    }

    /// The number of groups of a kind that are formed at once. Shards cannot move between quorum
    /// groups, so there is one of those per node, to spread the load.
    func groupsFormed(of kind: GroupKind) -> Int {
        let eligible = kind.isRaftGroup ? 0 : nodes.elements.count(where: \.isEligible)
        return max(1, settings.groupsInitial, eligible)
    }

    /// Plans the first groups of a kind and allocates their ids, which the caller stores with
    /// `ids`. With too few nodes, Raft groups shrink, down to `replicas.min`. Quorum groups never
    /// do.
    mutating func plan(_ kind: GroupKind) -> Result<[GroupRecord], DatabaseError> {
        var placer = places(now: stepTime)
        let replicas = kind.replicas
        let needed = kind.isRaftGroup ? min(replicas, Int(runtime[.replicasMin])) : replicas
        var records: [GroupRecord] = []
        for _ in 0..<groupsFormed(of: kind) {
            let chosen = placer.form(count: replicas, space: .any)
            guard chosen.count >= needed else {
                return .failure(
                    DatabaseError(
                        .refused,
                        "a group of \(replicas) replicas needs \(needed) live nodes that are not "
                            + "spares, found \(chosen.count)"))
            }
            var group = ids.newGroup(on: chosen, engine: kind.engine)
            group.isRaftGroup = kind.isRaftGroup
            records.append(GroupRecord(group: group, wanted: replicas))
        }
        for record in records { groups.plan(record) }
        return .success(records)
    }

    mutating func formed(_ records: [GroupRecord], now: Instant) {
        for record in records {
            let id = record.group.id
            groups.insert(record, on: &nodes)
            groups.update(id) { group in
                group.leaderlessSince = now
                group.reportedAt = group.reportedAt.map { _ in now }
            }
            outbox.publish(.group(record.shown))
            groups.attend(id)
        }
        for record in records { createReplicas(of: record.group.id, now: now) }
    }

    /// Tells the nodes of a group to create the replicas that were never created.
    mutating func createReplicas(of id: GroupID, now: Instant) {
        guard let group = groups[id] else { return }
        for (index, placement) in group.stored.members.enumerated()
        where group.createdMask & (1 << index) == 0 && group.createAgainAt[index] <= now {
            // What a node that has not reported yet hosts is not known.
            guard let node = nodes[placement.node], node.isLive, node.hasReported else { continue }
            outbox.forget(group.createCommands[index])
            let sent = outbox.command(
                placement.node, .createReplica(group.stored.shown, placement.replica),
                .createReplica(id, placement.replica))
            let again = now + settings.commandTimeout
            groups.update(id) { group in
                group.createAgainAt[index] = again
                group.createCommands[index] = sent
            }
        }
    }

    mutating func replicaOutcome(
        _ id: GroupID, _ replica: ReplicaID, _ node: NodeID, _ error: DatabaseError?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        // The group may have given it up meanwhile.
        guard let index = groups[id]?.stored.members.firstIndex(where: { $0.replica == replica })
        else { return }
        if let error {
            effects.append(
                .decided("node \(node) did not create its replica of group \(id): \(error)"))
            return
        }
        groups.update(id) { $0.createdMask |= 1 << index }
        consider(id, now: now, into: &effects)
    }

    /// Stores changes to a group's record: created replicas and its first leader.
    mutating func maybeStoreGroup(_ id: GroupID, into effects: inout ControllerEffects) {
        guard let group = groups[id], !group.isStoring else { return }
        var record = group.stored
        let isFormed = record.group.state == .creating && serves(group)
        if isFormed { record.group.state = .active }
        // While it is being created, a restart asks the nodes again; afterwards every replica counts.
        guard
            isFormed
                || (record.group.state == .active
                    && record.createdMask != group.createdMask)
        else { return }
        record.createdMask = group.createdMask
        groups.update(id) { $0.isStoring = true }
        var transaction = MetadataTransaction()
        transaction.put(record)
        store(transaction, then: .groupChanged(record), into: &effects)
    }

    mutating func changed(_ record: GroupRecord) {
        guard let before = groups[record.group.id]?.stored.shown else { return }
        groups.keep(record)
        if before != record.shown { outbox.publish(.group(record.shown)) }
    }

    /// Applies stored placements to the group's status.
    mutating func takeOver(placementsOf record: GroupRecord, now: Instant) {
        let id = record.group.id
        guard let before = groups[id] else { return }
        endAttempt(id)
        let isLeaderGone = before.record.placements.contains {
            $0.node == before.leader.node && !record.group.placements.contains($0)
        }
        if isLeaderGone {
            loseLeader(id, isLost: false, because: "its replica left the group", now: now)
        }
        groups.replace(record, on: &nodes, now: now)
        outbox.publish(.group(record.shown))
    }
}

extension IDAllocators {
    /// Allocates the IDs of a new group and its replicas.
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
