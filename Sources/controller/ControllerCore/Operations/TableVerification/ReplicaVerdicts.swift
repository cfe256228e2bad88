import KVBase
import ShardCore

/// What comparisons of digests have shown about replicas (docs/internals/repair.md). All of it is stored.
struct ReplicaVerdicts: Sendable {
    enum Verdict: Hashable, Sendable {
        /// A majority has the same records of the shard, and these replicas have others. The list may be empty.
        case decided(ShardID, outvoted: [ReplicaID])
        /// These replicas have different records of the shard, and form no majority.
        case disputed(ShardID, among: [ReplicaID])
        /// The replica is a copy whose records of these tables were not compared with a replica other than its source.
        case unconfirmed(ReplicaID, UnconfirmedTables)
    }

    struct Mark: Sendable {
        let group: GroupID
        let replica: ReplicaID
        let since: Instant
        /// The first operation that began after the replica was marked.
        let knownFrom: OperationID
    }

    private(set) var outvoted = SortedRecords<ReplicaID, Mark>() { didSet { isStale = true } }
    private(set) var disputes = SortedRecords<ShardID, ShardDispute>() { didSet { isStale = true } }
    /// The copies whose agreement with another replica proves nothing, because that one may be their source.
    private var unconfirmed = SortedRecords<ReplicaID, (mark: Mark, tables: UnconfirmedTables)>() {
        didSet { isStale = true }
    }
    /// `entries` as the metadata has them.
    private var stored: Set<MetadataChange> = []
    /// Whether `stored` may differ from `entries`. Comparing them is too costly for every tick and verified shard.
    private var isStale = false

    func isOutvoted(_ replica: ReplicaID) -> Bool { outvoted[replica] != nil }

    func hasOutvotedReplica(_ group: GroupStatus) -> Bool {
        group.record.placements.contains { isOutvoted($0.replica) }
    }

    func isUnconfirmed(_ replica: ReplicaID, for table: TableID) -> Bool {
        unconfirmed[replica]?.tables.contains(table) == true
    }

    /// Whether an operator asked to replace exactly this replica after it was reported as disputed, which decides the
    /// dispute against it.
    func isDistrusted(by record: OperationRecord) -> Bool {
        record.origin == OperationRecord.operatorOrigin && record.parent == .none
            && disputes.elements.contains {
                $0.replicas.contains(record.old.replica) && $0.knownFrom <= record.id
            }
    }

    /// Records a verdict. `next` is the ID that the next operation will get.
    mutating func add(_ verdict: Verdict, in group: GroupID, next: OperationID, now: Instant) {
        func mark(_ replica: ReplicaID) -> Mark {
            Mark(group: group, replica: replica, since: now, knownFrom: next)
        }
        switch verdict {
        case .decided(let shard, let replicas):
            if disputes[shard] != nil { disputes.remove(shard) }
            for replica in replicas where !isOutvoted(replica) {
                outvoted.set(mark(replica), for: replica)
            }
        case .disputed(let shard, let replicas):
            let first = disputes[shard]?.knownFrom ?? next
            disputes.set(
                ShardDispute(group: group, shard: shard, replicas: replicas, knownFrom: first),
                for: shard)
        case .unconfirmed(let replica, let tables):
            unconfirmed.set((mark(replica), tables), for: replica)
        }
    }

    /// Gives `heir` the verdicts on the records of `table` that it has taken over from `giver` on the same disk.
    mutating func pass(
        on table: TableID, from giver: ReplicaID, to heir: ReplicaID, in group: GroupID
    ) {
        // The marks keep their age. Otherwise frequent handovers would keep every verification from confirming them.
        func inherit(_ mark: Mark, beside own: Mark? = nil) -> Mark {
            Mark(
                group: group, replica: heir, since: mark.since,
                knownFrom: max(mark.knownFrom, own?.knownFrom ?? mark.knownFrom))
        }
        if let mark = outvoted[giver], !isOutvoted(heir) { outvoted.set(inherit(mark), for: heir) }
        guard let copy = unconfirmed[giver], copy.tables.contains(table) else { return }
        let own = unconfirmed[heir]
        var tables = own?.tables ?? UnconfirmedTables.none
        tables.insert(table)
        unconfirmed.set((inherit(copy.mark, beside: own?.mark), tables), for: heir)
    }

    /// Adds the verdicts that an earlier controller has stored.
    mutating func restore(_ durable: DurableState, now: Instant) {
        let next = OperationID(durable.nextOperation)
        for (replica, group) in durable.outvoted {
            let mark = Mark(group: group, replica: replica, since: now, knownFrom: next)
            outvoted.set(mark, for: replica)
        }
        for (replica, group, tables) in durable.copies {
            add(.unconfirmed(replica, tables), in: group, next: next, now: now)
        }
        for dispute in durable.disputes { disputes.set(dispute, for: dispute.shard) }
        stored = Set(entries)
    }

    /// Returns the changes that make the metadata list the present verdicts.
    mutating func takeChanges() -> [MetadataChange] {
        guard isStale else { return [] }
        let entries = entries
        defer { (stored, isStale) = (Set(entries), false) }
        let gone = Set(stored.map(\.key)).subtracting(entries.map(\.key))
        return gone.sorted { $0.lexicographicallyPrecedes($1) }.map { .delete(key: $0) }
            + entries.filter { !stored.contains($0) }
    }

    /// One metadata record for each verdict.
    private var entries: [MetadataChange] {
        var transaction = MetadataTransaction(changes: [])
        for mark in outvoted.elements {
            transaction.put(StoreKey.outvoted(mark.replica)) { $0.write(mark.group) }
        }
        for dispute in disputes.elements {
            transaction.put(StoreKey.dispute(dispute.shard)) { dispute.encode(into: &$0) }
        }
        for (mark, tables) in unconfirmed.elements {
            transaction.put(StoreKey.copy(mark.replica)) {
                $0.write(mark.group)
                tables.encode(into: &$0)
            }
        }
        return transaction.changes
    }

    /// Confirms the copies that existed when `verification` began, which found all replicas of all tables equal.
    mutating func confirmCopies(before verification: OperationID) {
        for mark in unconfirmed.elements.map(\.mark) where mark.knownFrom <= verification {
            unconfirmed.remove(mark.replica)
        }
    }

    /// Forgets the replicas that have left their groups, and the disputes that involved them.
    mutating func prune(_ groups: Groups, _ shards: Shards, _ operations: Operations) {
        func isMember(_ replica: ReplicaID, of group: GroupID) -> Bool {
            groups[group]?.placement(of: replica) != nil
                || operations.working(on: group)?.record.new.replica == replica
        }
        for mark in Array(outvoted.elements) + unconfirmed.elements.map(\.mark)
        where !isMember(mark.replica, of: mark.group) {
            outvoted.remove(mark.replica)
            unconfirmed.remove(mark.replica)
        }
        for dispute in Array(disputes.elements)
        where shards[dispute.shard]?.group != dispute.group
            || !dispute.replicas.allSatisfy({ isMember($0, of: dispute.group) })
        {
            disputes.remove(dispute.shard)
        }
    }
}

/// Replicas of a group whose records differ, for the health report.
public struct DivergedReplicas: Sendable {
    public let group: GroupID
    public let nodes: [NodeID]
    /// The first shard on which the replicas form no majority, or nil if a majority has outvoted them.
    public let disputedShard: ShardID?
}

extension ClusterRecords {
    var verdicts: ReplicaVerdicts { rules.verification.verdicts }

    mutating func record(_ verdict: ReplicaVerdicts.Verdict, in group: GroupID) {
        let (next, time) = (OperationID(operations.next), now)
        rules.verification.verdicts.add(verdict, in: group, next: next, now: time)
    }

    /// Passes the verdicts on the source's replicas to those of the target, to which a handover gives their records.
    mutating func passVerdicts(in work: ShardWork) {
        let heirs = groups[work.target]?.record.placements ?? []
        for giver in groups[work.source]?.record.placements ?? [] {
            guard let heir = heirs.first(where: giver.sharesDisk) else { continue }
            rules.verification.verdicts.pass(
                on: work.table, from: giver.replica, to: heir.replica, in: work.target)
        }
    }

    mutating func storeVerdicts(_ outbox: inout Outbox) {
        guard formatVersion >= .replicaComparisons else { return }
        let changes = rules.verification.verdicts.takeChanges()
        if !changes.isEmpty { outbox.store(MetadataTransaction(changes: changes), then: .nothing) }
    }

    /// One entry for each group with a dispute or an outvoted replica.
    public var divergedReplicas: [DivergedReplicas] {
        let (disputes, outvoted) = (verdicts.disputes.elements, verdicts.outvoted.elements)
        return Set(disputes.map(\.group) + outvoted.map(\.group)).sorted().compactMap { id in
            let dispute = disputes.first { $0.group == id }
            let replicas = dispute?.replicas ?? outvoted.map(\.replica)
            let nodes = replicas.compactMap { groups[id]?.placement(of: $0)?.node }
            return nodes.isEmpty
                ? nil : DivergedReplicas(group: id, nodes: nodes, disputedShard: dispute?.shard)
        }
    }
}
