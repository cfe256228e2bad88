import CollectionCore
import KVBase
import NodeCore
import ShardCore
import ValueCore

/// Ranks large keys and growing tables for `kvctl load who`. It uses the results of the size scans of the shards that
/// this node leads, so it adds no cost to writes.
final class KeySizeReporter {
    private struct ShardVersion: Hashable {
        let shard: ShardID
        /// The shard's epoch. A split or merge changes it, so the resulting change of size is not mistaken for growth.
        let epoch: Epoch
    }

    private typealias LedShard = (
        replica: any HostedReplica, owned: OwnedShard, database: DatabaseID
    )

    private static let refreshInterval = Nanoseconds.seconds(5)
    /// The most time that one refresh spends finding the keys to which large collections belong.
    private static let lookupTimeMax = Nanoseconds.milliseconds(3)
    private static let tablesMax = 1_000

    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private let sizes: SizeScanner
    private var ranking = KeyRanking()
    private var shardSizes = SizeHistory<ShardVersion>()
    private var refreshedAt = Instant.origin
    private(set) var report = KeySizeReport()

    init(_ context: NodeContext, replicas: any ReplicaLookup, sizes: SizeScanner) {
        (self.context, self.replicas, self.sizes) = (context, replicas, sizes)
    }

    /// Refreshes `report` every 5 seconds. Call it after `SizeScanner.tick`, which updates the shards of `StoreSizes`.
    func step() {
        guard context.now - refreshedAt >= Self.refreshInterval else { return }
        refreshedAt = context.now
        var values = LargeValues(countMax: KeyRanking.valuesMax)
        var ofDatabases: [ShardID: LedShard] = [:]
        var ofTables: [Shard] = []
        for replica in replicas.all
        where replica.isLeader && !replica.isFailed && !replica.isInstallingSnapshot {
            for owned in replica.store.sizes.largeShards {
                guard let database = context.cluster.map.tables[owned.shard.table]?.database else {
                    ofTables.append(owned.shard)
                    continue
                }
                ofDatabases[owned.shard.id] = (replica, owned, database)
                replica.store.sizes.addLargeValues(
                    of: owned.shard, in: replica.store.id, to: &values)
            }
        }
        let end = context.now + Self.lookupTimeMax
        let lines = ranking.update(values, now: refreshedAt) { value in
            context.now > end ? .skipped : Self.lookUp(value, in: ofDatabases[value.shard]!)
        }
        report = KeySizeReport(
            keys: lines.map { (ofDatabases[$0.value.shard]!.database, $0) },
            tables: growth(of: ofTables))
    }

    private static func lookUp(_ value: LargeValue, in shard: LedShard) -> KeyRanking.Lookup {
        guard case .pages(let slot, let owner) = value.source, !shard.replica.isFailed else {
            return .skipped
        }
        do throws(DatabaseError) {
            let store = shard.replica.store
            guard let (key, root) = try store.collection(owner, slot: slot, in: shard.owned) else {
                return .unreferenced
            }
            return .found(
                key: key, kind: root.kind, recordBytes: try root.withStored { $0.recordBytes })
        } catch {
            if error.fault != nil { shard.replica.disk.report(error) }
            return .skipped
        }
    }

    /// Returns each table's growth over `shards` in bytes per second, the largest absolute change first.
    private func growth(of shards: [Shard]) -> [(table: TableID, growth: Int)] {
        let counted = shards.compactMap { shard -> (shard: Shard, bytes: Int)? in
            guard let size = sizes.reports[shard.id], size.epoch == shard.epoch else {
                return nil
            }
            return (shard, Int(clamping: size.bytes))
        }
        let rates = shardSizes.update(
            counted.map { (ShardVersion(shard: $0.shard.id, epoch: $0.shard.epoch), $0.bytes) },
            now: refreshedAt)
        var sums: [TableID: Int] = [:]
        for case (let size, let rate?) in zip(counted, rates) {
            sums[size.shard.table, default: 0] += rate
        }
        return sums.sorted { (abs($1.value), $0.key) < (abs($0.value), $1.key) }
            .prefix(Self.tablesMax).map { ($0.key, $0.value) }
    }
}

/// The largest keys and the growth of tables, for the page `/debug/who`. Growth is in bytes per second.
struct KeySizeReport: Sendable {
    var keys: [(database: DatabaseID, line: KeyRanking.Line)] = []
    /// Each table's growth in bytes per second, summed over the shards that this node leads.
    var tables: [(table: TableID, growth: Int)] = []

    /// The report as the JSON members `keys` and `table_growth`, without the enclosing braces.
    var json: String {
        let keys = keys.map { database, line in
            let growth = line.growth.map { "\($0)" } ?? "null"
            return "{\"database\":\(database)"
                + ",\"key\":\(JSONText.quoted(EscapedText.text(line.value.key)))"
                + ",\"type\":\"\(line.value.kind.typeName)\",\"bytes\":\(line.value.bytes)"
                + ",\"growth\":\(growth)}"
        }
        let tables = tables.map { "{\"table\":\($0.table.rawValue),\"growth\":\($0.growth)}" }
        return "\"keys\":[\(keys.joined(separator: ","))]"
            + ",\"table_growth\":[\(tables.joined(separator: ","))]"
    }
}
