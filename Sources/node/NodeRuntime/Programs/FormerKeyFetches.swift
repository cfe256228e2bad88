import KVBase
import NodeCore
import ShardCore

/// Fetches the key ranges that programs list from the former owners of moving shards, one request per shard at a time.
///
/// A program starts again after each fetch. A fetch therefore reads as much as the known range that it continues, so
/// that a long listing needs few evaluations.
struct FormerKeyFetches {
    private struct Fetch {
        var request: ShardReadRequest
        var asked: Instant
        /// The bytes to read before the waiting programs run again.
        var remainingBytes: Int
    }

    private struct Import {
        let epoch: Epoch
        var keys = FormerKeys()
        var fetch: Fetch?
    }

    /// The limit on the memory of one shard's fetched keys, in bytes, beyond which they are dropped. A program that
    /// lists more completes once enough of the shard is copied.
    private static let bytesMax = 256 << 20
    private static let fetchBytesMin = 64 << 10

    private var imports: [ShardID: Import] = [:]

    var isEmpty: Bool { imports.isEmpty }

    func keys(of owned: OwnedShard) -> FormerKeys { current(owned)?.keys ?? FormerKeys() }

    /// When the shard's unanswered request was sent; nil if there is none.
    func asked(for owned: OwnedShard) -> Instant? { current(owned)?.fetch?.asked }

    /// Returns when the request with this token was sent; nil if no fetch in flight has the token.
    func asked(_ token: UInt64) -> Instant? {
        shard(of: token).flatMap { imports[$0]?.fetch?.asked }
    }

    /// Starts to fetch the first unknown part of `range`, in place of any unanswered request for the shard. Returns the
    /// request to send, if there is such a part.
    mutating func begin(
        _ range: KeyRange, of owned: OwnedShard, for group: GroupID, token: UInt64, now: Instant
    ) -> ShardReadRequest? {
        guard case .importing(.group(let source), _, _) = owned.phase else { return nil }
        let shard = owned.shard
        if current(owned).map({ $0.keys.byteCount > Self.bytesMax }) ?? true {
            imports[shard.id] = Import(epoch: shard.epoch)
        }
        guard let gap = imports[shard.id]!.keys.firstGap(in: range) else { return nil }
        let bytes = max(Self.fetchBytesMin, gap.precedingBytes)
        let request = ShardReadRequest(
            source: source, target: group, shard: shard.id, epoch: shard.epoch, token: token,
            from: gap.range.start, to: gap.range.end,
            bytesMax: min(UInt32(clamping: bytes), ShardCopies.pageBytesMax))
        imports[shard.id]!.fetch = Fetch(request: request, asked: now, remainingBytes: bytes)
        return request
    }

    /// Stores the keys of a response, which must be free of errors and match its digest. Returns the request that
    /// continues the fetch, with `nextToken`, or nil if the fetch is over.
    mutating func finish(with response: ShardRecords, nextToken: UInt64, now: Instant)
        -> ShardReadRequest?
    {
        guard let shard = shard(of: response.token), var fetch = imports[shard]!.fetch.take() else {
            return nil
        }
        let covered = KeyRange(start: fetch.request.from, end: response.to ?? fetch.request.to)
        guard !covered.isEmpty else { return nil }
        fetch.remainingBytes -= imports[shard]!.keys.insert(response.records, of: covered)
        guard fetch.remainingBytes > 0, let next = response.to, next != fetch.request.to,
            imports[shard]!.keys.byteCount <= Self.bytesMax
        else { return nil }
        (fetch.request.from, fetch.request.token, fetch.asked) = (next, nextToken, now)
        imports[shard]!.fetch = fetch
        return fetch.request
    }

    /// Abandons a request. Programs ask again for what they still need.
    mutating func fail(_ token: UInt64) {
        if let shard = shard(of: token) { imports[shard]!.fetch = nil }
    }

    private func current(_ owned: OwnedShard) -> Import? {
        imports[owned.shard.id].flatMap { $0.epoch == owned.shard.epoch ? $0 : nil }
    }

    private func shard(of token: UInt64) -> ShardID? {
        imports.first { $0.value.fetch?.request.token == token }?.key
    }
}
