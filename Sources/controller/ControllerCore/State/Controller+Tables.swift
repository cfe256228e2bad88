// Requests to create and drop tables. Each begins a durable procedure, which survives a change of
// leader or controller (Controller+TableProcedures.swift).

import BalanceCore
import KVBase
import ShardCore

extension Controller {
    mutating func handle(
        _ request: RequestID, _ body: TableRequest, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard isActive else { return outbox.respond(request, notActing) }
        let waiter = TableProcedure.Waiter(
            request: request, deadline: now + settings.requestDeadline)
        switch body {
        case .create: create(waiter, body, now: now, into: &effects)
        case .drop(let name): drop(waiter, name, into: &effects)
        case .grow(let name): grow(waiter, name, into: &effects)
        // What was acknowledged to anyone was published before this answer goes out.
        case .confirmMap where tables.lingering.isEmpty: outbox.respond(request, nil)
        case .confirmMap: followLingering(waiter, body)
        case .number: issueNumber(request, into: &effects)
        case .flush where formatVersion < .databases:
            outbox.respond(request, TableRules.lacksDatabases(at: formatVersion))
        case .flush(let database):
            guard let id = tables.id(named: database.tableName), tables.isActive(id) else {
                return outbox.respond(request, nil)
            }
            flushes.begin(
                request, of: id, shards.elements.filter { $0.table == id }, now: now, &outbox)
        }
    }

    mutating func advanceFlushes(now: Instant) {
        flushes.expire(now: now, &outbox)
        for (request, waiting) in flushes.waiting {
            guard let table = waiting.first?.table else { continue }
            let claims = tables.claimedNames(in: table)
            let readiness = waiting.map {
                DatabaseFlushes.Readiness(of: $0, claims: claims, in: self)
            }
            flushes.advance(request, readiness, &outbox)
        }
    }

    private mutating func create(
        _ waiter: TableProcedure.Waiter, _ request: TableRequest, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard
            case .create(
                let name, let partitioning, let engine, let replicas, let splits, let ifMissing,
                let acks, let quorum) = request
        else { return }
        if let objection = TableRules.objection(
            to: request, splitBytesMax: settings.splitBytesMax,
            recordBytesMax: settings.recordBytesMax, at: formatVersion)
        {
            return outbox.respond(waiter.request, objection)
        }
        if let id = tables.id(named: name) {
            return ifMissing
                ? join(waiter, id)
                : refuse(waiter, .tableExists, "a table named \(name) already exists")
        }
        guard tables.lingering.table(named: name) == nil else {
            return followLingering(waiter, request)
        }
        guard tables.total < settings.tablesMax else {
            return refuse(
                waiter, .tooLarge,
                "a cluster can hold at most \(settings.tablesMax) tables; drop one first")
        }
        let count = Int(replicas ?? UInt8(settings.replicasDefault))
        var table = Table(
            id: .none, name: name, partitioning: partitioning, engine: engine,
            replicas: UInt8(count), state: .creating, acks: acks)
        do throws(DatabaseError) {
            table.quorum = try quorum?.policy(copies: count)
        } catch {
            return outbox.respond(waiter.request, error)
        }
        var newGroups: [GroupRecord] = []
        var eligible = takers(of: GroupKind(table))
        if eligible.isEmpty {
            let isStarting = now - activeSince < settings.takeOverGrace * 2
            if isStarting, awaitsNodes(now: now), tables.parked.count < settings.requestsWaitingMax
            {
                return tables.park(waiter, request)
            }
            switch plan(GroupKind(table)) {
            case .success(let records):
                newGroups = records
                eligible = records.map(\.group.id)
            case .failure(let error):
                // Nodes may still be on their way to a controller that just started.
                if isStarting, tables.parked.count < settings.requestsWaitingMax {
                    tables.park(waiter, request)
                } else {
                    outbox.respond(waiter.request, error)
                }
                return
            }
        }
        table.id = IDAllocators.take(&ids.table)
        begin(
            table, splits: splits, on: eligible, newGroups: newGroups, waiter, into: &effects)
    }

    /// Issues a number that no node has and that no other process will get.
    private mutating func issueNumber(_ request: RequestID, into effects: inout ControllerEffects) {
        guard formatVersion >= .quorumTables else {
            return outbox.respond(request, TableRules.formatVersionTooLow(formatVersion))
        }
        let number: NodeID = IDAllocators.take(&ids.node)
        var transaction = MetadataTransaction()
        transaction.put(ids)
        store(transaction, then: .numbered(number, request), into: &effects)
    }

    /// The groups on which new tables are placed. A group without a majority is used only if no
    /// other is available and it has not been given up. A quorum group is skipped while an owner is
    /// missing or being replaced, since all its shards change together.
    func takers(of kind: GroupKind) -> [GroupID] {
        let hoped = groups.ids(of: kind).filter { id in
            !isGivenUp(id)
                && (kind.isRaftGroup
                    || operations.working(on: id) == nil && groups[id]?.lacking ?? 0 == 0)
        }
        let able = hoped.filter { !hasLostMajority($0) }
        return able.isEmpty ? hoped : able
    }

    /// `takesHash`: see `TableProcedure`.
    mutating func begin(
        _ table: Table, splits: [Bytes] = [], on eligible: [GroupID],
        newGroups: [GroupRecord] = [], takesHash: Bool = false, _ waiter: TableProcedure.Waiter,
        into effects: inout ControllerEffects
    ) {
        let created: [Shard]
        do throws(DatabaseError) {
            created = try newShards(
                of: table, TableRules.ranges(of: table.partitioning, splits: splits), on: eligible)
        } catch {
            return outbox.respond(waiter.request, error)
        }
        var transaction = MetadataTransaction()
        for record in newGroups { transaction.put(record) }
        transaction.put(table)
        for shard in created { transaction.put(shard) }
        let owners = table.quorum == nil ? [] : firstOwners(of: created, in: newGroups)
        for owners in owners { transaction.put(owners) }
        transaction.put(ids)
        tables.begin(
            TableProcedure(
                table: table, isDrop: false, takesHash: takesHash, phase: .storing,
                pending: created.map { TableProcedure.Pending(shard: $0) }, shards: created,
                newGroups: newGroups, owners: owners, waiters: [waiter]))
        store(transaction, then: .table(table.id), into: &effects)
    }

    /// Creates the shards of a new table, spread over the groups, and counts them in those groups.
    mutating func newShards(
        of table: Table, _ ranges: [KeyRange], on eligible: [GroupID]
    ) throws(DatabaseError) -> [Shard] {
        // A quorum table never moves a shard, so it needs all of its groups from the start.
        let small = eligible.filter { table.quorum != nil || capacity(of: $0)?.isLarge != true }
        let roomy = small.filter { table.quorum != nil || space.headroom(in: $0) > 0 }
        let eligible = [roomy, small].first { !$0.isEmpty } ?? eligible
        let assignment: [GroupID]
        switch table.partitioning {
        case .range:
            assignment = ShardPlanner.spread(
                count: ranges.count, over: eligible.map { ($0, shards.count(in: $0)) })
        case .hash:
            assignment = ShardPlanner.assign(virtualRanges: ranges.count, groups: eligible)
        }
        if let objection = lackOfSpace(for: ranges, on: assignment) { throw objection }
        return zip(ranges, assignment).map { range, group in
            let shard = Shard(
                id: IDAllocators.take(&ids.shard), table: table.id, range: range, group: group,
                epoch: Epoch(1), state: .creating)
            shards.plan(shard)
            return shard
        }
    }

    /// Why the groups cannot hold these shards besides those that they have, or nil.
    func lackOfSpace(for ranges: [KeyRange], on assignment: [GroupID]) -> DatabaseError? {
        func bytes(_ range: KeyRange) -> Int { range.byteCount + 80 }
        // Both for look-up only.
        var counts: [GroupID: Int] = [:]
        var keyBytes: [GroupID: Int] = [:]
        for (range, group) in zip(ranges, assignment) {
            counts[group, default: 0] += 1
            keyBytes[group, default: 0] += bytes(range)
        }
        // Short keys never fill a group before their number does.
        if ranges.contains(where: { bytes($0) > 300 }) {
            for shard in shards.elements where keyBytes[shard.group] != nil {
                keyBytes[shard.group]! += bytes(shard.range)
            }
        }
        for group in assignment {
            let count = shards.count(in: group) + (counts[group] ?? 0)
            if count > Limits.groupShardsMax {
                return DatabaseError(
                    .tooLarge,
                    "group \(group) would hold \(count) shards, but the limit is "
                        + "\(Limits.groupShardsMax); request fewer shards, drop tables, or move "
                        + "shards to a new group (kvctl shard move)"
                )
            }
            if keyBytes[group] ?? 0 > Limits.groupStateBytesMax {
                return DatabaseError(
                    .tooLarge,
                    "the shard boundary keys in group \(group) would total "
                        + "\(keyBytes[group] ?? 0) bytes, but the limit is "
                        + "\(Limits.groupStateBytesMax); use shorter split keys, drop tables, or "
                        + "move shards to a new group (kvctl shard move)")
            }
        }
        return nil
    }

    mutating func refuse(_ waiter: TableProcedure.Waiter, _ code: ErrorCode, _ message: String) {
        outbox.respond(waiter.request, DatabaseError(code, message))
    }

    private mutating func drop(
        _ waiter: TableProcedure.Waiter, _ name: String, into effects: inout ControllerEffects
    ) {
        guard let id = tables.id(named: name) else {
            let refusal = DatabaseError(.tableNotFound, "there is no table named \(name)")
            guard let leaving = tables.lingering.table(named: name) else {
                return outbox.respond(waiter.request, refusal)
            }
            // Clients still find it, and would write to it after this answer.
            var waiter = waiter
            waiter.refusal = refusal
            return tables.update(leaving) { $0.dropWaiters.append(waiter) }
        }
        guard let procedure = tables.procedures[id] else {
            guard let table = tables[id] else { return }
            if let running = operations.working(on: id), !running.permitsDrop {
                return outbox.respond(waiter.request, isWorkedOn("table \(name)", running))
            }
            return beginDrop(
                table, shards: shards.elements.filter { $0.table == id }, [waiter], into: &effects)
        }
        tables.update(id) { $0.dropWaiters.append(waiter) }
        if procedure.phase.isTelling { abandon(id, into: &effects) }
    }

    /// Turns a creation into a removal: because the table was dropped meanwhile, or for `reason`.
    mutating func abandon(
        _ id: TableID, because reason: DatabaseError? = nil, into effects: inout ControllerEffects
    ) {
        guard let procedure = tables.procedures[id], !procedure.isDrop else { return }
        var refused = procedure.waiters
        for index in refused.indices {
            refused[index].refusal =
                reason
                ?? DatabaseError(
                    .tableNotFound,
                    "table \(procedure.table.name) was dropped during the request")
        }
        beginDrop(
            procedure.table, shards: procedure.shards, refused + procedure.dropWaiters,
            into: &effects)
    }

    /// `areChanged` means that the shards differ from their stored records.
    mutating func beginDrop(
        _ table: Table, shards own: [Shard], areChanged: Bool = false,
        _ waiters: [TableProcedure.Waiter], into effects: inout ControllerEffects
    ) {
        var dropped = table
        dropped.state = .dropping
        var marked = own
        for index in marked.indices { marked[index].state = .dropping }
        // The mark of the table is theirs too: splits may have given it more shards, and longer bounds, than
        // one transaction holds.
        var transaction = MetadataTransaction()
        transaction.put(dropped)
        if areChanged { for shard in marked { transaction.put(shard) } }
        tables.begin(
            TableProcedure(
                table: dropped, isDrop: true, phase: .storing,
                pending: marked.map { TableProcedure.Pending(shard: $0) }, shards: marked,
                dropWaiters: waiters))
        tables.lingering.add(dropped, hasServed: tables[table.id]?.state == .active)
        claimNoMore(table.id)
        store(transaction, then: .table(table.id), into: &effects)
    }

    private mutating func followLingering(_ waiter: TableProcedure.Waiter, _ request: TableRequest)
    {
        guard tables.lingering.followerCount < settings.requestsWaitingMax else {
            return refuse(
                waiter, .overloaded,
                "too many requests are waiting for a table to be dropped; retry later")
        }
        tables.lingering.follow(waiter, request)
    }

    /// Responds to drop requests once the shards and name claim are gone, or after a timeout.
    mutating func endLingering(_ id: TableID, now: Instant, into effects: inout ControllerEffects) {
        guard let procedure = tables.procedures[id],
            let until = tables.lingering.settleEnd(of: id, now + settings.dropPatience)
        else { return }
        let isWaitedFor =
            procedure.phase == .naming
            ? home(of: procedure.table.name).map { !hasLostMajority($0.group) } ?? false
            : procedure.pending.contains { mayBeServed($0.shard, now: now) }
        guard now >= until || !isWaitedFor else { return }
        for waiter in procedure.dropWaiters { outbox.respond(waiter.request, waiter.refusal) }
        tables.update(id) { $0.dropWaiters = [] }
        for (waiter, request) in tables.lingering.remove(id) {
            if request == .confirmMap {
                outbox.respond(waiter.request, nil)
            } else {
                create(waiter, request, now: now, into: &effects)
            }
        }
    }

    /// Whether a shard whose removal is unconfirmed may still be served. Down nodes do not count.
    private func mayBeServed(_ shard: Shard, now: Instant) -> Bool {
        guard let group = groups[shard.group] else { return false }
        if group.record.isRaftGroup { return !hasLostMajority(shard.group) }
        guard let status = owners[shard.id], status.members.contains(where: { !$0.isSettled })
        else { return false }
        return now - activeSince < settings.takeOverGrace || isSomebodyLate(status)
    }

    mutating func retryParked(now: Instant, into effects: inout ControllerEffects) {
        for (waiter, request) in tables.takeParked() {
            create(waiter, request, now: now, into: &effects)
        }
    }
}
