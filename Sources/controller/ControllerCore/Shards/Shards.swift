// The shards' records, sizes and move progress. Each group's shard count and size are updated with
// every change.

import KVBase
import ShardCore

public struct Shards: RecordOwner, Sendable {
    public private(set) var records = SortedRecords<ShardID, Shard>()
    /// The sizes that leaders last measured, or estimates for shards split or merged since.
    public private(set) var reports = SortedRecords<ShardID, ShardReport>()
    /// The progress of each shard that is being copied, as reported by the leader of the receiving group.
    public private(set) var copies = SortedRecords<ShardID, CopyReport>()
    public private(set) var copied = CopyTotals()
    /// The latest digest from each replica of the shards being verified.
    public private(set) var digests = SortedRecords<ShardID, [ShardDigest]>()

    // All for look-up only.
    /// The shards whose size is an estimate instead of a report.
    private var estimated: Set<ShardID> = []
    /// The shards of new tables whose records are still being stored. They are already included in their groups' shard
    /// counts.
    private var planned: Set<ShardID> = []
    private var counts: [GroupID: Int] = [:]
    private var bytes: [GroupID: UInt64] = [:]
    /// The number of shards with a known size in each group.
    private var sized: [GroupID: Int] = [:]
    private var changes: [GroupID: UInt64] = [:]

    /// Loads the stored shards: those that were decoded on standby, and the remaining ones.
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

    /// Returns the number of the group's shards, including those of tables that are being created or dropped.
    public func count(in group: GroupID) -> Int { counts[group] ?? 0 }

    /// Returns a counter that increases whenever a shard of the group is stored, added or removed.
    func changes(in group: GroupID) -> UInt64 { changes[group] ?? 0 }

    /// The total known size of the shards that a group owns.
    func bytes(in group: GroupID) -> UInt64 { bytes[group] ?? 0 }

    /// Returns whether the group's size is known at all: at least one of its shards has a measured or estimated size,
    /// or it has no shards.
    func isCounted(_ group: GroupID) -> Bool { count(in: group) == 0 || sized[group] ?? 0 > 0 }

    /// Forgets a dissolved group, which has no shards.
    mutating func forget(_ group: GroupID) {
        counts[group] = nil
        bytes[group] = nil
        sized[group] = nil
        changes[group] = nil
    }

    // MARK: Records

    /// Adds a new shard to its group's shard count while its record is still being stored.
    mutating func plan(_ shard: Shard) {
        planned.insert(shard.id)
        counts[shard.group, default: 0] += 1
    }

    /// Adds or replaces a shard's record, and updates the shard counts and sizes of its old and new groups. Discards
    /// the shard's copy progress and digests, which are now outdated.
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

    /// Applies the shard records that a split, merge or move has changed or removed, and estimates the new sizes.
    mutating func change(_ changed: [Shard], removed: [Shard]) {
        estimateSizes(of: changed, removed: removed)
        for shard in removed { remove(shard.id) }
        for shard in changed { set(shard) }
    }

    /// Removes a shard, and everything known about it.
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

    /// Returns the last measured or estimated size, or nil if neither exists.
    func size(of id: ShardID) -> (bytes: UInt64, records: UInt64)? {
        reports[id].map { ($0.bytes, $0.records) }
    }

    /// Returns the leader's size report for the shard's current epoch, or nil if there is only an older report or an
    /// estimate.
    func count(of shard: Shard) -> ShardReport? {
        guard let report = reports[shard.id], report.epoch == shard.epoch,
            !estimated.contains(shard.id)
        else { return nil }
        return report
    }

    /// Estimates the share of the shard's bytes below the key `cut`, in thousandths. Returns nil if it is unknown.
    func bytesBelow(_ cut: Bytes, in id: ShardID) -> UInt64? {
        guard let report = reports[id] else { return nil }
        return report.middle == cut ? KeySpread.whole / 2 : report.spread.below(cut)
    }

    /// Records the shard size that a leader has measured. Returns false, and ignores the report, if a size for a later
    /// epoch of the shard is already known.
    mutating func observe(_ report: ShardReport) -> Bool {
        guard report.epoch >= reports[report.shard]?.epoch ?? .none else { return false }
        setSize(report)
        estimated.remove(report.shard)
        return true
    }

    /// Estimates the sizes of changed shards before they are applied. A split divides the size,
    /// equally if the key distribution is unknown, a merge adds the sizes, and a move changes none.
    private mutating func estimateSizes(of changed: [Shard], removed: [Shard]) {
        if changed.count == 2, removed.isEmpty, records[changed[1].id] == nil,
            let whole = reports[changed[0].id], whole.epoch < changed[0].epoch
        {
            let (lower, upper) = (changed[0], changed[1])
            // The second split that isolates a hot key directly follows the first, so no key distribution is known yet.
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
        // Its leader may have reported the new shard already.
        guard reports[shard.id]?.epoch ?? .none < shard.epoch else { return }
        setSize(ShardReport(shard: shard.id, epoch: shard.epoch, bytes: bytes, records: records))
        estimated.insert(shard.id)
    }

    private mutating func setSize(_ report: ShardReport) {
        let group = records[report.shard]?.group
        moveSize(of: report.shard, from: group, to: nil)
        reports.set(report, for: report.shard)
        moveSize(of: report.shard, from: nil, to: group)
    }

    /// Moves a shard's reported size from one group's total to another's.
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

    /// Records copy progress. Returns false if the report predates a change of the shard.
    mutating func observe(_ report: CopyReport) -> Bool {
        guard records[report.shard]?.epoch == report.epoch else { return false }
        copied.count(report, after: copies[report.shard])
        copies.set(report, for: report.shard)
        return true
    }

    /// Records a digest. Returns false if it predates a change of the shard.
    mutating func observe(_ digest: ShardDigest) -> Bool {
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
