// A shard's history, which keeps rules from undoing each other. It is stored at the end of each
// shard operation, so that it survives a failover.

import KVBase
import ShardCore

/// What operations last did to a shard. Times are in milliseconds since 1970, or 0 for never.
struct ShardHistory: Hashable, Sendable {
    /// Stored in the record's key, not in its value.
    var shard: ShardID
    /// Whether a split created the shard. Rules never merge a table's initial shards.
    var isCut = false
    var cutAt: UInt64 = 0
    var joinedAt: UInt64 = 0
    var movedAt: UInt64 = 0
    /// The group that rules have moved it away from; `.none` if it is where its creation or an operator put it.
    /// Format version 7.
    var home = GroupID.none
    /// The controller chose the split that made it. Format version 7.
    var isCutAutomatically = false

    var lastChange: UInt64 { max(cutAt, joinedAt, movedAt) }

    init(_ shard: ShardID) { self.shard = shard }

    func encode(into writer: inout ByteWriter) {
        writer.write(isCut)
        writer.write(cutAt)
        writer.write(joinedAt)
        writer.write(movedAt)
        if home != .none || isCutAutomatically { writer.write(home) }
        if isCutAutomatically { writer.write(true) }
    }

    init(_ shard: ShardID, from reader: inout ByteReader) throws(DatabaseError) {
        self.shard = shard
        isCut = try reader.readBool()
        cutAt = try reader.readUInt64()
        joinedAt = try reader.readUInt64()
        movedAt = try reader.readUInt64()
        if !reader.isAtEnd { home = try reader.read() }
        if !reader.isAtEnd { isCutAutomatically = try reader.readBool() }
    }
}

extension Controller {
    /// Adds the history of the affected shards to `transaction`, which ends their operation.
    mutating func keepHistory(
        of record: OperationRecord, now: Instant, in transaction: inout MetadataTransaction
    ) {
        // A mere proposal changed nothing.
        guard record.isFinished, let work = record.work,
            operations[record.id]?.record.step != .proposed
        else { return }
        let at = max(1, wallClock(now))
        let isDone = record.step == .done
        // Cancelled too late, it moved the neighbour and left it at that.
        let isJoined = isDone && work.neighbour != .none && !record.isCancelled
        let inherited = histories[work.shard]?.home ?? .none
        // The transaction that ends a split may be the one that makes the upper shard.
        if work.cut != nil, isDone || shards[work.upper] != nil {
            let isAutomatic = record.isAutomatic && formatVersion >= .shardHistory
            note(work.shard, in: &transaction) { $0.cutAt = at }
            note(work.upper, madeNow: work.moving == .none ? work.upper : .none, in: &transaction) {
                history in
                history.isCut = true
                history.isCutAutomatically = isAutomatic
                history.cutAt = at
                history.home = inherited
            }
        }
        if work.moving != .none, shards[work.moving] != nil || isDone,
            !(isJoined && work.moving == work.neighbour)
        {
            let hasMoved = isDone && !work.isReversed && formatVersion >= .shardHistory
            note(work.moving, in: &transaction) { history in
                history.movedAt = at
                guard hasMoved else { return }
                let home = history.home == .none ? work.source : history.home
                history.home = !record.isAutomatic || home == work.target ? .none : home
            }
            if hasMoved, !record.isAutomatic { forgetHomes(leftBehindBy: work, in: &transaction) }
        }
        if isJoined {
            note(work.shard, in: &transaction) { $0.joinedAt = at }
            forgetHistory(of: work.neighbour, in: &transaction)
        }
    }

    /// An operator moved a shard to the original group of shards that stay in its source. They must
    /// not appear to have been separated from it by a rule.
    private mutating func forgetHomes(
        leftBehindBy work: ShardWork, in transaction: inout MetadataTransaction
    ) {
        let related = Set(tables.colocated.memberIDs(with: work.table) + [work.table])
        for history in histories.elements where history.home == work.target {
            guard let shard = shards[history.shard], shard.group == work.source,
                related.contains(shard.table)
            else { continue }
            note(shard.id, in: &transaction) { $0.home = .none }
        }
    }

    mutating func forgetHistory(of shard: ShardID, in transaction: inout MetadataTransaction) {
        guard histories.remove(shard) != nil else { return }
        rules.coldShards.historiesChanged()
        transaction.changes.removeAll { $0.key == StoreKey.history(shard) }
        transaction.changes.append(.delete(key: StoreKey.history(shard)))
    }

    private mutating func note(
        _ shard: ShardID, madeNow made: ShardID = .none,
        in transaction: inout MetadataTransaction, _ body: (inout ShardHistory) -> Void
    ) {
        // A table may have been dropped meanwhile: nothing is kept of shards that are gone.
        guard shards[shard] != nil || shard == made else { return }
        var history = histories[shard] ?? ShardHistory(shard)
        body(&history)
        histories.set(history, for: shard)
        rules.coldShards.historiesChanged()
        transaction.changes.removeAll { $0.key == StoreKey.history(shard) }
        transaction.put(StoreKey.history(shard)) { history.encode(into: &$0) }
    }

    /// Whether at least `time` has passed since the wall-clock time `at`. False while the clock is
    /// unknown. A time equally far in the future also counts, since the clock was then set back.
    func isPast(_ at: UInt64, by time: Nanoseconds, now: Instant) -> Bool {
        if at == 0 { return true }
        guard clock != nil else { return false }
        let present = wallClock(now)
        return max(present, at) - min(present, at) >= time.count / 1_000_000
    }
}
