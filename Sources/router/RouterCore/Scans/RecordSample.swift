// Records at random, for RANDOMKEY and HRANDFIELD of a table.
//
// The draws are divided among the shards in proportion to their records, and the leaders make them. Where that is
// impossible or no cheaper, all records are listed.

import KVBase
import RedisCommands
import ShardCore

/// Decides the queries of one sample, and chooses its records.
struct RecordSample: Sendable {
    /// The result of a query.
    struct Findings {
        var table: TableID
        var estimates: [ShardPoll.Estimate]?
        /// The records that the client may see.
        var records: [ListedRecord] = []
        /// The key after which a listing continues; nil at its end.
        var lastKey: Bytes?
    }

    private enum Phase: Sendable {
        case estimating
        case drawing(count: Int)
        case listing(RecordReservoir)
    }

    /// A table with no more records is listed, which is as cheap and includes the latest writes.
    private static let listedMax = 128
    /// A table is also listed if it has fewer than this many records for each one wanted, as draws would often repeat.
    private static let recordsPerDrawMin = 4
    /// After this many rounds in which most draws were useless, as for a user who may read few keys, the sample lists.
    private static let poorRoundsMax = 8

    /// The number of records to draw. A negative count allows repeats.
    private let count: Int
    /// The query that lists the first eligible records.
    private let listing: ListWalk.Query
    private var generator: SeededRandom
    private var phase = Phase.estimating
    private var table: TableID?
    private var drawn: [ListedRecord] = []
    private var drawnKeys: Set<Bytes> = []
    private var poorRounds = 0
    /// What the caller must ask next.
    private(set) var query: ListWalk.Query

    /// Prepares to draw `count` records from the table `name`. `beginning` is a prefix of all keys that the client may
    /// see. `leadersDraw` says whether the table has leaders that serve `ListRequest.Sampling`.
    init(
        _ count: Int, of name: Bytes, hasValues: Bool, within beginning: Bytes = [],
        leadersDraw: Bool, seed: UInt64
    ) {
        self.count = min(count, ReplyLimits.recordsMax)
        generator = SeededRandom(seed: seed)
        query = ListWalk.Query(table: name)
        (query.limit, query.hasValues) = (count == 0 ? 0 : Limits.listPageMax, hasValues)
        if !beginning.isEmpty {
            (query.from, query.to) = (beginning, ScanPage.successor(beginning[...]))
        }
        listing = query
        if leadersDraw { estimate() } else { list() }
    }

    /// Returns the sample, or nil if the caller must run `query` first. Throws if the sample does not fit into a reply.
    mutating func receive(_ findings: Findings) throws(DatabaseError) -> [ListedRecord]? {
        if let previous = exchange(&table, with: findings.table), previous != findings.table {
            // The name belongs to another table now. One reply must not mix the records of both.
            list()
            return nil
        }
        switch exchange(&phase, with: .estimating) {
        case .estimating: draw(findings.estimates ?? [])
        case .drawing(let asked):
            let before = drawn.count
            drawn += findings.records.filter { count < 0 || drawnKeys.insert($0.key).inserted }
            guard drawn.byteCount <= ReplyLimits.bytesMax else { throw .sampleTooLarge }
            guard drawn.count < count.magnitude else {
                drawn.shuffle(using: &generator)
                return drawn
            }
            if 2 * (drawn.count - before) < asked { poorRounds += 1 }
            if poorRounds < Self.poorRoundsMax { estimate() } else { list() }
        case .listing(var reservoir):
            try reservoir.add(findings.records)
            guard let lastKey = findings.lastKey else { return try reservoir.drawn() }
            (query.from, query.isFromExclusive) = (lastKey, true)
            phase = .listing(reservoir)
        }
        return nil
    }

    private mutating func estimate() { (phase, query.sampling) = (.estimating, .estimate) }

    private mutating func list() {
        (drawn, drawnKeys, query) = ([], [], listing)
        phase = .listing(RecordReservoir(count, seed: generator.next()))
    }

    private mutating func draw(_ estimates: [ShardPoll.Estimate]) {
        let total = estimates.reduce(0) { $0 + $1.records }
        guard total > Self.listedMax, total / Self.recordsPerDrawMin >= count.magnitude else {
            return list()
        }
        let wanted = min(Int(count.magnitude) - drawn.count, Limits.listPageMax)
        var ranks = (0..<wanted).map { _ in Int(generator.below(UInt64(total))) }.sorted()[...]
        var (counts, end) = ([ShardID: Int](), 0)
        for estimate in estimates {
            end += estimate.records
            let share = ranks.prefix { $0 < end }.count
            if share > 0 { counts[estimate.shard] = share }
            ranks = ranks.dropFirst(share)
        }
        (phase, query.sampling) = (.drawing(count: wanted), .draws(counts, seed: generator.next()))
    }
}
