// What a leader must still do to delete the pages of removed collections.

import KVBase
import ShardCore

/// The collections of one shard that may have lost their key, and the search for those that lost it earlier.
///
/// It lives in the leader's memory, and only says where to look: the sweep checks each collection before it deletes a
/// page. Invariant: every collection that has pages but no key is queued, or lies ahead of the search.
public struct PageBacklog: Sendable {
    public struct Collection: Hashable, Sendable {
        public let slot: UInt16
        public let owner: UInt64

        public init(slot: UInt16, owner: UInt64) { (self.slot, self.owner) = (slot, owner) }
    }

    /// Where a shard's records are in the engine.
    public struct Location: Sendable {
        public let shard: ShardID
        public let partitioning: Partitioning
        /// The shard's storage keys.
        public let range: KeyRange

        /// Returns a storage key without the store, table and virtual range.
        public func name(of key: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
            UnsafeRawBufferPointer(
                rebasing: key.dropFirst(
                    StorageLayout.keyPrefixByteCount + partitioning.prefixByteCount))
        }
    }

    /// The limit for queued collections, which take 16 bytes each. The search finds any others.
    static let countMax = 1 << 18
    /// The work that a page write or a queued collection adds to the debt, as a multiple of the work to remove it.
    /// Above 1, the backlog shrinks under any load.
    private static let debtFactor = 2
    /// A collection is visited once to delete its pages, and once more to see that they are gone.
    private static let visitsPerCollection = 2

    public private(set) var location: Location
    private var epoch: Epoch
    private var term: Term
    /// Whether a page was written or found. If not, all collections lie ahead of the search, and none need be queued.
    public private(set) var hasPages = false
    /// The routed key at which the search continues; nil once it has passed the whole shard.
    private var searchCursor: Bytes? = []
    private var waiting: ArraySlice<Collection> = []
    /// How far the first of `waiting` has been visited, and whether deletions were logged for it.
    private var head: (cursor: Bytes?, hasDeletions: Bool) = (nil, false)
    /// The collections whose deletions are in the log up to `entry`. A lock or a failed leader transfer can void those.
    private var logged: ArraySlice<(collection: Collection, entry: LogIndex)> = []
    /// The visits and deletions that the sweep owes for the writes that were applied while collections were waiting.
    public private(set) var debt = 0

    /// Begins with a search, since nothing is known about the shard's past.
    public init(_ owned: OwnedShard, in store: StoreID, term: Term) {
        location = Location(
            shard: owned.shard.id, partitioning: owned.partitioning,
            range: StorageLayout.range(store, owned.shard.table, owned.shard.range))
        (epoch, self.term) = (owned.shard.epoch, term)
    }

    /// Searches again if the shard has changed or had another leader, since it may then have other records.
    public mutating func update(_ owned: OwnedShard, in store: StoreID, term: Term) {
        guard !isCurrent(owned, term: term) else { return }
        let queued = waiting + logged.map(\.collection)
        self = PageBacklog(owned, in: store, term: term)
        waiting = queued
    }

    public func isCurrent(_ owned: OwnedShard, term: Term) -> Bool {
        owned.shard.epoch == epoch && term == self.term
    }

    public var count: Int { waiting.count + logged.count }
    public var isDone: Bool { count == 0 && searchCursor == nil }

    // MARK: Writes

    public mutating func didWritePage() {
        hasPages = true
        if !waiting.isEmpty { debt += Self.debtFactor }
    }

    public mutating func add(_ collection: Collection) {
        guard count < Self.countMax else { return restartSearch() }
        waiting.append(collection)
        debt += Self.debtFactor * Self.visitsPerCollection
    }

    // MARK: The search

    /// The routed key at which to search next; nil if the search is over, or waits for space in the queue.
    public var searchPosition: Bytes? { count < Self.countMax ? searchCursor : nil }

    public mutating func restartSearch() { searchCursor = [] }

    /// Advances the search to the routed key `next`, or ends it for nil.
    public mutating func didSearch(upTo next: Bytes?, foundPage: Bool) {
        searchCursor = next
        hasPages = hasPages || foundPage
    }

    // MARK: The queue

    /// The collection to visit, and the routed key at which its last visit stopped, if any.
    public var next: (collection: Collection, cursor: Bytes?)? {
        waiting.first.map { ($0, head.cursor) }
    }

    /// Records a visit of `next` that has logged `deletions`, the last of them in `entry`. `cursor` is the routed key
    /// at which more pages may follow. The collection leaves the backlog once a pass over its pages deletes none.
    public mutating func didVisit(deletions: Int, in entry: LogIndex, continuingAt cursor: Bytes?) {
        head = (cursor, head.hasDeletions || deletions > 0)
        if cursor == nil, let collection = waiting.popFirst() {
            if head.hasDeletions { logged.append((collection, entry)) }
            head.hasDeletions = false
        }
        debt = waiting.isEmpty ? 0 : max(0, debt - 1 - deletions)
    }

    /// Queues the collections again whose deletions were applied or lost. `lastQueued` is the entry of the leader's
    /// latest operation, which decreases if unlogged operations are dropped.
    public mutating func didApply(through applied: LogIndex, lastQueued: LogIndex) {
        while let first = logged.first, min(first.entry, lastQueued) <= applied {
            waiting.append(logged.removeFirst().collection)
        }
    }
}

/// The backlogs of a store's shards, by ID and by storage key.
public struct PageBacklogs: Sendable {
    private var backlogs: [ShardID: PageBacklog] = [:]
    /// In key order.
    private var locations: [PageBacklog.Location] = []

    public init(_ all: [PageBacklog] = []) {
        for backlog in all { backlogs[backlog.location.shard] = backlog }
        locations = all.map(\.location).sorted { compareBytes($0.range.start, $1.range.start) < 0 }
    }

    public var isEmpty: Bool { locations.isEmpty }

    public subscript(shard: ShardID) -> PageBacklog? {
        get { backlogs[shard] }
        // Changes a backlog in place, since a copy would include its queue.
        _modify { yield &backlogs[shard] }
    }

    /// The shards whose backlogs have work, in no particular order.
    public var unfinished: [ShardID] { backlogs.compactMap { $0.value.isDone ? nil : $0.key } }

    public func location(of key: UnsafeRawBufferPointer) -> PageBacklog.Location? {
        var (low, high) = (0, locations.count)
        while low < high {
            let middle = (low + high) / 2
            let order = locations[middle].range.start.withUnsafeBytes { compareBytes(key, $0) }
            if order < 0 { high = middle } else { low = middle + 1 }
        }
        return low > 0 && locations[low - 1].range.contains(key) ? locations[low - 1] : nil
    }
}

/// The collections that one engine batch may leave without a key.
public struct DroppedCollections {
    private var suspects: [(shard: ShardID, collection: PageBacklog.Collection)] = []
    /// By the hash of a storage key, the ID of the collection that the batch leaves there. A collision only causes a
    /// needless check.
    private var owners: [UInt64: UInt64] = [:]

    public init() {}

    public mutating func suspect(_ collection: PageBacklog.Collection, in shard: ShardID) {
        suspects.append((shard, collection))
    }

    /// Records a write of a key. `owner` is its new value's `pageOwner`, or 0 for a deletion.
    public mutating func didWrite(_ key: UnsafeRawBufferPointer, owner: UInt64) {
        guard owner != 0 || !owners.isEmpty else { return }
        owners[stableHash(key)] = owner == 0 ? nil : owner
    }

    /// The suspects to which no key of the batch refers, each once.
    public var all: [(shard: ShardID, collection: PageBacklog.Collection)] {
        guard !suspects.isEmpty else { return [] }
        var seen = Set(owners.values)
        return suspects.filter { seen.insert($0.collection.owner).inserted }
    }
}
