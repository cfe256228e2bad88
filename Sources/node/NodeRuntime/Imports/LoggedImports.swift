import KVBase

/// Remembers which records fetched from a shard's former owner this leader has recently logged, since its engine cannot
/// tell them from ingested records. Without this cache, each failed conditional write would log its record again.
/// Forgetting an entry is safe.
struct LoggedImports {
    private static let bytesMax = 4 << 20
    private static let overheadBytes = 1 << 10

    private struct Key: Hashable {
        let shard: ShardID
        let epoch: Epoch
        let routedKey: Bytes

        init(_ fetch: PendingFetches.Fetch) {
            (shard, epoch, routedKey) = (fetch.shard, fetch.epoch, fetch.routedKey)
        }
    }

    private var keys: Set<Key> = []
    private var bytes = 0

    func contains(_ fetch: PendingFetches.Fetch) -> Bool { keys.contains(Key(fetch)) }

    mutating func insert(_ fetch: PendingFetches.Fetch) {
        if bytes > Self.bytesMax { self = LoggedImports() }
        keys.insert(Key(fetch))
        bytes += Self.overheadBytes + fetch.routedKey.count
    }
}
