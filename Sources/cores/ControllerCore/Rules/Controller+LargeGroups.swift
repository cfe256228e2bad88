// The part of the rule `split.large` that keeps groups small enough to be replaced, by moving shards away.

import KVBase
import ShardCore

extension Controller {
    mutating func relieveLargeGroups(now: Instant, into effects: inout ControllerEffects) {
        // Below that level, moves go through the log.
        guard level >= .sixth, mode(of: .largeShard) != .off, hasRoomToAct(.largeShard) else {
            return
        }
        // One plan in a look: each walks over all shards.
        let next = largeGroups.first { large in
            let id = large.group
            return serving(id) != nil && !operations.isBusy(id)
                && !isRefused(.largeShard, .group(id))
                && !isProposed(.largeShard, where: { $0.work?.source == id })
                && stopped(.largeShard, now: now, where: { $0.group == id }) == nil
        }
        guard let next else { return }
        let reason = "group \(next.group) \(next.predicate)"
        do throws(DatabaseError) {
            let plan = try planRelief(of: next, now: now)
            act(.largeShard, plan, because: reason, now: now, into: &effects)
        } catch {
            refuse(
                .largeShard, .group(next.group), "\(reason); \(error.message)", now: now,
                into: &effects)
        }
    }

    /// Moves the largest shard, or half of it if it is most of the group and would only take the problem along.
    private func planRelief(of large: GroupCapacity, now: Instant) throws(DatabaseError)
        -> ShardPlan
    {
        // Shards far below the average are not worth a move.
        let bytesMin = large.bytes / UInt64(4 * max(1, shards.count(in: large.group)))
        var best: (shard: Shard, size: ShardReport)?
        for shard in shards.elements where shard.group == large.group {
            guard let size = shards.count(of: shard), size.bytes > best?.size.bytes ?? bytesMin,
                tables.isActive(shard.table),
                size.bytes > large.bytes / 2
                    ? keyspace.allowsSplit(of: shard) : keyspace.allowsMove(of: shard),
                isPast(
                    rules.histories[shard.id]?.lastChange ?? 0, by: runtime.time(.splitQuiet),
                    now: now)
            else { continue }
            best = (shard, size)
        }
        guard let (shard, size) = best, let table = tables[shard.table] else {
            throw DatabaseError(
                .refused,
                "its large shards are not counted yet, or must stay (split.quiet, split.keys)")
        }
        guard size.bytes > large.bytes / 2 else {
            return try plan(moveOf: shard.id, to: .any, now: now)
        }
        // Chosen by room alone: the split's own choice would also demand relief from requests.
        let target = try choose(
            .any, for: table, from: large.group, bytes: size.bytes / 2, operations: 0, now: now)
        var split = try plan(
            split: SplitRequest(
                table: table.name, shard: shard.id,
                at: table.partitioning == .range ? size.middle : nil,
                to: target.group == .none ? .new : .found(target.group)), now: now)
        split.grounds = "the shard has most of the group's bytes"
        return split
    }
}
