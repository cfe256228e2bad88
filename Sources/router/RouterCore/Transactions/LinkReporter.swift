import KVBase
import ShardCore

/// Collects links, the pairs of shards that transactions need in one group, and reports them to the controller so that
/// no rule separates the shards. While the map lacks the colocation, the next transaction yields the link again,
/// which makes up for a report that was lost or full. Afterwards, one link an hour keeps the colocation from lapsing.
struct LinkReporter: Sendable {
    static let interval = Nanoseconds.seconds(1)
    static let renewalInterval = Nanoseconds.seconds(3_600)
    /// The most links in a report that come from transactions refused for spanning groups. A table that stays spread
    /// over groups causes such links endlessly, and they must not crowd out the others.
    static let refusalsMax = TransactionLink.countMax / 2

    /// The pair that a link connects, with the lower ID first.
    private enum Key: Hashable {
        /// Tables are colocated as a whole, so any two of their shards stand for all.
        case tables(TableID, TableID)
        case refusal(ShardID, ShardID)
        case renewal(set: UInt32)
    }

    private var links: [TransactionLink] = []
    /// The keys of `links`, to detect duplicates.
    private var keys: Set<Key> = []
    private var refusalCount = 0
    private var nextReportAt = Instant.origin
    /// The colocated sets whose use was reported, and need not be again until `renewAt`.
    private var renewed: Set<UInt32> = []
    private var renewAt = Instant.distantFuture

    /// Records the links, pairs of shards that must share a group, of a plan that is sent or refused. Allocates
    /// nothing, and does not call `client` for the client's description, unless there is a new link.
    mutating func observe(
        _ plan: TransactionPlan, in map: ClusterMap, client: () -> String
    ) {
        switch plan.obstacle {
        case nil: observeRunnable(plan, in: map, client: client)
        case .apart(let one, let other):
            guard refusalCount < Self.refusalsMax,
                admits(.refusal(min(one.shard, other.shard), max(one.shard, other.shard)))
            else { return }
            refusalCount += 1
            append(one.shard, other.shard, isRefused: true, client())
        case .tooLarge, .leaderless: break
        }
    }

    private mutating func observeRunnable(
        _ plan: TransactionPlan, in map: ClusterMap, client: () -> String
    ) {
        guard let second = plan.secondShard, let home = plan.route,
            let table = map.tables[home.table]
        else { return }
        let set = table.colocation?.set
        var previous = home.table
        var hasOtherTables = false
        plan.forEachRoute { route in
            guard route.table != home.table, route.table != previous else { return }
            (previous, hasOtherTables) = (route.table, true)
            guard set == nil || map.tables[route.table]?.colocation?.set != set,
                admits(.tables(min(home.table, route.table), max(home.table, route.table)))
            else { return }
            append(home.location.shard, route.location.shard, isRefused: false, client())
        }
        // The Redis keys of a database stay together anyway.
        guard hasOtherTables || table.database == nil else { return }
        if let set {
            guard !renewed.contains(set), admits(.renewal(set: set)) else { return }
            renewed.insert(set)
        } else {
            // A link to another table colocates each of the two within itself as well.
            guard !hasOtherTables, admits(.tables(home.table, home.table)) else { return }
        }
        append(home.location.shard, second, isRefused: false, client())
    }

    private mutating func admits(_ key: Key) -> Bool {
        links.count < TransactionLink.countMax && keys.insert(key).inserted
    }

    private mutating func append(
        _ first: ShardID, _ second: ShardID, isRefused: Bool, _ client: String
    ) {
        var byteCount = 0
        let name = client.prefix { character in
            byteCount += character.utf8.count
            return byteCount <= Colocation.clientBytesMax
        }
        links.append(
            TransactionLink(
                first: first, second: second, isRefused: isRefused, client: String(name)))
    }

    /// When `takeReport` has work; `.distantFuture` for never.
    var nextWake: Instant { min(renewAt, links.isEmpty ? .distantFuture : nextReportAt) }

    /// Removes and returns the collected links; nil if there are none, or the last report was less than `interval` ago.
    mutating func takeReport(now: Instant) -> [TransactionLink]? {
        if now >= renewAt { (renewed, renewAt) = ([], .distantFuture) }
        guard !links.isEmpty, now >= nextReportAt else { return nil }
        if !renewed.isEmpty { renewAt = min(renewAt, now + Self.renewalInterval) }
        defer { (links, keys, refusalCount) = ([], [], 0) }
        nextReportAt = now + Self.interval
        return links
    }
}
