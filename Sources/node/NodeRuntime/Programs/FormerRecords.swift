import KVBase
import NodeCore
import ShardCore

/// Caches the records that programs read from a moving shard's former owner. That owner's copy no longer changes, so
/// the records stay valid for the whole import. They need not be logged, because programs overwrite whole records.
/// Dropping them from the cache is always safe.
struct FormerRecords {
    private struct Key: Hashable {
        let shard: ShardID
        let epoch: Epoch
        let routedKey: HashedBytes

        func with(_ routedKey: Bytes) -> Key {
            Key(shard: shard, epoch: epoch, routedKey: .init(routedKey))
        }
    }

    /// A fetch to make: of a single record, or of a collection's pages on one side of a missing page.
    private struct Task {
        let key: Key
        let source: GroupID
        var readAhead: PageReadAhead?

        var byteCount: Int { FormerRecords.overheadBytes + key.routedKey.bytes.count }
        /// The key prefix shared by all pages of the collection: the page's key without its number. Valid only if the
        /// task fetches pages.
        var collection: Key { key.with(key.routedKey.bytes.dropLast(4)) }
    }

    private struct Fetch {
        var task: Task
        let from: Bytes
        /// The requested page numbers, or nil for a single record.
        let numbers: Range<Int>?
        let asked: Instant
    }

    /// The most bytes that a program may read while it fetches records from a moving shard's former owner. A program
    /// that reads more waits until the copy is complete.
    static let programBytesMax = 32 << 20
    /// The cache is cleared beyond this size. It exceeds what one program may read and read ahead, so any program
    /// completes.
    private static let bytesMax = 3 * programBytesMax
    private static let overheadBytes = 160
    private static let fetchesMax = 256
    private static let taskBytesMax = 8 << 20
    /// With a smaller read-ahead budget, the pages before a missing one are not worth a request.
    private static let backwardBytesMin = 4 << 10

    private var records: [Key: ShardRecords.Record?] = [:]
    /// The page numbers fetched for each collection. They only guide the read-ahead: `records` says which pages are
    /// known.
    private var fetchedPages: [Key: RangeSet<Int>] = [:]
    private var byteCount = 0
    private var queue: ArraySlice<Task> = []
    private var fetches: [UInt64: Fetch] = [:]
    /// The number of queued or in-flight tasks for each key.
    private var taskCounts: [Key: Int] = [:]
    private var taskBytes = 0

    var isEmpty: Bool { records.isEmpty && taskCounts.isEmpty }

    /// The former owner's record: nil if it has not been fetched, and `.some(nil)` if it does not exist.
    func record(_ routedKey: Bytes, of owned: OwnedShard) -> ShardRecords.Record?? {
        records[Self.key(routedKey, of: owned)]
    }

    /// Whether the key is being fetched, which for a page includes the read-ahead around it.
    func isFetching(_ routedKey: Bytes, of owned: OwnedShard) -> Bool {
        taskCounts[Self.key(routedKey, of: owned)] != nil
    }

    /// Queues fetches of the records in `misses` from the former owner, as far as the queue has room. Missing
    /// collection pages share `readAheadBytes` of read-ahead in each direction. Returns the routed keys that the
    /// program should wait for: only the last `fetchesMax`, since requests are sent in order.
    mutating func enqueue(_ misses: RecordMisses, of owned: OwnedShard, readAheadBytes: Int)
        -> [Bytes]
    {
        guard case .importing(.group(let source), _, _) = owned.phase else { return [] }
        let wanted = (misses.expectedPages + misses.keys).compactMap { routedKey -> Task? in
            let page = routedKey[owned.partitioning.prefixByteCount...].withUnsafeBytes(
                ReservedKey.parsePage)
            let task = Task(
                key: Self.key(routedKey, of: owned), source: source,
                readAhead: page.map { PageReadAhead(from: Int($0.number), .forward, bytes: 1) })
            return page == nil || nextPages(of: task) != nil ? task : nil
        }
        let share = readAheadBytes / max(1, wanted.count { $0.readAhead != nil })
        for var task in wanted where taskCounts[task.key] == nil && taskBytes < Self.taskBytesMax {
            let origin = task.readAhead?.origin
            task.readAhead = origin.map { PageReadAhead(from: $0, .forward, bytes: share) }
            begin(task)
            guard let origin, share >= Self.backwardBytesMin else { continue }
            task.readAhead = PageReadAhead(from: origin, .backward, bytes: share)
            begin(task)
        }
        return wanted.suffix(Self.fetchesMax).map(\.key.routedKey.bytes)
    }

    /// Dequeues the next fetch, records it as in flight, and returns its request. Returns nil if none is queued, or too
    /// many are in flight.
    mutating func nextRequest(for group: GroupID, now: Instant, token: () -> UInt64)
        -> ShardReadRequest?
    {
        while fetches.count < Self.fetchesMax, let task = queue.popFirst() {
            let (key, numbers) = (task.key, nextPages(of: task))
            guard numbers != nil || task.readAhead == nil else {
                end(task)
                continue
            }
            var request = ShardReadRequest(
                of: key.routedKey.bytes, in: key.shard, key.epoch, from: task.source, to: group,
                token: token())
            if let numbers, let readAhead = task.readAhead {
                request.from = Self.bound(numbers.lowerBound, in: task.collection)
                request.to = Self.bound(numbers.upperBound, in: task.collection)
                request.bytesMax = UInt32(max(1, readAhead.requestBytes))
            }
            fetches[request.token] = Fetch(
                task: task, from: request.from, numbers: numbers, asked: now)
            return request
        }
        return nil
    }

    /// Returns when the request with this token was sent; nil if no fetch in flight has the token.
    func asked(_ token: UInt64) -> Instant? { fetches[token]?.asked }

    /// Caches the records of a response, which must be free of errors and match its digest.
    mutating func finish(with response: ShardRecords) {
        guard var fetch = fetches.removeValue(forKey: response.token) else { return }
        if byteCount > Self.bytesMax { (records, fetchedPages, byteCount) = ([:], [:], 0) }
        let key = fetch.task.key
        // A response always covers the first key that was asked for.
        if records[key.with(fetch.from)] == nil { records[key.with(fetch.from)] = .some(nil) }
        byteCount += fetch.task.byteCount
        var receivedBytes = 0
        for record in response.records {
            let size = record.routedKey.count + record.body.count
            receivedBytes += size
            if records.updateValue(record, forKey: key.with(record.routedKey)) ?? nil == nil {
                byteCount += Self.overheadBytes + size
            }
        }
        guard var numbers = fetch.numbers else { return end(fetch.task) }
        let collection = fetch.task.collection
        if let to = response.to {
            let end = Self.number(atBound: to, in: collection)
            numbers = numbers.prefix(max(1, end - numbers.lowerBound))
        }
        fetchedPages[collection, default: RangeSet()].insert(contentsOf: numbers)
        fetch.task.readAhead?.didFetch(numbers, byteCount: receivedBytes)
        if nextPages(of: fetch.task) == nil { end(fetch.task) } else { queue.append(fetch.task) }
    }

    /// Abandons the request, and the queued ones, which would fail alike. Programs ask again for what they still need.
    mutating func fail(_ token: UInt64) {
        guard let fetch = fetches.removeValue(forKey: token) else { return }
        for task in [fetch.task] + exchange(&queue, with: []) { end(task) }
    }

    /// Abandons the requests that have had no response for `ShardCopies.responseWait`, as `fail` does. Returns when the
    /// latest of them was sent, or nil if there are none.
    mutating func expireSilent(at now: Instant) -> Instant? {
        let expired = fetches.filter { now - $0.value.asked >= ShardCopies.responseWait }
        for token in expired.keys { fail(token) }
        return expired.values.map(\.asked).max()
    }

    private mutating func begin(_ task: Task) {
        queue.append(task)
        taskCounts[task.key, default: 0] += 1
        taskBytes += task.byteCount
    }

    private mutating func end(_ task: Task) {
        taskCounts[task.key] = taskCounts[task.key].flatMap { $0 > 1 ? $0 - 1 : nil }
        taskBytes -= task.byteCount
    }

    private func nextPages(of task: Task) -> Range<Int>? {
        guard let readAhead = task.readAhead else { return nil }
        let fetched = fetchedPages[task.collection] ?? RangeSet()
        // A page that does not exist is unknown until a request begins with it.
        if readAhead.direction == .forward, records[task.key] == nil,
            fetched.contains(readAhead.origin)
        {
            return readAhead.origin..<readAhead.origin + 1
        }
        return readAhead.next(skipping: fetched)
    }

    private static func key(_ routedKey: Bytes, of owned: OwnedShard) -> Key {
        Key(shard: owned.shard.id, epoch: owned.shard.epoch, routedKey: .init(routedKey))
    }

    /// Returns the routed key that is above the collection's pages with numbers below `number`, and not above any other
    /// of its pages.
    private static func bound(_ number: Int, in collection: Key) -> Bytes {
        let suffix = UInt32(exactly: number).map { withUnsafeBytes(of: $0.bigEndian) { Bytes($0) } }
        return collection.routedKey.bytes + (suffix ?? [0xFF, 0xFF, 0xFF, 0xFF, 0])
    }

    /// Returns the lowest page number whose key is at or above `bound`. `bound` must be the routed key of a page of the
    /// collection, or the key that directly follows one.
    private static func number(atBound bound: Bytes, in collection: Key) -> Int {
        let suffix = bound.dropFirst(collection.routedKey.bytes.count)
        return suffix.prefix(4).reduce(0) { $0 << 8 | Int($1) } + (suffix.count > 4 ? 1 : 0)
    }
}
