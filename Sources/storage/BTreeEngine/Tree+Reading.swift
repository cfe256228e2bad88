// Finding records through the checked page reader of CLMDBExtras. LMDB itself only writes, and pins pages.

import CLMDB
import CLMDBExtras
import Glibc
import KVBase

typealias TreeView = rangekeeper_tree_view
typealias PageCursor = rangekeeper_tree_cursor

/// A read transaction, and the tree that it pins. Any thread may use it, one at a time.
struct TreeReader {
    let transaction: OpaquePointer
    var view = TreeView()
}

extension Tree {
    func beginRead() throws(DatabaseError) -> TreeReader {
        var transaction: OpaquePointer?
        try check(mdb_txn_begin(environment, nil, UInt32(MDB_RDONLY), &transaction), "read")
        var reader = TreeReader(transaction: transaction!)
        let code = findView(of: &reader)
        if code != 0 { mdb_txn_abort(reader.transaction) }
        try check(code, "read")
        return reader
    }

    /// Makes a reader whose transaction was reset see the current tree.
    func renew(_ reader: inout TreeReader) throws(DatabaseError) {
        try check(mdb_txn_renew(reader.transaction), "read")
        try check(findView(of: &reader), "read")
    }

    private func findView(of reader: inout TreeReader) -> Int32 {
        let transaction = UnsafeMutableRawPointer(reader.transaction)
        return rangekeeper_tree_view_of_reader(map, transaction, &reader.view)
    }

    /// Calls `body` with the value of `key` in `view`, or with nil.
    func get<R>(
        _ key: UnsafeRawBufferPointer, _ view: TreeView, _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        guard !key.isEmpty else { return body(nil) }
        let name = Bucket.name(of: key)
        var cursor = PageCursor(view)
        try seek(&cursor, to: name)
        guard cursor.record.exists, compareBytes(cursor.record.name, name) == 0 else {
            try confirmMiss(of: name, beside: cursor.before)
            try confirmMiss(of: name, beside: cursor.record)
            return body(nil)
        }
        let content = try content(of: cursor.record)
        guard Bucket.isLong(key) else { return body(content) }
        let wanted = Bucket.rest(of: key)
        var reader = Bucket.Reader(content)
        while let record = reader.next() {
            let order = compareBytes(record.rest, wanted)
            if order == 0 { return body(record.value) }
            if order > 0 { break }
        }
        if reader.isDamaged { throw damage(in: name) }
        return body(nil)
    }

    /// The size above which a neighbor's value lies outside its leaf, so that verifying it would read more pages.
    private static let smallValueBytesMax = 2 << 10

    /// Throws if `neighbor` may be the missing record under a damaged key, which only its checksum shows. A large one
    /// is verified only if one flipped bit could have made its key out of `name`.
    private func confirmMiss(
        of name: UnsafeRawBufferPointer, beside neighbor: rangekeeper_tree_record
    ) throws(DatabaseError) {
        guard neighbor.exists else { return }
        if neighbor.value_count > Self.smallValueBytesMax {
            let flips = zip(name, neighbor.name).reduce(0) { $0 + ($1.0 ^ $1.1).nonzeroBitCount }
            guard flips + abs(name.count - neighbor.key_count) <= 1 else { return }
        }
        _ = try content(of: neighbor)
    }

    /// Moves to the first record whose LMDB key is not below `name`.
    func seek(_ cursor: inout PageCursor, to name: UnsafeRawBufferPointer) throws(DatabaseError) {
        guard rangekeeper_tree_seek(&cursor, name.baseAddress, name.count) else {
            throw damage(atPage: cursor.failed_page)
        }
    }

    /// Moves to the next record. Precondition: the cursor is at one.
    func advance(_ cursor: inout PageCursor) throws(DatabaseError) {
        guard rangekeeper_tree_next(&cursor) else { throw damage(atPage: cursor.failed_page) }
    }

    /// Checks the pages that LMDB may rebalance when it deletes the cursor's record, if there is one.
    func willDelete(at cursor: inout PageCursor) throws(DatabaseError) {
        guard cursor.record.exists else { return }
        guard rangekeeper_tree_will_delete(&cursor) else {
            throw damage(atPage: cursor.failed_page)
        }
    }

    /// Returns the record's value without its checksum, and throws if that does not match.
    func content(of record: rangekeeper_tree_record) throws(DatabaseError) -> UnsafeRawBufferPointer
    {
        let stored = UnsafeRawBufferPointer(start: record.value, count: record.value_count)
        guard let content = ChecksummedValue.open(stored, of: record.name) else {
            throw damage(in: record.name)
        }
        return content
    }

    private func damage(atPage page: UInt64) -> DatabaseError {
        DatabaseError(
            .damaged,
            "Corruption: \(path)/data.mdb: page \(page) is malformed, or does not match the pages"
                + " that lead to it")
    }
}

extension PageCursor {
    init(_ view: TreeView, checksWholePath: Bool = false) {
        self.init()
        self.view = view
        checks_whole_path = checksWholePath
    }
}

extension rangekeeper_tree_record {
    var exists: Bool { key != nil }
    /// The LMDB key.
    var name: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: key, count: key_count) }
}
