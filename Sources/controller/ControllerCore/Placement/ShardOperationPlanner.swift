import KVBase
import ShardCore

/// Plans splits, moves and merges. A plan says what would be done and why, and a refusal says what would work instead.
public struct ShardOperationPlanner {
    let cluster: ClusterRecords

    public func plan(split: SplitRequest, now: Instant) throws(DatabaseError) -> ShardPlan {
        let table = try cluster.activeTable(named: split.table)
        guard !table.isIndivisible else {
            throw DatabaseError(.refused, KeyspacePolicy.indivisible)
        }
        let shard = try shardToSplit(split, table)
        try checkFree(shard)
        let (cut, grounds) = try cut(of: shard, table, at: split.at)
        try checkBounds(KeyRange(start: shard.range.start, end: cut))
        try checkBounds(KeyRange(start: cut, end: shard.range.end))
        try checkSpace(for: KeyRange(start: cut, end: shard.range.end), in: shard.group)
        let size = cluster.shards.size(of: shard.id)
        let middle = cluster.shards.reports[shard.id]?.middle
        // By default, move the half with less to copy, or the upper half if the sizes are equal or unknown.
        let movesLower = split.movesLower ?? middle.map { compareBytes(cut, $0) < 0 } ?? false
        var plan = ShardPlan(
            kind: .split,
            work: ShardWork(
                table: table.id, shard: shard.id, cut: cut, source: shard.group,
                epoch: shard.epoch),
            movesUpper: false, table: table, shard: shard, formsOn: [], bytes: 0, records: 0,
            operations: 0, groupsBefore: [], groupsAfter: [], nodesBefore: [], nodesAfter: [],
            skipped: [],
            grounds: grounds)
        if let target = split.to {
            let load = cluster.loads.operations(of: shard.id)
            func moving(_ below: UInt64) -> UInt64 {
                movesLower ? below : KeySpread.whole - below
            }
            let part =
                size?.bytes == 0 ? 0 : cluster.shards.bytesBelow(cut, in: shard.id).map(moving)
            let loadPart =
                load == 0 ? 0 : cluster.loads.requestsBelow(cut, in: shard.id).map(moving)
            plan.bytes = part.flatMap { part in size?.bytes.share(part) }
            plan.records = part.flatMap { part in size?.records.share(part) }
            plan.operations = loadPart.map { load.share($0) }
            do throws(DatabaseError) {
                // The target needs space for everything that may move.
                let choice = try cluster.shardTargets.choose(
                    target, for: table, from: shard.group, bytes: plan.bytes ?? size?.bytes ?? 0,
                    operations: plan.operations ?? load / 2, isForRelief: true,
                    forcesCopy: split.forcesCopy, now: now)
                try checkSpace(for: shard.range, in: choice.group)
                plan.work.target = choice.group
                plan.formsOn = choice.formsOn
                plan.choosesLeader = choice.choosesLeader
                plan.skipped = choice.skipped
                plan.movesUpper = !movesLower
                plan.work.moving = movesLower ? shard.id : .none
                plan.work.bytes = plan.bytes ?? 0
                chooseMethod(of: &plan, to: choice, forcesCopy: split.forcesCopy)
            } catch {
                // Fail if the caller chose the target. If the controller was to choose, split without moving a half.
                guard target == .any else { throw error }
                (plan.bytes, plan.records, plan.operations) = (0, 0, 0)
                plan.grounds += "; both halves stay in group \(shard.group): \(error.message)"
            }
        }
        forecast(&plan)
        return plan
    }

    private func shardToSplit(
        _ split: SplitRequest, _ table: Table
    ) throws(DatabaseError) -> Shard {
        if let id = split.shard {
            let shard = try cluster.find(shard: id)
            guard shard.table == table.id else {
                throw DatabaseError(
                    .refused,
                    "shard \(id) belongs to table \(cluster.tables[shard.table]?.name ?? "?"), not to "
                        + "\(table.name); the shards of \(table.name): \(list(shardsOf: table))")
            }
            return shard
        }
        let own = cluster.shards.elements.filter { $0.table == table.id }
        if let at = split.at {
            guard let shard = own.first(where: { $0.range.contains(at) }) else {
                throw DatabaseError(.refused, "no shard of \(table.name) holds that key")
            }
            return shard
        }
        var best: (load: UInt64, bytes: UInt64, shard: Shard)?
        for shard in own {
            let load = cluster.loads.operations(of: shard.id)
            let bytes = cluster.shards.reports[shard.id]?.bytes ?? 0
            let counted = load >= cluster.settings.splitLoadMin ? load : 0
            if best.map({ (counted, bytes) > ($0.load, $0.bytes) }) ?? true {
                best = (counted, bytes, shard)
            }
        }
        guard let best else {
            throw DatabaseError(.refused, "table \(table.name) has no shard")
        }
        return best.shard
    }

    /// Chooses the split key, and gives the reason for the choice.
    private func cut(
        of shard: Shard, _ table: Table, at wanted: Bytes?
    ) throws(DatabaseError) -> (Bytes, grounds: String) {
        let isHash = table.partitioning != .range
        let cuts = ShardCuts(shard: shard, table: table)
        if var wanted {
            if table.name == Table.keyspace {
                guard let cut = HashTagFamily.cut(near: wanted, in: shard.range) else {
                    throw DatabaseError(
                        .refused,
                        "all keys in shard \(shard.id) share a hash tag (the prefix up to the "
                            + "first }), so they must stay together"
                    )
                }
                wanted = cut
            }
            let text = cluster.keyText(wanted, of: table.id)
            if isHash, wanted.count != 2 {
                throw DatabaseError(
                    .refused,
                    "table \(table.name) is a HASH table and can be split between virtual "
                        + "ranges only (hash buckets); shard \(shard.id) has "
                        + "\(rangeText(shard, table))"
                        + (cuts.middleVirtualRange.map {
                            ", split it with: \(cluster.tables.splitAdvice($0, of: table.id))"
                        } ?? "; move it as it is with: kvctl shard move \(shard.id)"))
            }
            guard shard.range.contains(wanted) else {
                throw DatabaseError(
                    .refused,
                    "the key \(text) is not inside shard \(shard.id), which has "
                        + rangeText(shard, table))
            }
            guard wanted != cuts.first else {
                throw DatabaseError(
                    .refused,
                    wanted.isEmpty
                        ? "cannot split at the empty key, where the table begins; specify a "
                            + "key inside shard \(shard.id), or omit the key"
                        : "\(text) is a boundary already: shard \(shard.id) begins there; "
                            + "specify a key inside it, or omit the key")
            }
            return (
                wanted, "the operator chose the key \(text); " + whatLies(above: wanted, in: shard)
            )
        }
        let load = cluster.loads.shards[shard.id]
        if let load, load.operations >= cluster.settings.splitLoadMin, let median = load.median,
            let key = cuts.cut(near: median)
        {
            return (
                key,
                "the key \(cluster.keyText(key, of: table.id)) halves \(load.operations) requests/s"
            )
        }
        if let report = cluster.shards.reports[shard.id], let middle = report.middle,
            let key = cuts.cut(near: middle)
        {
            return (
                key,
                "the key \(cluster.keyText(key, of: table.id)) halves \(quantity(report.bytes))"
            )
        }
        if isHash {
            guard let key = cuts.middleVirtualRange else {
                throw DatabaseError(
                    .refused,
                    "shard \(shard.id) is one virtual range of HASH table \(table.name) and cannot "
                        + "be split; move it as it is with: kvctl shard move \(shard.id)")
            }
            return (
                key,
                "virtual range \(cluster.keyText(key, of: table.id)) is the midpoint of the shard"
            )
        }
        if let load, load.hottestPercent >= 50, let hottest = load.hottest {
            throw DatabaseError(
                .refused,
                "the key \(cluster.keyText(hottest, of: table.id)) alone takes \(load.hottestPercent) % "
                    + "of the requests to shard \(shard.id); a split cannot spread that load; "
                    + "give a key with: "
                    + Shell.kvctl("split", table.name, flags: ["--at", "KEY"]))
        }
        throw DatabaseError(
            .refused,
            "no split key was found for shard \(shard.id): it has too few requests and records; "
                + "give one with: " + Shell.kvctl("split", table.name, flags: ["--at", "KEY"]))
    }

    /// Describes the shares of the shard's bytes and requests that lie above a split key, for the text of a plan.
    private func whatLies(above cut: Bytes, in shard: Shard) -> String {
        func percent(_ below: UInt64?, of what: String) -> String? {
            below.map { "about \((KeySpread.whole - $0) * 100 / KeySpread.whole) % of the \(what)" }
        }
        let known = [
            percent(cluster.shards.bytesBelow(cut, in: shard.id), of: "bytes"),
            percent(cluster.loads.requestsBelow(cut, in: shard.id), of: "requests"),
        ].compactMap { $0 }
        return known.isEmpty
            ? "the share above the split key is unknown"
            : known.joined(separator: " and ") + " lie above it"
    }

    // MARK: Move

    public func plan(
        moveOf id: ShardID, to target: MoveTarget, forcesCopy: Bool = false, now: Instant
    ) throws(DatabaseError) -> ShardPlan {
        let shard = try cluster.find(shard: id)
        let table = try activeTable(of: shard)
        try checkFree(shard)
        try checkBounds(shard.range)
        let choice = try cluster.shardTargets.choose(
            target, for: table, from: shard.group, bytes: cluster.shards.bytes(of: [shard]),
            operations: cluster.loads.operations(of: id), forcesCopy: forcesCopy, now: now)
        return try move(of: shard, of: table, to: choice, forcesCopy: forcesCopy)
    }

    /// Plans one move of the alteration `parent`. `table` has the engine and replica count that the shard is to get.
    func plan(
        moveOf shard: Shard, of table: Table, to choice: TargetChoice, asPartOf parent: OperationID
    )
        throws(DatabaseError) -> ShardPlan
    {
        try checkFree(shard, parent: parent)
        try checkBounds(shard.range)
        return try move(of: shard, of: table, to: choice, forcesCopy: false)
    }

    private func move(of shard: Shard, of table: Table, to choice: TargetChoice, forcesCopy: Bool)
        throws(DatabaseError) -> ShardPlan
    {
        let id = shard.id
        let size = cluster.shards.size(of: id)
        let load = cluster.loads.operations(of: id)
        try checkSpace(for: shard.range, in: choice.group)
        var plan = ShardPlan(
            kind: .move,
            work: ShardWork(
                table: table.id, shard: id, moving: id, source: shard.group, target: choice.group,
                bytes: size?.bytes ?? 0, epoch: shard.epoch),
            movesUpper: false, table: table, shard: shard, formsOn: choice.formsOn,
            bytes: size?.bytes, records: size?.records, operations: load, groupsBefore: [],
            groupsAfter: [],
            nodesBefore: [], nodesAfter: [], skipped: choice.skipped, grounds: choice.grounds,
            choosesLeader: choice.choosesLeader)
        chooseMethod(of: &plan, to: choice, forcesCopy: forcesCopy)
        forecast(&plan)
        return plan
    }

    // MARK: Merge

    /// Plans the merge of the shard with its right neighbour.
    public func plan(mergeOf id: ShardID, forcesCopy: Bool = false, now: Instant)
        throws(DatabaseError)
        -> ShardPlan
    {
        let shard = try cluster.find(shard: id)
        let table = try activeTable(of: shard)
        try checkFree(shard)
        guard let end = shard.range.end,
            let right = cluster.shards.elements.first(where: {
                $0.table == table.id && $0.range.start == end
            })
        else {
            let left = cluster.shards.elements.first {
                $0.table == table.id && $0.range.end == shard.range.start
            }
            throw DatabaseError(
                .refused,
                "shard \(id) is the last one of table \(table.name) and has no right "
                    + "neighbour to merge with"
                    + (left.map { "; merge it from the left with: kvctl shard merge \($0.id)" }
                        ?? ": it is the only one, there is nothing to merge"))
        }
        try checkFree(right)
        try checkBounds(right.range)
        try checkBounds(KeyRange(start: shard.range.start, end: right.range.end))
        let moves = right.group != shard.group
        let size = moves ? cluster.shards.size(of: right.id) : (bytes: 0, records: 0)
        let load = moves ? cluster.loads.operations(of: right.id) : 0
        var skipped: [SkippedGroup] = []
        if moves {
            skipped = try cluster.shardTargets.choose(
                .found(shard.group), for: table, from: right.group, bytes: size?.bytes ?? 0,
                operations: load, forcesCopy: forcesCopy, now: now
            ).skipped
            try checkSpace(for: right.range, in: shard.group)
        }
        var plan = ShardPlan(
            kind: .merge,
            work: ShardWork(
                table: table.id, shard: id, neighbour: right.id, moving: moves ? right.id : .none,
                source: right.group, target: moves ? shard.group : .none, bytes: size?.bytes ?? 0,
                epoch: shard.epoch, neighbourEpoch: right.epoch),
            movesUpper: false, table: table, shard: shard, neighbour: right, formsOn: [],
            bytes: size?.bytes, records: size?.records, operations: load, groupsBefore: [],
            groupsAfter: [],
            nodesBefore: [], nodesAfter: [], skipped: skipped,
            grounds: "shards \(id) and \(right.id) meet at "
                + cluster.keyText(end, of: table.id))
        if moves {
            chooseMethod(of: &plan, to: TargetChoice(group: shard.group), forcesCopy: forcesCopy)
        }
        forecast(&plan)
        return plan
    }

    // MARK: Copy or handover

    private func chooseMethod(of plan: inout ShardPlan, to target: TargetChoice, forcesCopy: Bool) {
        let policy = HandoverPolicy(
            cluster, from: plan.work.source, for: plan.table, forcesCopy: forcesCopy)
        let method = policy.method(for: target)
        plan.method = method
        plan.forcesCopy = forcesCopy
        plan.work.method = storable(method)
    }

    /// Returns the move method to store in the operation record, or nil if handovers are disabled.
    func storable(_ method: MoveMethod) -> MoveMethod? {
        cluster.settings.allowsHandovers ? method : nil
    }

    private func activeTable(of shard: Shard) throws(DatabaseError) -> Table {
        guard let table = cluster.tables[shard.table] else {
            throw DatabaseError(.refused, "shard \(shard.id) belongs to no table")
        }
        guard cluster.tables.isActive(table.id) else {
            throw DatabaseError(
                .refused,
                "table \(table.name) is being "
                    + (cluster.tables.procedures[table.id]?.isDrop == true
                        ? "dropped" : "created; retry"))
        }
        return table
    }

    private func checkFree(_ shard: Shard, parent: OperationID = .none) throws(DatabaseError) {
        try cluster.checkFree(shard, parent: parent)
        guard let group = cluster.groups[shard.group] else { return }
        guard group.record.isRaftGroup else {
            throw DatabaseError(
                .refused,
                "shard \(shard.id) belongs to a quorum table and cannot be split or moved to "
                    + "another group; to move its replicas: kvctl replace --group \(shard.group) "
                    + "--replica NODE")
        }
        try cluster.checkMajority(of: group)
    }

    /// Throws if the start and end keys of `range` are too large for a group or the metadata store to hold.
    private func checkBounds(_ range: KeyRange) throws(DatabaseError) {
        let objection = range.sizeError(
            recordBytesMax: cluster.settings.recordBytesMax)
        if let objection { throw objection }
    }

    /// Throws if adding a shard with `range` would exceed the group's limit on the number of shards, or on the total
    /// size of their boundary keys.
    private func checkSpace(
        for range: KeyRange, in group: GroupID
    ) throws(DatabaseError) {
        if let lack = ShardAllocator.lackOfSpace(for: [range], on: [group], cluster) { throw lack }
    }

    private func list(shardsOf table: Table) -> String {
        let own = cluster.shards.elements.filter { $0.table == table.id }
        return own.prefix(20).map { "\($0.id)" }.joined(separator: ", ")
            + (own.count > 20 ? " and \(own.count - 20) more" : "")
    }

    private func rangeText(_ shard: Shard, _ table: Table) -> String {
        if let bounds = ShardCuts(shard: shard, table: table).virtualRanges {
            return bounds.count == 1
                ? "the one virtual range \(bounds.lowerBound)"
                : "the virtual ranges \(bounds.lowerBound) to \(bounds.upperBound - 1)"
        }
        let start = cluster.keyText(shard.range.start, of: table.id)
        let from = start.isEmpty ? "the keys" : "the keys from \(start)"
        guard let end = shard.range.end else {
            return start.isEmpty ? "all keys of \(table.name)" : from + " on"
        }
        return from + " up to \(cluster.keyText(end, of: table.id))"
    }

    // MARK: Words

    func describe(_ plan: ShardPlan) -> String {
        let work = plan.work
        let table = plan.table.name
        let target =
            plan.formsOn.isEmpty
            ? "group \(work.target)"
            : "a new group on " + plan.formsOn.map { cluster.name($0.node) }.joined(separator: ", ")
        let copied =
            work.isHandover
            ? "by handover" : plan.bytes.map { "\(quantity($0)) to copy" } ?? "size unknown"
        var text: String
        switch plan.kind {
        case .split:
            text =
                "splits shard \(work.shard) of table \(table) at "
                + cluster.keyText(work.cut ?? [], of: work.table)
            if plan.moves {
                text +=
                    " and moves the \(plan.movesUpper ? "upper" : "lower") half from group "
                    + "\(work.source) to \(target), \(copied)"
            }
        case .move:
            text =
                "moves shard \(work.shard) of table \(table) from group \(work.source) to \(target), "
                + copied
        default:
            text =
                "merges shard \(work.shard) of table \(table) with its right neighbour "
                + "\(work.neighbour)"
            if plan.moves {
                text += ", which moves from group \(work.source) to \(target) first, \(copied)"
            }
        }
        for placement in plan.formsOn where cluster.nodes[placement.node]?.record.isSpare == true {
            text += "; takes the spare \(cluster.name(placement.node))"
        }
        if !plan.grounds.isEmpty { text += "; \(plan.grounds)" }
        for warning in cluster.keyspace.warnings(for: plan) { text += "; \(warning)" }
        if !plan.skipped.isEmpty {
            let skipped = plan.skipped.prefix(8).map { "group \($0.group): \($0.reason)" }
            text += "; skipped " + skipped.joined(separator: ", ")
        }
        return text
    }

    /// Fills in the load of the plan's groups and their nodes, before and after. Load that is not
    /// known to move is assumed to stay.
    private func forecast(_ plan: inout ShardPlan) {
        func group(_ id: GroupID) -> GroupForecast {
            GroupForecast(
                group: id, operations: cluster.loads.operations(of: id),
                bytes: cluster.shards.bytes(in: id),
                shards: cluster.shards.count(in: id))
        }
        let source = plan.work.source
        plan.groupsBefore = [group(source)]
        if plan.moves, plan.work.target != .none {
            plan.groupsBefore.append(group(plan.work.target))
        }
        var after = plan.groupsBefore
        if plan.kind == .split { after[0].shards += 1 }
        if plan.moves {
            if plan.work.target == .none { after.append(group(.none)) }
            let bytes = min(plan.bytes ?? 0, after[0].bytes)
            let operations = min(plan.operations ?? 0, after[0].operations)
            after[0].shards -= 1
            after[0].bytes -= bytes
            after[0].operations -= operations
            after[1].shards += 1
            after[1].bytes += bytes
            after[1].operations += operations
        }
        if plan.kind == .merge { after[after.count - 1].shards -= 1 }
        plan.groupsAfter = after
        forecastNodes(&plan)
    }

    private func forecastNodes(_ plan: inout ShardPlan) {
        let involved = plan.groupsAfter.flatMap { placements(of: $0.group, plan).map(\.node) }
        plan.nodesBefore = Set(involved).sorted().map { cluster.load(ofNode: $0) }
        plan.nodesAfter = plan.nodesBefore
        for after in plan.groupsAfter {
            let before = plan.groupsBefore.first { $0.group == after.group }
            let placements = placements(of: after.group, plan)
            let leader =
                cluster.groups[after.group]?.leader.node
                ?? (plan.choosesLeader
                    ? placements.first?.node : cluster.likelyLeader(on: placements.map(\.node)))
            for index in plan.nodesAfter.indices {
                let node = plan.nodesAfter[index].node
                guard placements.contains(where: { $0.node == node }) else { continue }
                plan.nodesAfter[index].bytes += after.bytes
                plan.nodesAfter[index].bytes -= before?.bytes ?? 0
                guard node == leader else { continue }
                plan.nodesAfter[index].operations += after.operations
                plan.nodesAfter[index].operations -= before?.operations ?? 0
            }
        }
    }

    private func placements(of group: GroupID, _ plan: ShardPlan) -> [Placement] {
        cluster.groups[group]?.record.placements ?? plan.formsOn
    }
}
