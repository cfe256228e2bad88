// A sorted list over the shards and groups of one table, asked page by page.
//
// A RANGE table is walked shard after shard. Of a HASH table every group that holds shards of it is
// asked for its part, and the parts are merged by key. Where groups have no leader each shard is a part of its own.

import KVBase
import QuorumCore
import RedisCommands
import ShardCore

/// Lists a key range of a table, by merging pages from its shards.
///
/// Invariant: `records` are in order of key, and include every matching record up to the last of them. So after a
/// change of the shards, the walk continues after that record. A query with `sampling` instead starts over.
struct ListWalk: Sendable {
    typealias Query = ListQuery

    /// A request for one page of records, which the caller must send.
    struct Request: Sendable {
        /// The index of the group or shard that is asked. The caller must pass it to `receive` with the page.
        var source: UInt32
        var table: TableID
        /// The location of the first shard that the request reads. `page` names all shards that it reads, which are in
        /// one group.
        var location: ShardLocation
        var page: ListRequest
        /// For a quorum table, the request to send to the shard's replicas instead of `page`; otherwise nil.
        var ownersPage: PageRequest?
    }

    /// For a HASH table, the unmerged records and the read position of one group, or of one shard of a quorum table.
    private struct Source {
        var group: GroupID
        var parts: [ListRequest.Part]
        /// For a quorum table, the routed keys of the source's only shard.
        var range: KeyRange?
        var buffer: [ListedRecord] = []
        var next = 0
        var cursor: Bytes
        var isExclusive: Bool
        var hasMore = true

        var isEmpty: Bool { next == buffer.count }
    }

    let query: Query
    private(set) var records: [ListedRecord] = []
    /// The number of records found so far; equal to `records.count` unless the query only counts.
    private(set) var count: UInt64 = 0
    /// For a routed count, the counted keys that have a TTL.
    private(set) var expiring = ExpiringKeys()
    /// For a query with `sampling`, its requests and the shards' estimates.
    private(set) var poll: ShardPoll?
    /// Whether more records may follow the last of `records`, because the walk stopped at the query's limits.
    private(set) var hasMore = false
    /// The number of outstanding page requests.
    private(set) var asked = 0
    /// The generation of the page requests, which `restart` increases so that late responses can be ignored.
    private(set) var plan: UInt32 = 0

    /// The walk fails after this many restarts, since shards should not change that often.
    private static let restartsMax = 200

    private var restarts = 0
    private(set) var byteCount = 0
    private var cursor: Bytes
    private var isExclusive: Bool
    private var partitioning = Partitioning.range
    private(set) var table = TableID.none
    private var sources: [Source] = []
    /// For a RANGE table, the shard that is being read, and its end key.
    private var shard = ShardID.none
    private var shardEnd: Bytes?

    /// Prepares a walk for `query`. `previous` is the same command's preceding walk, if any; its pages may still
    /// arrive, so this walk uses the next request generation (`plan`).
    init(_ query: Query, after previous: ListWalk? = nil) {
        self.query = query
        plan = (previous?.plan ?? 0) &+ 1
        cursor = query.from
        isExclusive = query.isFromExclusive
    }

    /// Returns the first requests; none if the table does not exist, which ends the walk.
    mutating func start(_ map: ClusterMap) -> [Request] {
        guard query.limit > 0, let named = query.table.withUnsafeBytes({ map.table(named: $0) })
        else { return [] }
        if table != .none, table != named.table.id {
            // The name belongs to another table now. One reply must not mix the records of both.
            self = ListWalk(query, after: self)
        }
        table = named.table.id
        partitioning = named.table.partitioning
        if let sampling = query.sampling {
            let poll = ShardPoll(sampling, of: named)
            (self.poll, records, byteCount, asked) = (poll, [], 0, poll.sources.count)
            return poll.sources.map(poll.request)
        }
        if partitioning == .range { return [askShard(named)] }
        makeSources(named)
        return askSources()
    }

    /// Restarts the walk from its current position after the shards have changed, and returns the new page requests.
    /// Pages of earlier requests must be ignored. Returns nil after too many restarts.
    mutating func restart(_ map: ClusterMap) -> [Request]? {
        guard restarts < Self.restartsMax else { return nil }
        restarts += 1
        plan &+= 1
        asked = 0
        if partitioning != .range {
            // Buffered records that were not merged yet are requested again.
            sources = []
            if query.isCountOnly { (count, expiring) = (0, ExpiringKeys()) }
        }
        return start(map)
    }

    /// Handles a page and returns the next requests. The walk is over if there are none and `asked` is zero.
    mutating func receive(source: UInt32, _ page: ListPage, _ map: ClusterMap) -> [Request] {
        precondition(asked > 0)
        asked -= 1
        if poll != nil {
            records += page.records
            byteCount += page.records.byteCount
            guard poll!.receive(source: source, page), byteCount <= ReplyLimits.bytesMax else {
                return []
            }
            asked += 1
            return [poll!.request(source)]
        }
        expiring.add(page.expiring)
        var page = page
        if query.isKeyOnly, page.count > 0, page.records.isEmpty {
            page.records = [ListedRecord(key: page.lastKey, value: [], sequencer: .zero)]
        }
        return partitioning == .range
            ? receiveShard(page, map) : receiveSource(Int(source), page)
    }

    /// Returns the shards that the outstanding page request of `source` reads. Call this before passing the page to
    /// `receive`.
    func shards(of source: UInt32) -> [ShardID] {
        if let poll { return [poll.shard(of: source)] }
        return partitioning == .range ? [shard] : sources[Int(source)].parts.map(\.shard)
    }

    /// Removes and returns the records of a finished walk.
    mutating func takeRecords() -> [ListedRecord] {
        defer { records = [] }
        return records
    }

    // MARK: RANGE

    private mutating func askShard(_ named: ClusterMap.NamedTable) -> Request {
        let (location, end) = cursor.withUnsafeBytes { named.index.locateWithEnd($0) }
        (shard, shardEnd) = (location.shard, end)
        asked = 1
        let parts = [ListRequest.Part(shard: location.shard, epoch: location.epoch)]
        return Request(
            source: 0, table: table, location: location,
            page: page(parts, cursor, isExclusive: isExclusive))
    }

    private mutating func receiveShard(_ page: ListPage, _ map: ClusterMap) -> [Request] {
        count += UInt64(page.count)
        for (position, record) in page.records.enumerated() {
            take(record)
            if isFull {
                hasMore = position + 1 < page.records.count || page.hasMore || hasShardsLeft
                return []
            }
        }
        if page.hasMore {
            cursor = page.lastKey
            isExclusive = !query.isRoutedCount
        } else {
            guard hasShardsLeft, let end = shardEnd else { return [] }
            cursor = end
            isExclusive = false
        }
        guard let named = query.table.withUnsafeBytes({ map.table(named: $0) }) else { return [] }
        return named.table.id == table ? [askShard(named)] : start(map)
    }

    private var hasShardsLeft: Bool {
        guard let end = shardEnd else { return false }
        return query.to.map { compareBytes(end, $0) < 0 } ?? true
    }

    // MARK: HASH

    private mutating func makeSources(_ named: ClusterMap.NamedTable) {
        guard named.table.quorum == nil else {
            return named.index.forEachRange { location, range in
                let part = ListRequest.Part(shard: location.shard, epoch: location.epoch)
                sources.append(
                    Source(
                        group: location.group, parts: [part], range: range, cursor: cursor,
                        isExclusive: isExclusive))
            }
        }
        var groups: [(group: GroupID, part: ListRequest.Part)] = []
        named.index.forEachLocation { location in
            groups.append((location.group, .init(shard: location.shard, epoch: location.epoch)))
        }
        groups.sort {
            $0.group != $1.group ? $0.group < $1.group : $0.part.shard < $1.part.shard
        }
        for (group, part) in groups {
            if sources.last?.group == group {
                sources[sources.count - 1].parts.append(part)
            } else {
                sources.append(
                    Source(group: group, parts: [part], cursor: cursor, isExclusive: isExclusive))
            }
        }
    }

    private mutating func receiveSource(_ position: Int, _ page: ListPage) -> [Request] {
        count += query.isCountOnly ? UInt64(page.count) : 0
        sources[position].buffer = page.records
        sources[position].next = 0
        sources[position].hasMore = page.hasMore
        if page.hasMore {
            sources[position].cursor = page.lastKey
            sources[position].isExclusive = !query.isRoutedCount || sources[position].range != nil
        }
        if query.isCountOnly { return page.hasMore ? [ask(position)] : [] }
        guard asked == 0 else { return [] }
        merge()
        return isFull ? [] : askSources()
    }

    /// Moves records from the sources' buffers to `records` in key order, until the result is full, or a source that
    /// has more pages has no record buffered.
    private mutating func merge() {
        while !isFull {
            var lowest: Int?
            for position in sources.indices {
                guard !sources[position].isEmpty else {
                    if sources[position].hasMore { return }
                    continue
                }
                if let best = lowest, compareBytes(head(best), head(position)) <= 0 { continue }
                lowest = position
            }
            guard let lowest else { return }
            let record = sources[lowest].buffer[sources[lowest].next]
            sources[lowest].next += 1
            take(record)
            count += 1
            cursor = record.key
            isExclusive = true
        }
        hasMore = sources.contains { !$0.isEmpty || $0.hasMore }
    }

    private func head(_ position: Int) -> Bytes {
        sources[position].buffer[sources[position].next].key
    }

    private mutating func askSources() -> [Request] {
        var requests: [Request] = []
        for position in sources.indices where sources[position].isEmpty && sources[position].hasMore
        {
            requests.append(ask(position))
        }
        return requests
    }

    private mutating func ask(_ position: Int) -> Request {
        asked += 1
        let source = sources[position]
        return Request(
            source: UInt32(position), table: table,
            location: ShardLocation(
                shard: source.parts[0].shard, epoch: source.parts[0].epoch, group: source.group),
            page: page(source.parts, source.cursor, isExclusive: source.isExclusive),
            ownersPage: source.range.map { ownersPage(of: source, in: $0) })
    }

    /// Returns the page request for one shard of a quorum table, whose routed keys are `range`. It asks for about twice
    /// the shard's even share of the records still wanted; a shard that has more is asked again.
    private func ownersPage(of source: Source, in range: KeyRange) -> PageRequest {
        let left = query.isCountOnly ? Limits.listPageMax : query.limit - records.count
        let limit = query.isCountOnly ? left : 2 * left / sources.count + Self.ownersRecordsMin
        let bytesMax = min(query.bytesMax, Limits.listPageBytesMax)
        // Every routed key of a shard begins with its virtual range, the first one of which has no lower bound.
        let prefix = range.start.isEmpty ? [0, 0] : range.start
        return PageRequest(
            range: KeyRange(
                start: prefix + source.cursor + (source.isExclusive ? [0] : []),
                end: query.to.map { prefix + $0 } ?? range.end),
            count: min(limit, Limits.listPageMax),
            bytes: max(2 * bytesMax / sources.count, Self.ownersBytesMin),
            withValues: query.hasValues && !query.isCountOnly && !query.isKeyOnly)
    }

    /// The fewest records to request from a shard of a quorum table, whose tombstones count against the limit.
    private static let ownersRecordsMin = 8
    private static let ownersBytesMin = 64 << 10

    /// Converts a page of a quorum table into the `ListPage` that a leader would send. `end` is the routed key up to
    /// which the page reaches; nil if it reaches the end of the requested range.
    func page(of entries: [RecordPage.Entry], end: Bytes?) -> ListPage {
        let prefixBytes = 2
        var records: [ListedRecord] = []
        if !query.isCountOnly {
            records = entries.map { entry in
                // Of conflicting values, list the newest.
                let value = entry.record.values.last
                return ListedRecord(
                    key: Bytes(entry.key.dropFirst(prefixBytes)), value: value?.bytes ?? [],
                    sequencer: value?.sequencer ?? .zero)
            }
        }
        return ListPage(
            count: UInt32(entries.count), hasMore: end != nil,
            lastKey: Bytes((end ?? []).dropFirst(prefixBytes)), records: records)
    }

    // MARK: Helpers

    private func page(_ parts: [ListRequest.Part], _ from: Bytes, isExclusive: Bool) -> ListRequest
    {
        let left = query.isCountOnly ? Limits.listPageMax : query.limit - records.count
        return ListRequest(
            parts: parts, from: from, isFromExclusive: isExclusive, to: query.to,
            limit: UInt32(min(left, Limits.listPageMax)),
            bytesMax: UInt32(min(query.bytesMax, Limits.listPageBytesMax)),
            isCountOnly: query.isCountOnly || query.isKeyOnly, isRoutedCount: query.isRoutedCount)
    }

    private mutating func take(_ record: ListedRecord) {
        byteCount += record.key.count + record.value.count
        records.append(record)
    }

    private var isFull: Bool { records.count >= query.limit || byteCount >= query.bytesMax }
}
