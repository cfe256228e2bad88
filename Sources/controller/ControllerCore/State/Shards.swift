// Shards: their records, how much each holds, and what is told of those on the move. How many shards and bytes
// each group has follows from every change.

import KVBase
import ShardCore

public struct Shards: RecordOwner, Sendable {
    public private(set) var records = SortedRecords<ShardID, Shard>()
    /// What leaders counted last; an estimate where a shard was cut or joined since.
    public private(set) var reports = SortedRecords<ShardID, ShardReport>()
    /// From the leaders that copy.
    public private(set) var copies = SortedRecords<ShardID, CopyReport>()
    public private(set) var copied = CopyTotals()
    /// Of shards that are being verified: the newest of each replica.
    public private(set) var digests = SortedRecords<ShardID, [ShardDigest]>()

    // All for look-up only.
    /// Shards with an estimate in the place of a report.
    private var estimated: Set<ShardID> = []
    /// Shards of new tables on their way to the store: groups count them already.
    private var planned: Set<ShardID> = []
    private var counts: [GroupID: Int] = [:]
    private var bytes: [GroupID: UInt64] = [:]
    /// Shards of which the bytes are known.
    private var sized: [GroupID: Int] = [:]
    private var changes: [GroupID: UInt64] = [:]

    /// As the store has them: those that were decoded before, and further ones.
    init(_ standby: StandbyShards?, _ shards: [Shard]) {
        if let standby {
            records = standby.shards
            counts = standby.counts
        }
        for shard in shards {
            records.set(shard, for: shard.id)
            counts[shard.group, default: 0] += 1
        }
    }

    // MARK: Groups

    /// Shards of a group, those of tables that are being created or dropped included.
    public func count(in group: GroupID) -> Int { counts[group] ?? 0 }

    /// Rises whenever a shard of the group is stored, comes or goes.
    func changes(in group: GroupID) -> UInt64 { changes[group] ?? 0 }

    /// The sum of what is known of the shards that a group owns.
    func bytes(in group: GroupID) -> UInt64 { bytes[group] ?? 0 }

    /// Whether that sum says something: some shard was counted, or there is none.
    func isCounted(_ group: GroupID) -> Bool { count(in: group) == 0 || sized[group] ?? 0 > 0 }

    /// A group without shards is no more.
    mutating func forget(_ group: GroupID) {
        counts[group] = nil
        bytes[group] = nil
        sized[group] = nil
        changes[group] = nil
    }

    // MARK: Records

    /// Counts a shard that is on its way to the store.
    mutating func plan(_ shard: Shard) {
        planned.insert(shard.id)
        counts[shard.group, default: 0] += 1
    }

    /// Takes in a shard as it is from now on. What was told of its copy is of before.
    mutating func set(_ shard: Shard) {
        let before = records[shard.id]?.group
        records.set(shard, for: shard.id)
        copies.remove(shard.id)
        digests.remove(shard.id)
        changes[shard.group, default: 0] += 1
        guard before != shard.group else { return }
        if let before {
            counts[before, default: 0] -= 1
            changes[before, default: 0] += 1
        }
        if planned.remove(shard.id) == nil { counts[shard.group, default: 0] += 1 }
        moveSize(of: shard.id, from: before, to: shard.group)
    }

    /// Takes in what an operation has changed.
    mutating func change(_ changed: [Shard], removed: [Shard]) {
        estimateSizes(of: changed, removed: removed)
        for shard in removed { remove(shard.id) }
        for shard in changed { set(shard) }
    }

    /// A shard that is there no more, and everything known of it.
    mutating func remove(_ id: ShardID) {
        if let group = records.remove(id)?.group {
            counts[group, default: 0] -= 1
            changes[group, default: 0] += 1
            moveSize(of: id, from: group, to: nil)
        }
        reports.remove(id)
        estimated.remove(id)
        copies.remove(id)
        digests.remove(id)
    }

    // MARK: Sizes

    /// As last counted, or estimated since; nil while nothing is known.
    func size(of id: ShardID) -> (bytes: UInt64, records: UInt64)? {
        reports[id].map { ($0.bytes, $0.records) }
    }

    /// What the leader counted of the shard as it is now, for what must not rest on an estimate.
    func count(of shard: Shard) -> ShardReport? {
        guard let report = reports[shard.id], report.epoch == shard.epoch,
            !estimated.contains(shard.id)
        else { return nil }
        return report
    }

    /// About how much of the shard's bytes lies below the cut, of `KeySpread.whole`; nil when not known.
    func bytesBelow(_ cut: Bytes, in id: ShardID) -> UInt64? {
        guard let report = reports[id] else { return nil }
        return report.middle == cut ? KeySpread.whole / 2 : report.spread.below(cut)
    }

    /// Keeps what a leader counted; false when that is of before a change of the shard.
    mutating func take(_ report: ShardReport) -> Bool {
        guard report.epoch >= reports[report.shard]?.epoch ?? .none else { return false }
        keep(report)
        estimated.remove(report.shard)
        return true
    }

    /// Before stored shards are taken into what is known: a cut gives each half its part, equal ones
    /// where the keys are not known, and a join the sum. Moves change no size.
    private mutating func estimateSizes(of changed: [Shard], removed: [Shard]) {
        if changed.count == 2, removed.isEmpty, records[changed[1].id] == nil,
            let whole = reports[changed[0].id], whole.epoch < changed[0].epoch
        {
            let (lower, upper) = (changed[0], changed[1])
            // The cut that isolates a hot key follows another, so the keys are not known yet.
            let below =
                upper.range.end == upper.range.start + [0]
                ? KeySpread.whole - KeySpread.whole / max(1, whole.records)
                : bytesBelow(upper.range.start, in: lower.id) ?? KeySpread.whole / 2
            let (bytes, records) = (whole.bytes.share(below), whole.records.share(below))
            estimate(lower, bytes: bytes, records: records)
            estimate(upper, bytes: whole.bytes - bytes, records: whole.records - records)
        } else if let joined = changed.first, let right = removed.first,
            let one = size(of: joined.id), let other = size(of: right.id)
        {
            estimate(
                joined, bytes: one.bytes + other.bytes, records: one.records + other.records)
        }
    }

    private mutating func estimate(_ shard: Shard, bytes: UInt64, records: UInt64) {
        // Its leader may have told of the new shard already.
        guard reports[shard.id]?.epoch ?? .none < shard.epoch else { return }
        keep(ShardReport(shard: shard.id, epoch: shard.epoch, bytes: bytes, records: records))
        estimated.insert(shard.id)
    }

    private mutating func keep(_ report: ShardReport) {
        let group = records[report.shard]?.group
        moveSize(of: report.shard, from: group, to: nil)
        reports.set(report, for: report.shard)
        moveSize(of: report.shard, from: nil, to: group)
    }

    /// A shard, as it is reported, leaves a group or comes to one.
    private mutating func moveSize(of id: ShardID, from old: GroupID?, to new: GroupID?) {
        guard let size = reports[id]?.bytes else { return }
        if let old {
            bytes[old, default: 0] -= size
            sized[old, default: 0] -= 1
        }
        if let new {
            bytes[new, default: 0] += size
            sized[new, default: 0] += 1
        }
    }

    // MARK: On the move

    /// Keeps how far the copy of a shard has come; false when that is of before a change of the shard.
    mutating func take(_ report: CopyReport) -> Bool {
        guard records[report.shard]?.epoch == report.epoch else { return false }
        copied.count(report, after: copies[report.shard])
        copies.set(report, for: report.shard)
        return true
    }

    /// Keeps a digest; false when it is of before a change of the shard.
    mutating func take(_ digest: ShardDigest) -> Bool {
        guard let shard = records[digest.shard], shard.epoch == digest.epoch,
            shard.group == digest.group
        else { return false }
        var known = digests[digest.shard] ?? []
        known.removeAll { $0.replica == digest.replica }
        known.append(digest)
        digests.set(known, for: digest.shard)
        return true
    }
}
