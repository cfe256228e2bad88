// The part of the rule `repair` that brings the shards of colocated tables together again.

import KVBase
import ShardCore

struct ReunionRule: Rule {
    /// Takes at most one step, because a step may walk over all shards.
    func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        for table in cluster.tables.colocated.awaitingReunion {
            if let step = nextStep(for: table, in: cluster) { return [step] }
        }
        return []
    }

    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .repair, let work = proposed.work else { return nil }
        let members = cluster.tables.colocated.members(with: work.table)
        return members.contains { $0.colocation?.awaitsReunion == true }
            ? nil : "its table no longer needs to be reunited"
    }

    private func nextStep(for table: Table, in cluster: any ClusterView) -> Proposal? {
        let sets = cluster.tables.colocated
        func isMember(_ id: TableID?) -> Bool {
            id.flatMap(sets.set(of:)) == sets.set(of: table.id)
        }
        let reason =
            "transactions need table \(table.name) in one group with the data that they share"
        let open = cluster.operations.open.filter { isMember($0.record.work?.table) }
        // Reversing a copy serves the transactions again at once, whereas its end may be hours away.
        let separating = open.first {
            !$0.isProposed && !$0.record.isCancelled && $0.record.rule.map { $0 != .repair } == true
                && $0.record.work?.target != GroupID.none
        }
        if let separating, cluster.mode(of: .repair) == .auto {
            return Proposal(action: .cancel(separating.record.id), origin: .repair, reason: reason)
        }
        guard open.allSatisfy({ $0.isProposed && $0.record.rule != .repair }) else { return nil }
        let parts = cluster.shards.elements.filter { isMember($0.table) }.map {
            Reunion.Part(
                shard: $0.id, group: $0.group, home: cluster.home(of: $0),
                bytes: cluster.shards.size(of: $0.id)?.bytes ?? 0)
        }
        guard let (shard, target) = Reunion.nextMove(among: parts) else {
            return Proposal(action: .endReunion(table.id))
        }
        guard cluster.mode(of: .repair) != .off, cluster.hasRoomToAct(.repair),
            !cluster.isRefused(.repair, .shard(shard)),
            cluster.stopped(.repair, now: cluster.now, where: { isMember($0.work?.table) }) == nil
        else { return nil }
        do throws(DatabaseError) {
            let plan = try cluster.plan(moveOf: shard, to: .found(target), now: cluster.now)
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
    /// The group that the shard would be in if no rule had moved it. The group may have been dissolved since. All shards
    /// of declared tables share the home `.none`.
    func home(of shard: Shard) -> GroupID {
        if tables[shard.table]?.colocation?.isDeclared == true { return .none }
        return homeByHistory(of: shard)
    }

    func homeByHistory(of shard: Shard) -> GroupID {
        // The history is written when an operation ends, but its shard changes groups before that.
        let running = operations.working(on: shard.id)?.record
        let parent = running?.work.flatMap { $0.upper == shard.id ? histories[$0.shard] : nil }
        if let home = (histories[shard.id] ?? parent)?.home, home != .none { return home }
        guard let running, running.rule != nil, let work = running.work, work.moving == shard.id
        else {
            return shard.group
        }
        return work.isTurned ? work.target : work.source
    }
}
