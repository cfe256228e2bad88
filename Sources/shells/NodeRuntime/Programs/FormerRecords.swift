// Records that programs have read from the former owner of a moving shard.

import KVBase
import NodeCore
import ShardCore

/// The former owner is frozen, so its responses hold for the whole import. Programs overwrite whole records, so these
/// need not be logged. Forgetting is always safe.
struct FormerRecords {
    private struct Key: Hashable {
        let shard: ShardID
        let epoch: Epoch
        let routedKey: HashedBytes
    }

    private struct Fetch {
        let request: ShardReadRequest
        let key: Key
        let asked: Instant
    }

    /// Above what one program may read, so that any program completes.
    private static let bytesMax = 3 * Limits.programReadBytesMax
    private static let overheadBytes = 160
    /// A page is fetched with those that follow it.
    private static let prefetchBytes: UInt32 = 128 << 10
    private static let fetchesMax = 256

    private var records: [Key: ShardRecords.Record?] = [:]
    private var byteCount = 0
    private var fetches: [UInt64: Fetch] = [:]
    private var tokens: [Key: UInt64] = [:]

    var isEmpty: Bool { records.isEmpty && fetches.isEmpty }

    /// Nil if it is unknown. An inner nil: the former owner has no such record.
    func record(_ routedKey: Bytes, of owned: OwnedShard) -> ShardRecords.Record?? {
        records[Key(shard: owned.shard.id, epoch: owned.shard.epoch, routedKey: .init(routedKey))]
    }

    func isFetching(_ routedKey: Bytes, of owned: OwnedShard) -> Bool {
        tokens[Key(shard: owned.shard.id, epoch: owned.shard.epoch, routedKey: .init(routedKey))]
            != nil
    }

    /// The request to send; nil if one is in flight already, or too many are.
    mutating func request(
        _ routedKey: Bytes, of owned: OwnedShard, for group: GroupID, token: UInt64, now: Instant
    ) -> ShardReadRequest? {
        let key = Key(shard: owned.shard.id, epoch: owned.shard.epoch, routedKey: .init(routedKey))
        guard case .importing(.group(let source), _, _) = owned.phase, tokens[key] == nil,
            fetches.count < Self.fetchesMax
        else { return nil }
        var request = ShardReadRequest(
            of: routedKey, in: key.shard, key.epoch, from: source, to: group, token: token)
        let page = routedKey[owned.partitioning.prefixByteCount...].withUnsafeBytes(
            ReservedKey.parsePage)
        if page != nil {
            request.to = routedKey.dropLast(4) + [0xFF, 0xFF, 0xFF, 0xFF, 0]
            request.bytesMax = Self.prefetchBytes
        }
        fetches[token] = Fetch(request: request, key: key, asked: now)
        tokens[key] = token
        return request
    }

    /// When the request with this token was sent; nil if it is not one of these.
    func asked(_ token: UInt64) -> Instant? { fetches[token]?.asked }

    /// Nil `records`: the request failed.
    mutating func finish(_ token: UInt64, with found: [ShardRecords.Record]?) {
        guard let fetch = fetches.removeValue(forKey: token) else { return }
        tokens[fetch.key] = nil
        guard let found else { return }
        if byteCount > Self.bytesMax { (records, byteCount) = ([:], 0) }
        records[fetch.key] = .some(nil)
        byteCount += Self.overheadBytes + fetch.request.from.count
        for record in found {
            let key = Key(
                shard: fetch.key.shard, epoch: fetch.key.epoch, routedKey: .init(record.routedKey))
            if records.updateValue(record, forKey: key) ?? nil == nil {
                byteCount += Self.overheadBytes + record.routedKey.count + record.body.count
            }
        }
    }

    /// Gives up on requests without a response, and returns when the latest of them was sent.
    mutating func expireSilent(at now: Instant) -> Instant? {
        let expired = fetches.filter { now - $0.value.asked >= ShardCopies.answerWait }
        for token in expired.keys { finish(token, with: nil) }
        return expired.values.map(\.asked).max()
    }
}
