import KVBase
import ShardCore

/// The commands and the metadata change for one round of a `Reconciliation`. They bring the groups and the cluster map
/// closer to agreement after an unsafe quorum recovery has lost commands to a group.
///
/// The plan relies on two invariants: the epoch of a key only rises, and a group is never behind the map unless it was
/// recovered. Each plan is rebuilt from the shards that the groups report, and advances each shard by one step.
struct ReconciliationPlan {
    /// A key range of a shard, and the group that has the newest records for it.
    struct Piece {
        var range: KeyRange
        var group: GroupID
    }

    /// A metadata change that must be stored before anything else is done.
    enum Change {
        /// Fails an operation that cannot continue with this shard, and raises the shard's epoch.
        case end(OperationID, Shard)
        /// Replaces the shard in the cluster map with one shard per `Piece`, each at this epoch.
        case place(Shard, [Piece], Epoch)
    }

    private struct Held {
        var group: GroupID
        var inventory: ShardInventory

        var shard: Shard { inventory.shard }
        /// Whether the group accepts writes for the shard.
        var isLive: Bool { inventory.isServing && !inventory.isRestoring }
        /// Whether these are records that the leader's disk has kept of a range that left the group. They may be
        /// outdated, and the node deletes them itself.
        var isRetained: Bool { shard.id == .none }
        /// The priority of this copy where two groups hold the same keys: complete copies first, then higher epochs.
        var rank: (Int, Epoch) { (inventory.sourceGroup == nil ? 1 : 0, shard.epoch) }
    }

    private struct CopyID: Hashable {
        var group: GroupID
        var shard: ShardID
    }

    private(set) var change: Change?
    private(set) var commands = SortedRecords<GroupID, [NodeCommand.Action]>()
    /// The shards that stay in service although some of their records are lost.
    private(set) var incomplete: [Shard] = []
    /// The parts of `incomplete` shards of which no group has any record.
    private(set) var empty: [Shard] = []
    /// The shards for which another group may have written outdated records to the data backup.
    private(set) var contested: [Shard] = []
    /// The groups that still hold outdated shards, which could disturb the commands of other operations.
    private(set) var unsettled: Set<GroupID> = []
    /// What the reconciliation is waiting for even if this plan has nothing to do, or nil if it waits for nothing.
    private(set) var wait: String?

    private let cluster: any ReconciliationCluster
    private let reported: Set<GroupID>
    /// The groups that have not reported their shards. Keys that no other group holds are not reassigned until they do.
    private let silent: [GroupID]
    // All for look-up only.
    private var inventories: [CopyID: ShardInventory] = [:]
    private var held: [TableID: [Held]] = [:]
    private var mapped: [TableID: [Shard]] = [:]
    /// The shards that their groups hold at the map's epoch or a later one, so that they need no repair.
    private(set) var sound: Set<ShardID> = []
    /// The copies that must not be deleted, because a running move may need them: the move's other group is not known
    /// to have the shard.
    private var needed: Set<CopyID> = []

    /// Plans one round. `groups` lists the shards of each serving group, as reported since they last changed in the
    /// map. Tables from `firstNewTable` on were created after the quorum recovery.
    init(
        _ cluster: some ReconciliationCluster, _ groups: [(id: GroupID, shards: [ShardInventory])],
        firstNewTable: TableID
    ) {
        self.cluster = cluster
        let reported = Set(groups.map(\.id))
        self.reported = reported
        silent = cluster.groups.elements.map(\.record).filter {
            $0.isRaftGroup && $0.state == .active && !reported.contains($0.id)
        }.map(\.id)
        let all = groups.flatMap { group in
            group.shards.map { Held(group: group.id, inventory: $0) }
        }
        for one in all {
            inventories[CopyID(group: one.group, shard: one.shard.id)] = one.inventory
            held[one.shard.table, default: []].append(one)
        }
        if let group = silent.first { wait = "group \(group) has no serving leader" }
        var behind: [Shard] = []
        for shard in cluster.shards.elements {
            mapped[shard.table, default: []].append(shard)
            guard reported.contains(shard.group) else { continue }
            if isHeld(shard) { sound.insert(shard.id) } else { behind.append(shard) }
        }
        for shard in behind {
            guard let table = cluster.tables[shard.table], table.state != .dropping else {
                continue
            }
            if table.state == .active {
                repair(shard, table.partitioning)
            } else if table.id < firstNewTable {
                // The command that creates the shard may have been confirmed only by replicas that are lost.
                wait = "table \(table.name) is still being created"
            }
        }
        for one in all where sound.contains(one.shard.id) && isOwn(one) { completePair(of: one) }
        for one in all where !(sound.contains(one.shard.id) && isOwn(one)) { dropIfOutdated(one) }
    }

    private func isOwn(_ one: Held) -> Bool { cluster.shards[one.shard.id]?.group == one.group }

    /// Whether the shard's group holds it at the map's epoch or a later one. A group is ahead of
    /// the map while the step of an operation is not stored yet.
    private func isHeld(_ shard: Shard) -> Bool {
        if let own = inventories[CopyID(group: shard.group, shard: shard.id)] {
            return own.shard.epoch >= shard.epoch
        }
        guard let record = cluster.operations.working(on: shard.id)?.record,
            record.step == .merging,
            let left = record.work.flatMap({
                inventories[CopyID(group: shard.group, shard: $0.shard)]
            })
        else { return false }
        return left.shard.epoch > shard.epoch && left.shard.range.overlaps(shard.range)
    }

    private func holders(of shard: Shard) -> [Held] {
        held[shard.table]?.filter { $0.shard.range.overlaps(shard.range) } ?? []
    }

    private mutating func send(_ action: NodeCommand.Action, to group: GroupID) {
        if !commands.update(group, { $0.append(action) }) { commands.set([action], for: group) }
    }

    private mutating func send(_ command: ShardCommand, to group: GroupID) {
        send(NodeCommand.Action.shard(group, command), to: group)
    }

    // MARK: Shards that their group lacks

    private mutating func repair(_ shard: Shard, _ partitioning: Partitioning) {
        if let record = cluster.operations.working(on: shard.id)?.record,
            record.work?.moving == shard.id
                || [.forming, .splitting, .merging].contains(record.step)
        {
            change = change ?? .end(record.id, shard)
            return
        }
        let holders = holders(of: shard)
        guard !holders.contains(where: { finishCopy(of: $0) }) else { return }
        let whole = holders.filter { $0.inventory.sourceGroup == nil }
        let isComplete = shard.range.without(whole.map(\.shard.range)).isEmpty
        guard isComplete || silent.isEmpty else { return }
        guard !hasSilentFormerCopy(shard) else { return }
        let replicated = whole.filter { !$0.isRetained }
        if !shard.range.without(replicated.map(\.shard.range)).isEmpty
            || holders.contains(where: { losesWrites($0, to: whole) || outranks($0, replicated) })
        {
            incomplete.append(shard)
        }
        for gap in shard.range.without(holders.map(\.shard.range)) {
            var part = shard
            part.range = gap
            empty.append(part)
        }
        let pieces = pieces(of: shard, holders)
        let newest = holders.map(\.shard.epoch).max() ?? .none
        guard pieces.count == 1, pieces[0].group == shard.group, newest < shard.epoch else {
            change = change ?? .place(shard, pieces, max(newest, shard.epoch).next())
            return
        }
        adopt(shard, partitioning)
    }

    /// Whether a group that has not reported has a former copy of the shard's keys, which may be newer than the others.
    private func hasSilentFormerCopy(_ shard: Shard) -> Bool {
        cluster.pendingDeletions.former.elements.map(\.record).contains {
            silent.contains($0.group) && $0.table == shard.table && $0.range.overlaps(shard.range)
        }
    }

    /// Whether `one` is a retained range that is newer than one of the `replicated` copies.
    private func outranks(_ one: Held, _ replicated: [Held]) -> Bool {
        one.isRetained && replicated.contains { $0.shard.epoch <= one.shard.epoch }
    }

    /// Whether `one` is an unfinished copy whose writes are lost, because no complete copy in `whole` with a later
    /// epoch covers its keys.
    private func losesWrites(_ one: Held, to whole: [Held]) -> Bool {
        let newer = whole.filter { $0.shard.epoch > one.shard.epoch }.map(\.shard.range)
        return one.inventory.sourceGroup != nil && !one.shard.range.without(newer).isEmpty
    }

    /// If `one` is the unfinished target copy of a move, plans the next command that completes the move, because that
    /// copy has the newest writes. Returns true if the move can still be completed, and false if `one` is not being
    /// copied or no group has the remaining records.
    private mutating func finishCopy(of one: Held) -> Bool {
        guard case .importing(let source) = one.inventory.ownership else { return false }
        let (id, epoch) = (one.shard.id, one.shard.epoch)
        if silent.contains(source) { return true }
        if source != .none {
            guard let former = inventories[CopyID(group: source, shard: id)],
                former.shard.epoch.next() == epoch, former.sourceGroup ?? one.group == one.group
            else { return false }
            if former.isServing {
                send(.fence(id, former.shard.epoch, to: one.group), to: source)
                return true
            }
            guard case .fenced(one.group, _) = former.ownership else { return false }
        }
        send(.finish(id, epoch), to: one.group)
        return true
    }

    /// Divides the shard's range among the groups with the best copy of each part, in key order. Keys that no group has
    /// stay where the map shows them.
    private func pieces(of shard: Shard, _ holders: [Held]) -> [Piece] {
        var left = [shard.range]
        var found: [Piece] = []
        for one in holders.sorted(by: { $0.rank > $1.rank }) {
            let rest = left.flatMap { $0.without([one.shard.range]) }
            found += left.flatMap { $0.without(rest) }.map { Piece(range: $0, group: one.group) }
            left = rest
        }
        found += left.map { Piece(range: $0, group: shard.group) }
        found.sort { compareBytes($0.range.start, $1.range.start) < 0 }
        return found.reduce(into: []) { joined, piece in
            guard joined.last?.group == piece.group else { return joined.append(piece) }
            joined[joined.count - 1].range.end = piece.range.end
        }
    }

    private mutating func adopt(_ shard: Shard, _ partitioning: Partitioning) {
        let own = holders(of: shard).filter { $0.group == shard.group }
        let wider = own.filter {
            $0.isLive && !$0.shard.range.without([shard.range]).isEmpty
        }
        guard wider.isEmpty else {
            for one in wider { freeze(one) }
            return
        }
        let isCut = own.contains { shard.range.end.map($0.shard.range.contains) == true }
        let next = isCut ? mapped[shard.table]?.first { $0.range.start == shard.range.end } : nil
        send(.adopt(shard, partitioning, next: next?.id ?? .none), to: shard.group)
    }

    /// Fences a shard before its group gives it up. Otherwise a backup would keep following its
    /// keys in that group's log, or mistake their removal for the end of the table.
    private mutating func freeze(_ one: Held) {
        send(
            .fence(one.shard.id, one.shard.epoch, to: one.inventory.sourceGroup ?? .none),
            to: one.group
        )
    }

    // MARK: Moves under way

    /// If `one` is the target copy of a running move, plans the commands that make the source group hold the shard
    /// fenced, at the previous epoch.
    private mutating func completePair(of one: Held) {
        guard let partner = one.inventory.sourceGroup, cluster.tables.isActive(one.shard.table)
        else {
            return
        }
        guard reported.contains(partner) else { return markNeeded(of: one.shard) }
        var wanted = one.shard
        wanted.group = partner
        wanted.epoch = Epoch(one.shard.epoch.rawValue - 1)
        let former = inventories[CopyID(group: partner, shard: wanted.id)]
        if let former, former.shard.epoch >= wanted.epoch {
            guard former.shard.epoch == wanted.epoch, former.isServing else { return }
            send(.fence(wanted.id, wanted.epoch, to: one.group), to: partner)
        } else {
            supply(wanted, one.inventory.partitioning)
        }
        unsettled.insert(partner)
    }

    private mutating func markNeeded(of shard: Shard) {
        needed.formUnion(holders(of: shard).map { CopyID(group: $0.group, shard: $0.shard.id) })
    }

    /// Makes the source group of a running move adopt the shard, if the recovery has lost it there.
    private mutating func supply(_ shard: Shard, _ partitioning: Partitioning) {
        markNeeded(of: shard)
        let whole = holders(of: shard).filter { $0.inventory.sourceGroup == nil }
        let lacking = shard.range.without(
            whole.filter { $0.group == shard.group }.map(\.shard.range))
        // During a rollback, the other group still has the earlier records.
        if !lacking.isEmpty, let record = cluster.operations.working(on: shard.id)?.record,
            record.work?.isReversed == false, let mapped = cluster.shards[shard.id]
        {
            if whole.contains(where: { lacking.contains(where: $0.shard.range.overlaps) }) {
                change = change ?? .end(record.id, mapped)
                return
            }
            guard silent.isEmpty else { return }
        }
        if !lacking.isEmpty { incomplete.append(shard) }
        adopt(shard, partitioning)
    }

    // MARK: Shards of the past

    /// Deletes a group's copy of a shard if it is certainly outdated: its table is dropped, or all its keys are held
    /// elsewhere at later epochs.
    private mutating func dropIfOutdated(_ one: Held) {
        guard !one.isRetained else { return }
        var shard = one.shard
        shard.group = one.group
        guard let table = cluster.tables[shard.table], table.state != .dropping else {
            // Restored metadata may lack a table that was never dropped.
            if cluster.restoredAt == 0, !isOwn(one) { send(.dropShard(shard), to: one.group) }
            return
        }
        guard table.state == .active, !isInUse(one) else { return }
        let owners = mapped[shard.table]?.filter { $0.range.overlaps(shard.range) } ?? []
        let later = owners.count { sound.contains($0.id) && $0.epoch > shard.epoch }
        // The newer shards may be moved to this group, while the outdated copy must stay for its other keys.
        if later > 0 { unsettled.insert(one.group) }
        guard later == owners.count else { return }
        guard !one.isLive else { return freeze(one) }
        send(.dropShard(shard), to: one.group)
        contested += owners
    }

    /// Whether an operation uses this copy, or has left it behind as a former copy.
    private func isInUse(_ one: Held) -> Bool {
        let (id, epoch) = (one.shard.id, one.shard.epoch)
        if needed.contains(CopyID(group: one.group, shard: id)) { return true }
        if cluster.operations.working(on: id) != nil,
            epoch.next() >= cluster.shards[id]?.epoch ?? .none
        {
            return true
        }
        return !one.inventory.isServing
            && cluster.pendingDeletions.former.elements.contains {
                $0.record.group == one.group && $0.record.shard == id
                    && $0.record.epoch == epoch.next().next()
            }
    }
}
