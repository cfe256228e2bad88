import KVBase
import ShardCore

/// The damage that a verification found. The counts are complete, but the lists are bounded,
/// because they are stored in the operation's record.
public struct DataFindings: Hashable, Sendable {
    public struct DamagedCollection: Hashable, Sendable {
        /// The name of the table when the damage was found.
        public let table: String
        public let damage: CollectionReport.DamagedKey

        /// The key, escaped as for `kvctl record get`.
        public var keyText: String { KeyText.text(damage.key) + (damage.isTruncated ? "..." : "") }
    }

    /// A shard whose replicas have different records at the same log position.
    public struct Divergence: Hashable, Sendable {
        public let table: String
        public let shard: ShardID
        public let group: GroupID
        /// The names of the nodes whose replicas differ from a majority of the group. If no majority agrees, all nodes
        /// that were compared.
        public let nodes: [String]
        public let hasMajority: Bool
    }

    private static let listedDivergencesMax = 32

    public private(set) var damagedCount: UInt64 = 0
    public private(set) var damaged: [DamagedCollection] = []
    public private(set) var divergentCount: UInt64 = 0
    public private(set) var divergences: [Divergence] = []

    init() {}

    public var isEmpty: Bool { damagedCount == 0 && divergentCount == 0 }

    /// A summary such as `2 collections are damaged (jobs, stock)`.
    var summary: String {
        var parts: [String] = []
        if divergentCount > 0 {
            let nodes = Set(divergences.flatMap(\.nodes)).sorted()
            let names = nodes.prefix(5).joined(separator: ", ") + (nodes.count > 5 ? ", ..." : "")
            parts.append(
                "the replicas of \(plural(Int(clamping: divergentCount), "shard")) differ (\(names))"
            )
        }
        if damagedCount > 0 {
            let keys = damaged.prefix(3).map { KeyText.text($0.damage.key.prefix(64)) }
            parts.append(
                (damagedCount == 1 ? "1 collection is" : "\(damagedCount) collections are")
                    + " damaged (\(keys.joined(separator: ", "))\(damagedCount > 3 ? ", ..." : ""))"
            )
        }
        return parts.joined(separator: ", and ")
    }

    mutating func add(_ report: CollectionReport, of table: String) {
        damagedCount += report.damagedCount
        for key in report.damagedKeys {
            // After a merge, a verification checks the keys of the lower shard again.
            if !key.isTruncated,
                damaged.contains(where: { $0.table == table && $0.damage.key == key.key })
            {
                damagedCount -= min(1, damagedCount)
            } else if damaged.count < CollectionReport.listedKeysMax {
                damaged.append(DamagedCollection(table: table, damage: key))
            }
        }
    }

    mutating func add(_ divergence: Divergence) {
        divergentCount += 1
        if divergences.count < Self.listedDivergencesMax { divergences.append(divergence) }
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(damagedCount)
        writer.write(list: damaged) { writer, collection in
            writer.write(collection.table)
            collection.damage.encode(into: &writer)
        }
        writer.write(divergentCount)
        writer.write(list: divergences) { writer, divergence in
            writer.write(divergence.table)
            writer.write(divergence.shard)
            writer.write(divergence.group)
            writer.write(list: divergence.nodes) { writer, node in writer.write(node) }
            writer.write(divergence.hasMajority)
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        damagedCount = try reader.readUInt64()
        damaged = try reader.readList(elementBytesMin: 13) { (reader) throws(DatabaseError) in
            DamagedCollection(
                table: try reader.readString(),
                damage: try CollectionReport.DamagedKey(from: &reader))
        }
        divergentCount = try reader.readUInt64()
        divergences = try reader.readList(elementBytesMin: 17) { (reader) throws(DatabaseError) in
            Divergence(
                table: try reader.readString(), shard: try reader.read(), group: try reader.read(),
                nodes: try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
                    try reader.readString()
                }, hasMajority: try reader.readBool())
        }
    }
}

/// The damaged Redis collections that were found in the shards of a restored table, during a restore or a restore
/// drill.
public struct RestoredDamage: Hashable, Sendable {
    public private(set) var findings = DataFindings()
    /// The shards that `findings` covers, so that they are not counted twice if a new controller checks them again.
    private var shards: [ShardID] = []

    init() {}

    /// Adds a shard's damaged collections. Returns false if it has none, or was added before.
    mutating func add(_ report: CollectionReport, of shard: ShardID, in table: String) -> Bool {
        guard report.damagedCount > 0, !shards.contains(shard) else { return false }
        shards.append(shard)
        findings.add(report, of: table)
        return true
    }

    func encode(into writer: inout ByteWriter) {
        findings.encode(into: &writer)
        writer.write(list: shards) { writer, shard in writer.write(shard) }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        findings = try DataFindings(from: &reader)
        shards = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.read()
        }
    }
}
