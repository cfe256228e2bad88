// Whether the file of a tree has all its pages. LMDB maps it, and a page past its end would crash
// the process.

import CLMDB
import Glibc

struct TreeFile {
    private let environment: OpaquePointer

    init(_ environment: OpaquePointer) { self.environment = environment }

    /// Returns whether the file lacks pages that the tree uses. An intact file may also end before its last page
    /// number, since pages that a transaction allocated and freed are never written. To tell the two apart, it extends
    /// a short file temporarily.
    func isTruncated() -> Bool {
        var (info, tree, file) = (MDB_envinfo(), MDB_stat(), stat())
        var descriptor: Int32 = -1
        guard mdb_env_info(environment, &info) == 0, mdb_env_stat(environment, &tree) == 0,
            mdb_env_get_fd(environment, &descriptor) == 0, fstat(descriptor, &file) == 0
        else { return false }
        let (there, wanted) = (file.st_size / Int(tree.ms_psize), info.me_last_pgno + 1)
        guard there < wanted else { return false }
        // The list of free pages may be in the missing part. Extend the file with zeros, so LMDB fails instead of
        // crashing.
        guard ftruncate(descriptor, wanted * Int(tree.ms_psize)) == 0 else { return true }
        defer { _ = ftruncate(descriptor, file.st_size) }
        return freePages(from: there) < wanted - there
    }

    /// Counts the free pages whose number is at least `first`, as far as LMDB's list of free pages can be read.
    private func freePages(from first: Int) -> Int {
        var (transaction, cursor): (OpaquePointer?, OpaquePointer?) = (nil, nil)
        guard mdb_txn_begin(environment, nil, UInt32(MDB_RDONLY), &transaction) == 0 else {
            return 0
        }
        defer { mdb_txn_abort(transaction) }
        guard mdb_cursor_open(transaction, FreePages.database, &cursor) == 0 else { return 0 }
        defer { mdb_cursor_close(cursor) }
        var (key, value) = (MDB_val(), MDB_val())
        func number(at end: MDB_cursor_op) -> Int? {
            mdb_cursor_get(cursor, &key, &value, end) == 0 && key.mv_size == 8
                ? key.bytes.loadUnaligned(as: Int.self) : nil
        }
        guard let oldest = number(at: MDB_FIRST), let newest = number(at: MDB_LAST) else {
            return 0
        }
        var count = 0
        // Look each one up from the root, since stepping to a zeroed neighbor page fails an assertion in LMDB.
        for number in stride(from: oldest, through: newest, by: 1) {
            let isFound = withUnsafeBytes(of: number) { bytes in
                key = MDB_val(bytes)
                return mdb_cursor_renew(transaction, cursor) == 0
                    && mdb_cursor_get(cursor, &key, &value, MDB_SET) == 0
            }
            if isFound { count += FreePages.pages(in: value).count { $0 >= first } }
        }
        return count
    }
}
