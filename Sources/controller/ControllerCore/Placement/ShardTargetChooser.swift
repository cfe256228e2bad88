import BalanceCore
import KVBase
import ShardCore

/// The target group for a shard, and the groups that were rejected.
struct TargetChoice {
    /// The target group, or `.none` if a new group is to be created on `formsOn`.
    var group: GroupID
    var formsOn: [Placement] = []
    var skipped: [SkippedGroup] = []
    var grounds = ""
    var choosesLeader = false
}

/// Chooses the group that receives a shard: an existing one with room, or one that is formed for it.
struct ShardTargetChooser {
    let cluster: ClusterRecords

    /// Chooses a group for a shard that leaves `source`, with a size of `bytes` and `operations` requests per second.
    /// `isForRelief` rules out groups that would become as busy as the source is now.
    func choose(
        _ target: MoveTarget, for table: Table, from source: GroupID, bytes: UInt64,
        operations: UInt64, isForRelief: Bool = false, forcesCopy: Bool = false, now: Instant
    ) throws(DatabaseError) -> TargetChoice {
        let placer = cluster.placer(now: now)
        let handover = HandoverPolicy(cluster, from: source, for: table, forcesCopy: forcesCopy)
        switch target {
        case .group(let id), .found(let id):
            let space: ReplicaPlacer.SpaceRequirement =
                target == .group(id) ? .enough : .beyondReserve
            try check(id, takes: table, from: source, bytes: bytes, space, handover, in: placer)
            return TargetChoice(group: id)
        case .new: return try chooseNew(for: table, on: nil, bytes: bytes, handover, in: placer)
        case .newOn(let named):
            return try chooseNew(for: table, on: named, bytes: bytes, handover, in: placer)
        case .any:
            return try chooseAny(
                for: table, from: source, bytes: bytes, operations: operations,
                isForRelief: isForRelief, handover, in: placer)
        }
    }

    /// Chooses one group of the kind of `table` for `shards`, which all leave one group of another kind, and reserves
    /// their space in `placer`. The groups in `taken` are not considered.
    func choose(
        forAll shards: [Shard], of table: Table, except taken: [GroupID],
        in placer: inout ReplicaPlacer
    ) throws(DatabaseError) -> TargetChoice {
        let (source, bytes) = (shards[0].group, cluster.shards.bytes(of: shards))
        let handover = HandoverPolicy(cluster, from: source, for: table)
        let domains = FailureDomains(cluster.nodes)
        let candidates = cluster.groups.elements.filter { group in
            let id = group.record.id
            return group.kind == GroupKind(table) && !taken.contains(id)
                && objection(to: group, bytes: bytes, handover, in: placer) == nil
                && addedRisk(on: group.record.placements, over: source, domains) == nil
                && ShardAllocator.lackOfSpace(
                    for: shards.map(\.range), on: shards.map { _ in id }, cluster) == nil
        }
        let homes = groupsOfPartners(of: shards)
        func rank(_ group: GroupStatus) -> (Int, UInt64, GroupID) {
            let id = group.record.id
            return (homes.contains(id) ? 0 : 1, cluster.shards.bytes(in: id), id)
        }
        if let group = candidates.min(by: { rank($0) < rank($1) }) {
            for placement in group.record.placements { placer.expect(bytes, at: placement) }
            return TargetChoice(group: group.record.id)
        }
        let placements = try placementsOfNewGroup(for: table, bytes: bytes, in: placer)
        if let domain = addedRisk(on: placements, over: source, domains) {
            throw DatabaseError(
                .refused,
                "a new group of \(table.replicas) replicas would stop with \(domain.description), "
                    + "whose loss group \(source) survives; add a node in another \(domain.kind.rawValue)"
            )
        }
        for placement in placements { placer.reserve(placement, bytes: bytes) }
        return TargetChoice(group: .none, formsOn: placements)
    }

    /// Returns the groups with shards that transactions may use together with `shards`.
    private func groupsOfPartners(of shards: [Shard]) -> Set<GroupID> {
        let policy = cluster.keyspace
        let kept = Set(shards.filter { !policy.allowsSplit(of: $0) }.map(\.table))
        let related = kept.union(kept.flatMap { cluster.tables.colocated.memberIDs(with: $0) })
        return Set(cluster.shards.elements.filter { related.contains($0.table) }.map(\.group))
    }

    /// Returns a zone or host whose loss would stop a group on `placements`, if `source` survives the loss of any one.
    private func addedRisk(
        on placements: [Placement], over source: GroupID, _ domains: FailureDomains
    ) -> FailureDomain? {
        let before = cluster.groups[source]?.record.placements ?? []
        // Fewer than three replicas survive no loss, although they count as having no risk.
        guard before.count >= 3 else { return nil }
        let known = domains.risks(of: [(source, before.map(\.node))]).map(\.domain.kind)
        return domains.risks(of: [(.none, placements.map(\.node))]).map(\.domain).first {
            !known.contains($0.kind)
        }
    }

    /// Chooses the disks of a new target group, on the `named` nodes if given. The source's own disks are preferred,
    /// because they allow a handover, unless a copy has room elsewhere and would spread the data.
    private func chooseNew(
        for table: Table, on named: [NodeID]?, bytes: UInt64, _ handover: HandoverPolicy,
        in placer: ReplicaPlacer
    ) throws(DatabaseError) -> TargetChoice {
        let sameDisks =
            (named ?? []).allSatisfy(handover.isOnSource)
            ? handover.newGroup(ledBy: named?.first, in: placer) : nil
        let chosen: [Placement]
        do throws(DatabaseError) {
            if let named {
                chosen = try placementsOfNewGroup(for: table, on: named, bytes: bytes, in: placer)
            } else {
                chosen = try placementsOfNewGroup(for: table, bytes: bytes, in: placer)
            }
        } catch {
            guard let sameDisks else { throw error }
            return sameDisks
        }
        // The balancer names all nodes, and budgets no copy if they are those of the source.
        if let sameDisks, named?.count == chosen.count || !handover.spreadsData(to: chosen) {
            return sameDisks
        }
        return TargetChoice(group: .none, formsOn: chosen, choosesLeader: named?.isEmpty == false)
    }

    /// Returns why the target group's disks lack the space to copy the shard when a handover falls back to a copy, or
    /// nil if they have enough.
    func lackOfSpace(toCopy work: ShardWork, _ space: ReplicaPlacer.SpaceRequirement, now: Instant)
        -> String?
    {
        guard let group = cluster.groups[work.target] else { return nil }
        // The placer has already set aside the bytes of every open copy, including this one.
        let others = group.record.placements.reduce(cluster.placer(now: now)) {
            $0.withoutCopy(of: work.bytes, to: $1)
        }
        return lackOfDiskSpace(group, bytes: work.bytes, space, in: others)
    }

    private func kind(_ table: Table) -> String { GroupKind(table).description }

    /// Refuses an explicitly requested group if it cannot accept the shard.
    private func check(
        _ id: GroupID, takes table: Table, from source: GroupID, bytes: UInt64,
        _ space: ReplicaPlacer.SpaceRequirement, _ handover: HandoverPolicy,
        in placer: ReplicaPlacer
    ) throws(DatabaseError) {
        var advice: String {
            let fitting = cluster.groups.elements.filter {
                $0.kind == GroupKind(table) && $0.record.id != source
                    && objection(to: $0, bytes: bytes, handover, in: placer) == nil
            }.map { "\($0.record.id)" }
            return fitting.isEmpty
                ? "no other group is eligible; create one with: --to new"
                : "eligible groups: \(fitting.prefix(20).joined(separator: ", ")), or --to new"
        }
        guard let group = cluster.groups[id] else {
            throw DatabaseError(.refused, "there is no group \(id); \(advice)")
        }
        guard id != source else {
            throw DatabaseError(.refused, "the shard is in group \(id) already; \(advice)")
        }
        guard group.kind == GroupKind(table) else {
            throw DatabaseError(
                .refused,
                "group \(id) is a \(group.record.engine) group of \(group.wanted) replicas, "
                    + "but table \(table.name) requires \(kind(table)); \(advice)")
        }
        guard group.record.state == .active else {
            throw DatabaseError(.unavailable, "group \(id) is still being formed; retry")
        }
        try cluster.checkMajority(of: group)
        guard cluster.serving(id) != nil else {
            throw DatabaseError(
                .unavailable, "group \(id) has no serving leader now; retry, or \(advice)")
        }
        if let lack = lackOfSpace(group, bytes: bytes, space, handover, in: placer) {
            throw DatabaseError(.refused, "group \(id) has no room: \(lack); \(advice)")
        }
    }

    private func lackOfDiskSpace(
        _ group: GroupStatus, bytes: UInt64, _ space: ReplicaPlacer.SpaceRequirement,
        in placer: ReplicaPlacer
    ) -> String? {
        for placement in group.record.placements {
            guard let lack = placer.lackOfSpace(at: placement, for: bytes, space) else { continue }
            return "\(cluster.name(placement.node)) has \(lack)"
        }
        return nil
    }

    private func lackOfSpace(
        _ group: GroupStatus, bytes: UInt64, _ space: ReplicaPlacer.SpaceRequirement,
        _ handover: HandoverPolicy,
        in placer: ReplicaPlacer
    ) -> String? {
        let count = cluster.shards.count(in: group.record.id)
        if count >= Limits.groupShardsMax { return "it holds \(count) shards, the maximum" }
        if let lack = lackOfDiskSpace(group, bytes: bytes, space, in: placer),
            handover.objection(to: group.record.id) != nil
        {
            return lack
        }
        if space == .beyondReserve, let capacity = cluster.capacity(of: group.record.id),
            !capacity.hasSpace(for: bytes)
        {
            return "it \(capacity.predicate)"
        }
        return nil
    }

    private func chooseAny(
        for table: Table, from source: GroupID, bytes: UInt64, operations moved: UInt64,
        isForRelief: Bool, _ handover: HandoverPolicy, in placer: ReplicaPlacer
    ) throws(DatabaseError) -> TargetChoice {
        let sourceLoad = cluster.loads.operations(of: source)
        var skipped: [SkippedGroup] = []
        var relief: (rank: [UInt64], group: GroupID)?
        var sameDisks: (rank: [UInt64], group: GroupID)?
        var other: (rank: [UInt64], group: GroupID)?
        for group in cluster.groups.elements
        where group.record.id != source && group.kind == GroupKind(table) {
            let id = group.record.id
            if let reason = objection(to: group, bytes: bytes, handover, in: placer) {
                skipped.append(SkippedGroup(group: id, reason: reason))
                continue
            }
            let load = cluster.loads.operations(of: id)
            let isBusy = cluster.operations.open.contains { status in
                guard let work = status.record.work, work.moving != .none,
                    !status.isProposed
                else { return false }
                return work.source == id || work.target == id
            }
            let rank: [UInt64] = [
                cluster.space.headroom(in: id) > bytes ? 0 : 1, isBusy ? 1 : 0, load,
                cluster.shards.bytes(in: id),
                UInt64(cluster.shards.count(in: id)),
                UInt64(id.rawValue),
            ]
            if moved > 0, load + moved >= sourceLoad {
                skipped.append(
                    SkippedGroup(
                        group: id,
                        reason: "would have \(load + moved) requests/s, group \(source) has "
                            + "\(sourceLoad) now"))
                if other.map({ rank.lexicographicallyPrecedes($0.rank) }) ?? true {
                    other = (rank, id)
                }
                continue
            }
            if relief.map({ rank.lexicographicallyPrecedes($0.rank) }) ?? true {
                relief = (rank, id)
            }
            if sameDisks.map({ rank.lexicographicallyPrecedes($0.rank) }) ?? true,
                handover.objection(to: id) == nil
            {
                sameDisks = (rank, id)
            }
        }
        if let relief {
            if relief.group != sameDisks?.group,
                !handover.spreadsData(to: cluster.groups[relief.group]?.record.placements ?? [])
            {
                if let sameDisks {
                    return TargetChoice(
                        group: sameDisks.group, skipped: skipped,
                        grounds:
                            "group \(sameDisks.group) is on the same disks, so it needs no copy")
                }
                // Create a group only for a split; one for every move of a whole shard would make too many groups.
                if isForRelief,
                    var formed = try? chooseNew(
                        for: table, on: nil, bytes: bytes, handover, in: placer),
                    handover.method(for: formed).isHandover
                {
                    formed.skipped = skipped
                    return formed
                }
            }
            return TargetChoice(
                group: relief.group, skipped: skipped,
                grounds: "of the groups with room, group \(relief.group) has the lowest load: "
                    + "\(cluster.loads.operations(of: relief.group)) requests/s")
        }
        let lack: DatabaseError
        do throws(DatabaseError) {
            var formed = try chooseNew(for: table, on: nil, bytes: bytes, handover, in: placer)
            (formed.skipped, formed.grounds) = (skipped, "no other group has room")
            return formed
        } catch {
            lack = error
        }
        if let other, !isForRelief {
            return TargetChoice(
                group: other.group, skipped: skipped.filter { $0.group != other.group },
                grounds: "no group has a lower load, and \(lack.message)")
        }
        let reasons = skipped.map { "group \($0.group): \($0.reason)" }
        throw DatabaseError(
            .refused,
            "no other group can take the shard"
                + (reasons.isEmpty
                    ? " (there are no other \(kind(table)))"
                    : " (\(reasons.joined(separator: ", ")))") + ", and \(lack.message)")
    }

    /// Returns why the group cannot be chosen automatically as the target for a shard of `bytes`, or nil if it can.
    private func objection(
        to group: GroupStatus, bytes: UInt64, _ handover: HandoverPolicy, in placer: ReplicaPlacer
    ) -> String? {
        guard group.record.state == .active else { return "is being formed" }
        guard cluster.serving(group.record.id) != nil else { return "has no serving leader" }
        if group.lacking > 0 {
            return "has \(group.record.placements.count) of \(group.wanted) replicas"
        }
        for placement in group.record.placements where cluster.nodes[placement.node]?.isLive != true
        {
            return "is missing its replica on \(cluster.name(placement.node))"
        }
        return lackOfSpace(group, bytes: bytes, .beyondReserve, handover, in: placer)
    }

    /// Chooses the disks of a new group on the named nodes. If it needs more nodes, spares are avoided where possible.
    private func placementsOfNewGroup(
        for table: Table, on named: [NodeID], bytes: UInt64, in placer: ReplicaPlacer
    ) throws(DatabaseError) -> [Placement] {
        let kept = Array(placer.spares.suffix(Int(cluster.runtime[.sparesReserved])))
        var chosen: [Placement] = []
        for index in 0..<Int(table.replicas) {
            let only = index < named.count ? named[index] : .none
            let (placement, skipped) = placer.best(
                for: ReplicaPlacer.Constraints(
                    bytes: bytes, preference: .share, beside: chosen.map(\.node), only: only,
                    avoided: kept))
            guard let placement else {
                if only == .none {
                    return try placementsOfNewGroup(
                        for: table, bytes: bytes, isOptional: true, in: placer)
                }
                throw DatabaseError(
                    .refused,
                    "\(cluster.name(only)) cannot join a new group: \(skipped.first?.reason ?? "it was removed")"
                )
            }
            chosen.append(placement)
        }
        return chosen
    }

    /// Chooses nodes and disks for a shard's new group, or throws if too few nodes have room. Leaves unused the spares
    /// that are reserved for repairs.
    private func placementsOfNewGroup(
        for table: Table, bytes: UInt64, isOptional: Bool = false, in placer: ReplicaPlacer
    ) throws(DatabaseError) -> [Placement] {
        let count = Int(table.replicas)
        let spares = placer.spares.count
        let reserved = Int(cluster.runtime[.sparesReserved])
        let kept = min(spares, reserved)
        func form(_ space: ReplicaPlacer.SpaceRequirement) -> [Placement] {
            var placer = placer
            return placer.form(
                count: count, bytes: bytes, sparesKept: reserved, space: space,
                isOptional: isOptional
            )
        }
        let chosen = form(.beyondReserve)
        guard chosen.count == count else {
            let tight = form(.enough).count - chosen.count
            throw DatabaseError(
                .refused,
                "a new group of \(count) replicas needs \(count) live nodes with "
                    + "\(quantity(ReplicaPlacer.bytesNeeded(for: bytes))) free, found "
                    + "\(chosen.count)"
                    + (tight > 0 ? ", \(tight) more with less than disks.reserved" : "")
                    + (kept > 0
                        ? " (\(kept) of \(spares) live spares are kept for repairs)" : "")
                    + "; add a node")
        }
        return chosen
    }
}
