// Writing recent changes and slices into the tree, in transactions that are synced when they commit.
//
// LMDB would follow a damaged page to the wrong position, or copy it into pages that look intact. So before each
// change, a `PageCursor` checks the pages that lead to it, in the tree that the transaction began with.

import CLMDB
import CLMDBExtras
import Glibc
import KVBase
import StorageAPI
import StorageOverlay
import Synchronization

extension Tree {
    /// Writes all of `writes` atomically and durably. After an error the tree is unchanged.
    func write(_ writes: FrozenWrites) throws(DatabaseError) {
        keptBytes.max(changedBytes(by: writes.size), ordering: .relaxed)
        try commit { (transaction, pages) throws(DatabaseError) in
            for range in writes.deleted.ranges { try deleteRange(range, transaction, &pages) }
            let records = RecentCursor([writes], from: UnsafeRawBufferPointer(start: nil, count: 0))
            while records.isValid { try writeNext(of: records, transaction, &pages) }
            return changedBytes(by: writes.size)
        }
    }

    /// The size limit of a transaction that writes a `Slice` of ingested records. LMDB writes all of a transaction's
    /// pages at the commit, and syncs of the log queue behind them.
    private static let sliceTransactionBytes = 4 << 20

    /// Writes a slice durably, in transactions that change at most about `changedBytesMax` of
    /// pages.
    func write(_ slice: Slice, changedBytesMax: Int) throws(DatabaseError) {
        let records = SliceCursor(slice)
        // Scattered records change a page each.
        let keysMax = max(1, changedBytesMax / Int(getpagesize()))
        var cleared = slice.cleared
        while records.isValid || !cleared.isEmpty {
            let bytesMax = min(pacer?.stepBytes ?? .max, Self.sliceTransactionBytes)
            try commit { (transaction, pages) throws(DatabaseError) in
                while let range = cleared.popLast() { try deleteRange(range, transaction, &pages) }
                var size = RecentSize()
                while records.isValid, size.keys < keysMax, size.byteCount < bytesMax {
                    size.keys += 1
                    size.byteCount += records.key.count + (records.value?.count ?? 0)
                    try writeNext(of: records, transaction, &pages)
                }
                keptBytes.max(changedBytes(by: size), ordering: .relaxed)
                return size.byteCount
            }
        }
    }

    /// Runs `body` in a write transaction and commits it. `body` returns the bytes that count
    /// towards the rate limiter's minimum rate.
    private func commit(
        _ body: (_ transaction: OpaquePointer, _ pages: inout PageCursor) throws(DatabaseError) ->
            Int
    ) throws(DatabaseError) {
        var begun: OpaquePointer?
        try check(mdb_txn_begin(environment, nil, 0, &begun), "write to")
        let transaction = begun!
        let view = rangekeeper_tree_view_of_writer(map, UnsafeMutableRawPointer(transaction))
        var pages = PageCursor(view, checksWholePath: true)
        let bytes: Int
        do throws(DatabaseError) {
            bytes = try body(transaction, &pages)
        } catch {
            mdb_txn_abort(transaction)
            throw error
        }
        let began = ContinuousClock.now
        try check(mdb_txn_commit(transaction), "commit to")
        pacer?.rest(afterSyncing: bytes, in: began.duration(to: .now))
    }

    /// Writes the cursor's current change and advances. For a long key, it writes all changes in that key's `Bucket`.
    private func writeNext(
        of records: some ChangeCursor, _ transaction: OpaquePointer, _ pages: inout PageCursor
    ) throws(DatabaseError) {
        try seek(&pages, to: Bucket.name(of: records.key))
        if records.value == nil { try willDelete(at: &pages) }
        guard !Bucket.isLong(records.key) else { return try mergeBucket(records, transaction) }
        if let value = records.value {
            try check(put(records.key, value, transaction), "write to")
        } else if !records.isInDeletedRange {
            try check(remove(records.key, transaction), "write to")
        }
        records.next()
    }

    /// Rewrites the bucket of the cursor's current key with all of its changes, which are adjacent in `records`, and
    /// advances the cursor past them.
    private func mergeBucket(
        _ records: some ChangeCursor, _ transaction: OpaquePointer
    ) throws(DatabaseError) {
        let name = Bytes(Bucket.name(of: records.key))
        var merged: Bytes = []
        var isDamaged = false
        let code = name.withUnsafeBytes { name in
            var key = MDB_val(name)
            var data = MDB_val()
            let found = mdb_get(transaction, database, &key, &data)
            guard found == 0 || found == MDB_NOTFOUND else { return found }
            let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
            guard let content = found == 0 ? ChecksummedValue.open(data.bytes, of: name) : nothing
            else {
                isDamaged = true
                return 0
            }
            var old = Bucket.Reader(content)
            var oldRecord = old.next()
            while records.isValid, records.key.starts(with: name) {
                let rest = Bucket.rest(of: records.key)
                while let kept = oldRecord, compareBytes(kept.rest, rest) < 0 {
                    Bucket.append(kept.rest, kept.value, to: &merged)
                    oldRecord = old.next()
                }
                if let same = oldRecord, compareBytes(same.rest, rest) == 0 {
                    oldRecord = old.next()
                }
                if let value = records.value { Bucket.append(rest, value, to: &merged) }
                records.next()
            }
            while let kept = oldRecord {
                Bucket.append(kept.rest, kept.value, to: &merged)
                oldRecord = old.next()
            }
            isDamaged = old.isDamaged
            return isDamaged ? 0 : store(merged, name, transaction)
        }
        if isDamaged { throw name.withUnsafeBytes { damage(in: $0) } }
        try check(code, "write to")
    }

    private func deleteRange(
        _ range: KeyRange, _ transaction: OpaquePointer, _ pages: inout PageCursor
    ) throws(DatabaseError) {
        try checkPages(of: range, &pages)
        var opened: OpaquePointer?
        try check(mdb_cursor_open(transaction, database, &opened), "write to")
        let cursor = opened!
        defer { mdb_cursor_close(cursor) }
        // A bucket that the range begins in has a name below its start, cut to the name's length.
        let start = Bytes(range.start.prefix(Bucket.nameBytes))
        var damaged: DatabaseError?
        var code: Int32 = start.withUnsafeBytes { start in
            var name = MDB_val(start)
            var data = MDB_val()
            return mdb_cursor_get(
                cursor, &name, &data, start.isEmpty ? MDB_FIRST : MDB_SET_RANGE)
        }
        while code == 0 {
            var name = MDB_val()
            var data = MDB_val()
            code = mdb_cursor_get(cursor, &name, &data, MDB_GET_CURRENT)
            guard code == 0 else { break }
            if let end = range.end, end.withUnsafeBytes({ compareBytes(name.bytes, $0) }) >= 0 {
                return
            }
            if Bucket.isLong(name.bytes) {
                guard let kept = remains(of: name.bytes, data.bytes, without: range) else {
                    damaged = damage(in: name.bytes)
                    break
                }
                // The name lies in a page that the change may move.
                let copy = Bytes(name.bytes)
                if kept.isEmpty {
                    code = mdb_cursor_del(cursor, 0)
                } else {
                    code = copy.withUnsafeBytes { store(kept, $0, transaction) }
                }
                if code != 0 { break }
                code = copy.withUnsafeBytes { seekAfter(cursor, $0) }
            } else {
                code = mdb_cursor_del(cursor, 0)
                // The cursor is now on the next record, or past the last one of a page.
                if code == 0 { code = mdb_cursor_get(cursor, &name, &data, MDB_NEXT) }
            }
        }
        if let damaged { throw damaged }
        if code != MDB_NOTFOUND { try check(code, "write to") }
    }

    private func checkPages(of range: KeyRange, _ pages: inout PageCursor) throws(DatabaseError) {
        try range.start.withRawBytes { (start) throws(DatabaseError) in
            try seek(&pages, to: Bucket.name(of: start))
        }
        while pages.record.exists {
            let name = pages.record.name
            if let end = range.end, end.withUnsafeBytes({ compareBytes(name, $0) }) >= 0 { return }
            try willDelete(at: &pages)
            try advance(&pages)
        }
    }

    private func seekAfter(_ cursor: OpaquePointer, _ name: UnsafeRawBufferPointer) -> Int32 {
        var found = MDB_val(name)
        var data = MDB_val()
        var code = mdb_cursor_get(cursor, &found, &data, MDB_SET_RANGE)
        if code == 0, compareBytes(found.bytes, name) == 0 {
            code = mdb_cursor_get(cursor, &found, &data, MDB_NEXT)
        }
        return code
    }

    /// Returns the records of a bucket that lie outside `range`; nil if it is damaged.
    private func remains(
        of name: UnsafeRawBufferPointer, _ stored: UnsafeRawBufferPointer, without range: KeyRange
    ) -> Bytes? {
        guard let bucket = ChecksummedValue.open(stored, of: name) else { return nil }
        var kept: Bytes = []
        var key = Bytes(name)
        var reader = Bucket.Reader(bucket)
        while let record = reader.next() {
            key.removeSubrange(Bucket.nameBytes...)
            key.append(contentsOf: record.rest)
            if !range.contains(key) { Bucket.append(record.rest, record.value, to: &kept) }
        }
        return reader.isDamaged ? nil : kept
    }

    /// Writes a bucket, or removes it when nothing is left in it.
    private func store(
        _ bucket: Bytes, _ name: UnsafeRawBufferPointer, _ transaction: OpaquePointer
    ) -> Int32 {
        bucket.isEmpty
            ? remove(name, transaction) : bucket.withUnsafeBytes { put(name, $0, transaction) }
    }

    private func put(
        _ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer,
        _ transaction: OpaquePointer
    ) -> Int32 {
        var name = MDB_val(key)
        var data = MDB_val()
        data.mv_size = value.count + ChecksummedValue.checksumBytes
        let code = mdb_put(transaction, database, &name, &data, UInt32(MDB_RESERVE))
        guard code == 0 else { return code }
        let destination = UnsafeMutableRawBufferPointer(start: data.mv_data, count: data.mv_size)
        ChecksummedValue.write(value, of: key, to: destination)
        return 0
    }

    private func remove(
        _ key: UnsafeRawBufferPointer, _ transaction: OpaquePointer
    ) -> Int32 {
        var name = MDB_val(key)
        let code = mdb_del(transaction, database, &name, nil)
        return code == MDB_NOTFOUND ? 0 : code
    }
}
