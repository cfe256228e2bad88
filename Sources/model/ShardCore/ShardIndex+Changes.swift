// Applies a batch of shard changes atomically. The shards tile the table before and after.
//
// The new shards therefore cover exactly the keys of those that they replace. So their ranges show
// where to look, and no index by id is needed.

import KVBase

extension ShardIndex {
    /// Applies `changes`, of which the last for each shard id wins. Returns false, changing nothing, if the shards
    /// would no longer cover the table without gap or overlap.
    mutating func apply(_ changes: [ShardChange]) -> Bool {
        let latest = Self.lastChanges(changes)
        let ids = latest.map(\.id)
        var sets: [Shard] = []
        for case .set(let shard) in latest { sets.append(shard) }
        sets.sort { compareBytes($0.range.start, $1.range.start) < 0 }

        var replaced: [ShardID] = []
        var runs: [ArraySlice<Shard>] = []
        var rest = sets[...]
        while !rest.isEmpty {
            guard let run = nextRun(&rest, ids, &replaced) else { return false }
            runs.append(run)
        }
        // An id that was named but not replaced must not exist, or it would overlap or leave a
        // hole.
        replaced.sort()
        let others = Self.difference(ids, replaced).filter { $0 <= highestID }
        guard !contains(anyOf: others) else { return false }

        for run in runs { put(run) }
        if let last = ids.last { highestID = max(highestID, last) }
        return true
    }

    /// Returns the last change for each id, in order of id.
    private static func lastChanges(_ changes: [ShardChange]) -> [ShardChange] {
        // The sort is stable, so that the last change of each id wins.
        var latest: [ShardChange] = []
        latest.reserveCapacity(changes.count)
        for change in changes.sorted(by: { $0.id < $1.id }) {
            if latest.last?.id == change.id { latest.removeLast() }
            latest.append(change)
        }
        return latest
    }

    /// Removes the first run of adjacent new shards from `rest` and returns it, adding the IDs of the existing shards
    /// that it covers to `replaced`. Returns nil unless the run covers those shards exactly and all their IDs are in
    /// `ids`, the sorted IDs that the batch changes.
    private func nextRun(
        _ rest: inout ArraySlice<Shard>, _ ids: [ShardID], _ replaced: inout [ShardID]
    ) -> ArraySlice<Shard>? {
        guard let head = rest.first else { return nil }
        var end: Bytes? = head.range.start
        var count = 0
        for shard in rest {
            guard let expected = end, shard.range.start == expected else { break }
            guard !shard.range.isEmpty else { return nil }
            end = shard.range.end
            count += 1
        }
        let shards = rest.prefix(count)
        rest = rest.dropFirst(count)
        if let next = rest.first {
            guard let end, compareBytes(next.range.start, end) > 0 else { return nil }
        }
        let first = head.range.start.withUnsafeBytes { position(of: $0) }
        guard start(of: first) == head.range.start else { return nil }
        var last = first
        while let start = start(of: last) {
            if let end {
                let order = compareBytes(start, end)
                if order == 0 { break }
                guard order < 0 else { return nil }
            }
            let id = self[last].shard
            guard Self.holds(id, ids) else { return nil }
            replaced.append(id)
            last = next(last)
        }
        // If the old shards reach the end of the key space, the new ones must too.
        guard start(of: last) != nil || end == nil else { return nil }
        return shards
    }

    /// Inserts `run`, a sequence of adjacent shards, in place of the existing shards that cover the same keys.
    private mutating func put(_ run: ArraySlice<Shard>) {
        guard let head = run.first, let tail = run.last else { return }
        // Search again, because the previous run may have moved these shards to another block.
        let first = head.range.start.withUnsafeBytes { position(of: $0) }
        if run.count == 1, start(of: next(first)) == tail.range.end {
            // Only the shard's group or epoch has changed.
            return relocate(first, to: Self.location(head))
        }
        let last =
            tail.range.end.map { end in end.withUnsafeBytes { position(of: $0) } }
            ?? Position(block: blocks.count, slot: 0)
        var block = ShardBlock(
            reservingEntries: run.count, keyBytes: run.reduce(0) { $0 + $1.range.start.count })
        for shard in run {
            shard.range.start.withUnsafeBytes { block.append(start: $0, Self.location(shard)) }
        }
        splice(first, last, block)
    }

    private static func location(_ shard: Shard) -> ShardLocation {
        ShardLocation(shard: shard.id, epoch: shard.epoch, group: shard.group)
    }

    // MARK: Ids

    private static func holds(_ id: ShardID, _ sorted: [ShardID]) -> Bool {
        let index = sorted.partitioningIndex { $0 >= id }
        return index < sorted.count && sorted[index] == id
    }

    /// Returns the elements of `all` that are not in `some`. Both must be sorted.
    private static func difference(_ all: [ShardID], _ some: [ShardID]) -> [ShardID] {
        var result: [ShardID] = []
        var index = 0
        for id in all {
            while index < some.count, some[index] < id { index += 1 }
            if index == some.count || some[index] != id { result.append(id) }
        }
        return result
    }

    /// Whether any of `ids` is in the index. It scans all shards, so it is called only for known
    /// ids that are not where they were expected.
    private func contains(anyOf ids: [ShardID]) -> Bool {
        guard !ids.isEmpty else { return false }
        return blocks.contains { block in
            block.entries.contains { Self.holds($0.location.shard, ids) }
        }
    }
}
