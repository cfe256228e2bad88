import BackupCore
import KVBase
import NodeCore
import QuorumCore
import ShardCore

/// Reads one virtual range of a quorum table in key order, by merging the backups (streams) of its replicas.
public struct CopiesReader {
    /// The most bytes of changes that are held in memory, shared equally among the replicas' readers.
    private static let changesBytesMax = 64 << 20
    /// How many bytes of records are read from one replica's backup at a time.
    private static let fetchBytes = 1 << 20

    private struct Copy {
        /// The readers of this replica's backup, one per key range, in key order. Finished readers are removed.
        var readers: [StateReader]
        var rows: ArraySlice<RecordChange> = []
        /// The replica's anti-entropy floor (see `StreamKey`), whose key comes first in the stream.
        /// Zero if it has none.
        var floor = Sequencer.zero

        mutating func fetch() throws(DatabaseError) {
            while rows.isEmpty, !readers.isEmpty {
                rows = try readers[0].next(CopiesReader.fetchBytes)[...]
                if rows.isEmpty { readers.removeFirst() }
            }
        }

        mutating func popRecord(_ key: Bytes) -> Bytes? {
            rows.first?.key == key ? rows.removeFirst().record : nil
        }
    }

    private let table: TableID
    private let conflicts: Conflicts
    private var copies: [Copy]

    /// Creates a reader that merges the replicas' backups in `stored`, starting at the routed key `start`.
    public init(
        _ archive: DataArchive, _ stored: StoredCopies, of table: TableID, from start: Bytes
    ) {
        self.init(
            archive, stored.copies.map(\.plan), stored.ownership?.policy.conflicts ?? .last,
            of: table, from: start)
    }

    init(
        _ archive: DataArchive, _ plans: [RestorePlan], _ conflicts: Conflicts, of table: TableID,
        from start: Bytes
    ) {
        self.table = table
        self.conflicts = conflicts
        let ranges = Self.streamRanges(of: table, from: start)
        let bytesMax = Self.changesBytesMax / max(1, plans.count)
        copies = plans.map { plan in
            Copy(
                readers: ranges.map {
                    StateReader(archive, Self.narrow(plan, to: $0), changesBytesMax: bytesMax)
                })
        }
    }

    /// Returns the key ranges to read in a replica's backup for the records from the routed key `start` on. They
    /// include the replica's anti-entropy floor, which is stored before the records that a resumed restore skips.
    private static func streamRanges(of table: TableID, from start: Bytes) -> [KeyRange] {
        let floor = StreamKey.ofFloor(table, start)
        let stored = StreamKey.range(table, KeyRange(start: start, end: nil)).start
        guard stored.count > floor.count else { return [.all] }
        return [
            KeyRange(start: floor, end: floor + [0]),
            KeyRange(start: stored.withUnsafeBytes(StreamKey.ofRecord), end: nil),
        ]
    }

    private static func narrow(_ plan: RestorePlan, to range: KeyRange) -> RestorePlan {
        var plan = plan
        plan.pieces = plan.pieces.filter { $0.range.overlaps(range) }.map { piece in
            var piece = piece
            if piece.range.contains(range.start) { piece.range.start = range.start }
            if let end = range.end, piece.range.contains(end) { piece.range.end = end }
            return piece
        }
        return plan
    }

    public mutating func next(_ bytesMax: Int) throws(DatabaseError) -> [RecordChange] {
        var records: [RecordChange] = []
        var bytes = 0
        while bytes < bytesMax {
            for index in copies.indices { try copies[index].fetch() }
            let keys = copies.compactMap { $0.rows.first?.key }
            guard let key = keys.min(by: { compareBytes($0, $1) < 0 }) else { break }
            guard let routedKey = StreamKey.routedKey(key) else {
                try readFloors(key)
                continue
            }
            var held: [(record: Bytes?, floor: Sequencer)] = []
            for index in copies.indices {
                held.append((copies[index].popRecord(key), copies[index].floor))
            }
            guard
                let record = try RecordChange(
                    restoring: routedKey, of: table, conflicts, from: held)
            else { continue }
            records.append(record)
            bytes += record.byteCount
        }
        return records
    }

    private mutating func readFloors(_ key: Bytes) throws(DatabaseError) {
        for index in copies.indices {
            guard let bytes = copies[index].popRecord(key) else { continue }
            copies[index].floor = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try reader.readSequencer()
            }
        }
    }
}
