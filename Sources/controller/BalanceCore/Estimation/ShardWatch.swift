// What only successive reports reveal about a busy shard: its age, and whether it is appended to.

import KVBase

struct ShardWatch: Sendable {
    /// A shard counts as receiving ascending keys once its greatest sampled key has risen this many times in a row,
    /// which hardly ever happens otherwise.
    private static let risesMin = 3
    /// The longest expected time between two updates of a shard's key samples. If the greatest key stays the same for
    /// longer, its count of rises is reset.
    private static let pauseMax = Nanoseconds.seconds(12)
    /// The longest period that key samples cover. A shard that has been watched for less time counts as young.
    private static let samplingTime = Nanoseconds.seconds(20)

    private struct Entry: Sendable {
        var epoch: Epoch
        var since: Instant
        var greatest = Bytes()
        /// The shard's greatest sampled key before it began to rise. Keys above it count as newly appended.
        var anchor = Bytes()
        var rises = 0
        var roseAt = Instant.origin
    }

    private var entries: [ShardID: Entry] = [:]

    /// Updates the history of each shard that has more than an eighth of its group's leader cost, and forgets all other
    /// shards.
    mutating func observe(_ groups: [GroupID], in source: any ShardSource, now: Instant) {
        var watched: [ShardID: Entry] = [:]
        for group in groups {
            let shards = source.shards(in: group)
            let total = shards.reduce(0) { $0 + $1.load.leader }
            for shard in shards where shard.load.leader * 8 > total {
                var entry = Entry(epoch: shard.epoch, since: now)
                if let known = entries[shard.id], known.epoch == shard.epoch { entry = known }
                if shard.load.follower > 0, let key = source.keys(of: shard.id).cuts.last?.key {
                    Self.record(key, in: &entry, now: now)
                }
                watched[shard.id] = entry
            }
        }
        entries = watched
    }

    private static func record(_ key: Bytes, in entry: inout Entry, now: Instant) {
        let order = compareBytes(key, entry.greatest)
        if order > 0, !entry.greatest.isEmpty {
            entry.rises += 1
            entry.roseAt = now
        } else if order != 0 || now - entry.roseAt > pauseMax {
            entry.rises = 0
            entry.anchor = key
        }
        entry.greatest = key
    }

    /// Whether the shard is so new that a lack of split keys may only mean that too few keys were sampled yet.
    func isYoung(_ shard: LoadedShard, now: Instant) -> Bool {
        entries[shard.id].map { $0.epoch != shard.epoch || now - $0.since < Self.samplingTime }
            ?? false
    }

    /// Returns the share of the shard's load, in thousandths, that will stay above any split key because keys are
    /// accessed in ascending order. Returns nil if the accesses are not sequential.
    func tailShare(of shard: LoadedShard, _ keys: KeyProfile) -> Int? {
        let writes = shard.load.writeShare
        // Writes beyond the last record that was counted are a further sign.
        let beyond = keys.cuts.first { $0.bytesBelow >= 1_000 }.map { 1_000 - $0.loadBelow } ?? 0
        let signs = beyond >= 100 && writes >= beyond / 2 ? 1 : 0
        if let entry = entries[shard.id], entry.rises + signs >= Self.risesMin,
            let firstNew = keys.cuts.first(where: { compareBytes($0.key, entry.anchor) > 0 }),
            firstNew.loadBelow <= 900 || signs > 0
        {
            return max(writes, 1_000 - firstNew.loadBelow)
        }
        guard keys.isSequential else { return nil }
        return writes >= 500 ? writes : 1_000
    }
}
