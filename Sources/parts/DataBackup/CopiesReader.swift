// The records of a quorum table, put together from the streams of its replicas.

import BackupCore
import KVBase
import NodeCore
import QuorumCore
import ShardCore

/// Gives the records of one virtual range in order of keys.
public struct CopiesReader {
    /// Of changes, for all streams together.
    private static let changesBytesMax = 64 << 20
    /// Of records that one stream is asked for at a time.
    private static let fetchBytes = 1 << 20

    private struct Copy {
        var reader: StateReader
        var rows: ArraySlice<RecordChange> = []
        var isAtEnd = false
        /// Its key comes first; a replica that never agreed to one has none.
        var floor = Sequencer.zero

        mutating func fill() throws(DatabaseError) {
            guard rows.isEmpty, !isAtEnd else { return }
            rows = try reader.next(CopiesReader.fetchBytes)[...]
            isAtEnd = rows.isEmpty
        }

        mutating func take(_ key: Bytes) -> Bytes? {
            rows.first?.key == key ? rows.removeFirst().record : nil
        }
    }

    private let table: TableID
    private let conflicts: Conflicts
    private let start: Bytes
    private var copies: [Copy]

    /// `start`: the first routed key that is wanted.
    public init(
        _ archive: DataArchive, _ stored: StoredCopies, of table: TableID, from start: Bytes
    ) {
        self.table = table
        self.start = start
        conflicts = stored.ownership?.terms.conflicts ?? .last
        copies = stored.copies.map {
            Copy(
                reader: StateReader(
                    archive, $0.plan, changesBytesMax: Self.changesBytesMax / stored.copies.count))
        }
    }

    /// As `StateReader.next`.
    public mutating func next(_ bytesMax: Int) throws(DatabaseError) -> [RecordChange] {
        var records: [RecordChange] = []
        var bytes = 0
        while bytes < bytesMax {
            for place in copies.indices { try copies[place].fill() }
            let keys = copies.compactMap { $0.rows.first?.key }
            guard let key = keys.min(by: { compareBytes($0, $1) < 0 }) else { break }
            guard let routedKey = StreamKey.routedKey(key) else {
                try takeFloors(key)
                continue
            }
            var held: [(record: Bytes?, floor: Sequencer)] = []
            for place in copies.indices {
                held.append((copies[place].take(key), copies[place].floor))
            }
            guard compareBytes(start, routedKey) <= 0,
                let record = try RecordChange(
                    restoring: routedKey, of: table, conflicts, from: held)
            else { continue }
            records.append(record)
            bytes += record.byteCount
        }
        return records
    }

    private mutating func takeFloors(_ key: Bytes) throws(DatabaseError) {
        for place in copies.indices {
            guard let bytes = copies[place].take(key) else { continue }
            copies[place].floor = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try reader.readSequencer()
            }
        }
    }
}
