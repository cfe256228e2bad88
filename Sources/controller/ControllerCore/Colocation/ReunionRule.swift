// The part of the rule `repair` that brings the shards of colocated tables together again.

import KVBase
import ShardCore

struct ReunionRule: Rule {
    /// The most colocated sets that one evaluation examines, because examining a set scans all shards.
    private static let setsPerEvaluation = 4

    /// The table whose colocated set was examined last. The next evaluation continues after it.
    private var cursor = TableID.none
    var refusals = RefusalStreaks()

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        if let cancellation = cancellation(in: cluster) { return [cancellation] }
        let waiting = cluster.tables.colocated.awaitingReunion
        let inTurn = waiting.filter { $0.id > cursor } + waiting.filter { $0.id <= cursor }
        for table in inTurn.prefix(Self.setsPerEvaluation) {
            cursor = table.id
            if let step = nextStep(for: table, in: cluster) { return [step] }
        }
        return []
    }

    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .repair, let work = proposed.work else { return nil }
        return cluster.tables.colocated.awaitsReunion(work.table)
            ? nil : "its table no longer needs to be reunited"
    }

    /// Returns a proposal to cancel an automatic move that separates tables which were colocated after it began.
    /// Reversing the move restores transactions at once, whereas finishing it may take hours.
    private func cancellation(in cluster: any ClusterView) -> Proposal? {
        guard cluster.mode(of: .repair) == .auto else { return nil }
        let sets = cluster.tables.colocated
        for status in cluster.operations.open where !status.isProposed {
            let record = status.record
            guard let work = record.work, work.target != .none,
                let set = sets.members(with: work.table).first,
                record.isAutomatic, record.rule != .repair, !record.isCancelled,
                cluster.operations.altering(work.table) == nil
            else { continue }
            let hasLeft = cluster.shards[work.moving]?.group == work.target
            guard
                hasLeft
                    ? sets.awaitsReunion(work.table) : cluster.keyspace.objection(to: work) != nil
            else { continue }
            return Proposal(
                action: .cancel(record.id), origin: .repair, reason: Self.reason(for: set))
        }
        return nil
    }

    private static func reason(for table: Table) -> String {
        "transactions need table \(table.name) in one group with the data that they share"
    }

    private func nextStep(for table: Table, in cluster: any ClusterView) -> Proposal? {
        let sets = cluster.tables.colocated
        func isMember(_ id: TableID?) -> Bool {
            id.flatMap(sets.set(of:)) == sets.set(of: table.id)
        }
        let isBusy = cluster.operations.open.contains {
            isMember($0.record.work?.table) && (!$0.isProposed || $0.record.rule == .repair)
                || $0.record.alteration?.tables.contains(where: { isMember($0) }) == true
        }
        guard !isBusy else { return nil }
        let isDisplaced = sets.isDisplaced(table.id)
        let parts = cluster.shards.elements.filter { isMember($0.table) }.map {
            // The shards of declared tables and displaced sets all belong together, as if they had the home `.none` too.
            let isDeclared = cluster.tables[$0.table]?.colocation?.isDeclared == true
            return Reunion.Part(
                shard: $0.id, group: $0.group,
                homes: [cluster.home(of: $0)] + (isDeclared || isDisplaced ? [.none] : []),
                bytes: cluster.shards.size(of: $0.id)?.bytes ?? 0)
        }
        guard let (shard, target) = Reunion.nextMove(among: parts) else {
            return Proposal(action: .endReunion(table.id))
        }
        guard cluster.mode(of: .repair) != .off, cluster.hasFreeSlot(.repair),
            !cluster.isRefused(.repair, .shard(shard)),
            cluster.stopped(.repair, now: cluster.now, where: { isMember($0.work?.table) }) == nil
        else { return nil }
        let reason = Self.reason(for: table)
        do throws(DatabaseError) {
            let plan = try cluster.shardPlanner.plan(
                moveOf: shard, to: .found(target), now: cluster.now)
            return Proposal(action: .shards(plan), origin: .repair, reason: reason)
        } catch {
            // A group without a leader is back in a moment, whereas a refusal pauses the rule for a minute.
            guard error.code != .unavailable else { return nil }
            return Proposal(
                action: .refusal(.shard(shard)), origin: .repair,
                reason: "\(reason); \(error.message)")
        }
    }
}

extension ClusterView {
    /// The group that the shard would be in if the controller had never chosen to move it. The group may have been
    /// dissolved since.
    func home(of shard: Shard) -> GroupID {
        // The history is written when an operation ends, but its shard changes groups before that.
        let running = operations.working(on: shard.id)?.record
        let parent = running?.work.flatMap { $0.upper == shard.id ? histories[$0.shard] : nil }
        if let home = (histories[shard.id] ?? parent)?.home, home != .none { return home }
        guard let running, running.isAutomatic, let work = running.work, work.moving == shard.id
        else { return shard.group }
        return work.isReversed ? work.target : work.source
    }
}
