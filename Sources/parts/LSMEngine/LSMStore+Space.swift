// Giving back the space of deleted ranges.

import CRocksDB
import CRocksDBExtras
import KVBase

extension LSMStore {
    /// The size of the files that compactions write: RocksDB's default.
    private static let compactedFileBytes: UInt64 = 64 << 20

    /// Drops files that hold nothing else. Those of level 0 stay, and those that are being compacted.
    func discard(
        from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        // RocksDB would take a lack of room for its manifest for final.
        rangekeeper_patience_has_thread(1)
        defer { rangekeeper_patience_has_thread(0) }
        try Self.checked("drop files of", path) {
            rocksdb_delete_file_in_range(
                database, from.characters, from.count, to.characters, to.count, &$0)
        }
    }

    /// Compacts the ranges, which drops what was deleted. That writes each file anew that reaches into one, so ranges
    /// that may share a file are compacted together.
    func reclaim(_ ranges: [KeyRange]) throws(DatabaseError) {
        rangekeeper_patience_has_thread(1)
        defer { rangekeeper_patience_has_thread(0) }
        let failed = rangekeeper_patience_failed_compactions(patience)
        for span in Self.join(ranges, across: { diskBytes(of: $0) < Self.compactedFileBytes }) {
            span.withBounds { from, to in
                rocksdb_compact_range(
                    database, from.characters, from.count, to.characters, to.count)
            }
        }
        guard rangekeeper_patience_failed_compactions(patience) == failed else {
            throw DatabaseError(StorageFault.full, "compact \(path): no room")
        }
    }

    /// Ranges that cover all of these, in order. Those that meet become one, and so do those whose gap `isNarrow`.
    /// Precondition: all have ends.
    static func join(_ ranges: [KeyRange], across isNarrow: (KeyRange) -> Bool) -> [KeyRange] {
        var joined: [KeyRange] = []
        for range in ranges.sorted(by: { compareBytes($0.start, $1.start) < 0 })
        where !range.isEmpty {
            let gap = joined.last.map { KeyRange(start: $0.end!, end: range.start) }
            guard let gap, gap.isEmpty || isNarrow(gap) else {
                joined.append(range)
                continue
            }
            if compareBytes(gap.start, range.end!) < 0 { joined[joined.count - 1].end = range.end }
        }
        return joined
    }

    /// An estimate, from the indexes of files; 0 when there is none.
    private func diskBytes(of range: KeyRange) -> UInt64 {
        range.withBounds { from, to in
            var (start, startCount) = (from.characters, from.count)
            var (end, endCount) = (to.characters, to.count)
            var bytes: UInt64 = 0
            try? Self.checked("measure", path) {
                rocksdb_approximate_sizes(
                    database, 1, &start, &startCount, &end, &endCount, &bytes, &$0)
            }
            return bytes
        }
    }
}
