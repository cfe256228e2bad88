import KVBase
import ShardCore

/// A request to restore one table from the data backup, alongside the existing tables. It is built from the backup's
/// contents.
public struct RestoreRequest: Hashable, Sendable {
    public var records: ArchivedRecords
    /// The table as it was at the recovery point, with its id in the cluster that was backed up.
    public var source: Table
    public var name: String
    /// The routed keys at which the second and later shards of a RANGE table begin.
    public var cuts: [Bytes]
    /// Each shard's recovery point, in shard order. Empty if all shards use `records.recoveryPoint`.
    public var recoveryPoints: [Sequencer]
    /// The estimated size of the records in the backup.
    public var bytes: UInt64
    /// Whether the restored table gets its original ID if no other table has that ID, as in the restore of a whole
    /// cluster.
    public var keepsID: Bool
    /// Whether the backup has every acknowledged write. This can be false for a quorum table with sloppy or weak
    /// quorums, if too many of its replicas were missing.
    public var hasEveryWrite = true
    /// The size of the keys and values to read, or nil if unknown. `bytes` is the compressed size.
    public var uncompressedBytes: UInt64?

    /// The expected size of one replica. The backup of a quorum table has each record once per replica.
    public var tableBytes: UInt64 {
        (uncompressedBytes ?? bytes) / UInt64(source.quorum == nil ? 1 : max(1, source.replicas))
    }
    /// The location of the backup to read from, or empty for the cluster's own; see `RestoreSource`.
    public var location = ""
    public var secrets = RestoreSource.Secrets.empty
    public var skipsGaps = false
    /// An existing empty table with the restored table's name, which is dropped when the restore starts. Nil if there
    /// is none.
    public var replaces: TableID?
    /// The names of the tables that were colocated with `source`. The list may include the name of `source` itself.
    public var setMembers: [String] = []
    /// The total `tableBytes` of the colocated tables that are restored together with this one, including itself.
    public var setBytes: UInt64 = 0
    /// Whether the shards of `source`, or of a table that is restored with it, were in several groups.
    public var wasSpread = false

    public init(
        records: ArchivedRecords, source: Table, name: String, cuts: [Bytes] = [],
        recoveryPoints: [Sequencer] = [], bytes: UInt64 = 0, keepsID: Bool = false
    ) {
        self.records = records
        self.source = source
        self.name = name
        self.cuts = cuts
        self.recoveryPoints = recoveryPoints
        self.bytes = bytes
        self.keepsID = keepsID
    }
}

/// The point in time to which a shard is restored. For a drill, also describes the live shard's
/// contents at that time, which the backup must match.
struct ShardRestorePoint: Hashable, Sendable {
    var floor: Sequencer
    var digest: UInt64
    var records: UInt64

    static let encodedBytes = Sequencer.byteCount + 16

    func encode(into writer: inout ByteWriter) {
        writer.write(floor)
        writer.write(digest)
        writer.write(records)
    }

    init(floor: Sequencer, digest: UInt64 = 0, records: UInt64 = 0) {
        self.floor = floor
        self.digest = digest
        self.records = records
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        floor = try reader.readSequencer()
        digest = try reader.readUInt64()
        records = try reader.readUInt64()
    }
}

/// The stored state of a table restore or drill. The table is hidden from the map until all its
/// records are restored. Each of its shards is `creating` until it is complete, and then `active`.
public struct RestoreRecord: Hashable, Sendable {
    /// The records to read from the backup. An entry in `restorePoints` overrides the recovery point for its shard.
    public var records: ArchivedRecords
    /// The name of the table in the backup.
    public var source: String
    /// The table being restored, which is hidden from the cluster map until it is complete. It is `.none` if a drill
    /// has not created it yet.
    public var table: TableID
    /// The size of the records, as estimated during planning.
    public var bytes: UInt64
    /// The restore point of each shard of the restored table, in shard order. Empty if all shards use
    /// `records.recoveryPoint`.
    var restorePoints: [ShardRestorePoint] = []
    /// The location of the backup to read from, or empty for the cluster's own backup; see `RestoreSource`. The
    /// location is stored, but its credentials and key are never stored.
    var location = ""
    var needsSecrets = false
    var skipsGaps = false
    /// The damaged collections that were found.
    public internal(set) var damage = RestoredDamage()

    func encode(into writer: inout ByteWriter) {
        records.encode(into: &writer)
        writer.write(source)
        writer.write(table)
        writer.write(bytes)
        writer.write(list: restorePoints) { writer, proof in proof.encode(into: &writer) }
        guard !location.isEmpty || skipsGaps || !damage.findings.isEmpty else { return }
        writer.write(location)
        writer.write(needsSecrets)
        writer.write(skipsGaps)
        if !damage.findings.isEmpty { damage.encode(into: &writer) }
    }

    init(records: ArchivedRecords, source: String, table: TableID, bytes: UInt64) {
        self.records = records
        self.source = source
        self.table = table
        self.bytes = bytes
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        records = try ArchivedRecords(from: &reader)
        source = try reader.readString()
        table = try reader.read()
        bytes = try reader.readUInt64()
        restorePoints = try reader.readList(
            elementBytesMin: ShardRestorePoint.encodedBytes, ShardRestorePoint.init(from:))
        guard !reader.isAtEnd else { return }
        location = try reader.readString()
        needsSecrets = try reader.readBool()
        skipsGaps = try reader.readBool()
        if !reader.isAtEnd { damage = try RestoredDamage(from: &reader) }
    }
}
