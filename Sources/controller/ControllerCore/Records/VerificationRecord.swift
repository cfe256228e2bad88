import KVBase
import ShardCore

/// The stored progress and findings of a table verification. Progress is a position among the keys,
/// not a set of shards, so it stays valid through splits and merges.
public struct VerificationRecord: Hashable, Sendable {
    /// What the replicas of one shard have reported for one log position.
    struct ShardResult: Hashable, Sendable {
        var shard: Shard
        var tableName: String
        var records: UInt64
        var collections: CollectionReport
        var divergence: DataFindings.Divergence?
        /// Whether some replica was down or still receiving its data.
        var lacksReplicas: Bool
    }

    /// The table that the operator named; nil for all tables.
    public let tableName: String?
    /// The highest table ID to verify. Tables that are created after the start have higher IDs.
    let lastTable: TableID
    /// The table at which the verification continues. All tables with lower IDs are verified, and so are this table's
    /// routed keys below `nextKey`.
    private(set) var nextTable: TableID
    private var nextKey: Bytes = []

    public private(set) var shardCount: UInt64 = 0
    public private(set) var recordCount: UInt64 = 0
    public private(set) var collectionCount: UInt64 = 0
    /// The number of shards that were verified without some replica, because it was down or still receiving its data.
    public private(set) var partialShardCount: UInt64 = 0
    public private(set) var findings = DataFindings()

    init(tables: ClosedRange<TableID>, named tableName: String?) {
        self.tableName = tableName
        nextTable = tables.lowerBound
        lastTable = tables.upperBound
    }

    /// Whether the shard has keys that are still to be verified.
    func awaits(_ shard: Shard) -> Bool {
        guard shard.table >= nextTable, shard.table <= lastTable else { return false }
        return shard.table > nextTable
            || shard.range.end.map { compareBytes(nextKey, $0) < 0 } ?? true
    }

    /// Returns whether the shard is the next one of its table to verify, because it contains the table's first
    /// unverified key.
    func isNext(_ shard: Shard) -> Bool {
        let first = shard.table == nextTable ? nextKey : []
        return awaits(shard) && compareBytes(shard.range.start, first) <= 0
    }

    /// Records a shard's result and advances past it. Precondition: `isNext(result.shard)`, and no
    /// earlier table remains.
    mutating func add(_ result: ShardResult) {
        let shard = result.shard
        nextTable = shard.range.end == nil ? TableID(shard.table.rawValue + 1) : shard.table
        nextKey = shard.range.end ?? []
        shardCount += 1
        recordCount += result.records
        collectionCount += result.collections.checkedCount
        if result.lacksReplicas { partialShardCount += 1 }
        findings.add(result.collections, of: result.tableName)
        if let divergence = result.divergence { findings.add(divergence) }
    }

    var summary: String {
        func count(_ number: UInt64, _ noun: String) -> String {
            plural(Int(clamping: number), noun)
        }
        return "checked \(count(recordCount, "record")) and \(count(collectionCount, "collection"))"
            + " in \(count(shardCount, "shard")): "
            + (findings.isEmpty ? "no differences and no damage" : findings.summary)
            + (partialShardCount == 0
                ? ""
                : "; unavailable replicas of \(count(partialShardCount, "shard")) were not compared")
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(tableName ?? "")
        writer.write(lastTable)
        writer.write(nextTable)
        writer.write(nextKey)
        for count in [shardCount, recordCount, collectionCount, partialShardCount] {
            writer.write(count)
        }
        findings.encode(into: &writer)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        let name = try reader.readString()
        tableName = name.isEmpty ? nil : name
        lastTable = try reader.read()
        nextTable = try reader.read()
        nextKey = try reader.readBytes()
        shardCount = try reader.readUInt64()
        recordCount = try reader.readUInt64()
        collectionCount = try reader.readUInt64()
        partialShardCount = try reader.readUInt64()
        findings = try DataFindings(from: &reader)
    }
}
