// Returns the free pages of a tree to the file system. LMDB never shrinks its file, so they become holes in it.

import CLMDB
import Glibc
import KVBase

struct FreePages {
    /// The fewest adjacent free pages for which a hole is punched. Shorter runs are not worth a
    /// system call and an extent.
    private static let runPagesMin = 8
    /// About how many pages are released each time LMDB's write lock is taken. Holding the lock blocks checkpoints.
    private static let slicePages = 1 << 18
    private let tree: Tree

    init(of tree: Tree) { self.tree = tree }

    /// Punches holes for the free pages. It waits up to 5 s for readers that still see some of them. If such a reader
    /// remains, it releases the other pages and throws a transient error.
    func release() throws(DatabaseError) {
        var info = MDB_envinfo()
        try tree.check(mdb_env_info(tree.environment, &info), "inspect")
        for _ in 0..<500 {
            if oldestReader >= info.me_last_txnid { break }
            usleep(10_000)
        }
        let last = min(oldestReader, info.me_last_txnid)
        var next: Int? = 0
        while let first = next { next = try releaseSlice(freedBy: first...last) }
        if last < info.me_last_txnid {
            throw DatabaseError(
                StorageFault.exhausted,
                "\(tree.path): cannot free disk space yet: an open read snapshot still uses the deleted pages"
            )
        }
    }

    /// Punches holes for a batch of the pages that `transactions` freed. Returns the ID of the transaction to continue
    /// with, or nil when done.
    private func releaseSlice(freedBy transactions: ClosedRange<Int>) throws(DatabaseError) -> Int?
    {
        // Holds LMDB's write lock: no page is reused meanwhile, and new readers see the last commit, which is durable.
        var writer: OpaquePointer?
        try tree.check(mdb_txn_begin(tree.environment, nil, 0, &writer), "lock")
        defer { mdb_txn_abort(writer) }
        let (pages, next) = try slice(freedBy: transactions)
        punch(Self.runs(of: pages))
        return next
    }

    /// The id of the transaction that the oldest reader sees; 0 if it is unknown.
    private var oldestReader: Int { Int(clamping: rangekeeper_oldest_reader(tree.environment)) }

    /// Returns a batch of the pages that `transactions` freed, and the ID of the transaction to continue with, or nil
    /// when done. A freed page is part of neither the freeing transaction's state nor a later one.
    private func slice(freedBy transactions: ClosedRange<Int>) throws(DatabaseError) -> (
        pages: [Int], next: Int?
    ) {
        let reader = try tree.beginRead().transaction
        defer { mdb_txn_abort(reader) }
        var cursor: OpaquePointer?
        try tree.check(mdb_cursor_open(reader, Self.database, &cursor), "read")
        defer { mdb_cursor_close(cursor) }
        var (key, value) = (MDB_val(), MDB_val())
        var pages: [Int] = []
        while mdb_cursor_get(cursor, &key, &value, MDB_NEXT) == 0, key.mv_size == 8 {
            let transaction = key.bytes.loadUnaligned(as: Int.self)
            guard transactions.contains(transaction) else { continue }
            guard pages.count < Self.slicePages else { return (pages, transaction) }
            pages += Self.pages(in: value)
        }
        return (pages, nil)
    }

    private static func runs(of pages: [Int]) -> [Range<Int>] {
        pages.sorted().reduce(into: []) { runs, page in
            let start = runs.last?.upperBound == page ? runs.removeLast().lowerBound : page
            runs.append(start..<page + 1)
        }
    }

    /// Punches a hole for each run of at least `runPagesMin` pages. On a file system without holes, the pages stay for
    /// LMDB to reuse.
    private func punch(_ runs: [Range<Int>]) {
        var (status, file) = (MDB_stat(), Int32(-1))
        guard mdb_env_stat(tree.environment, &status) == 0,
            mdb_env_get_fd(tree.environment, &file) == 0
        else { return }
        let pageBytes = Int(status.ms_psize)
        for run in runs where run.count >= Self.runPagesMin {
            let (offset, length) = (run.lowerBound * pageBytes, run.count * pageBytes)
            guard rangekeeper_punch_hole(file, offset, length) == 0 else { return }
        }
    }

    /// LMDB's internal database of free pages. It maps a transaction's ID to the count and numbers of the pages it
    /// freed.
    static let database: MDB_dbi = 0

    static func pages(in record: MDB_val) -> [Int] {
        let list = record.bytes
        guard list.count >= 8 else { return [] }
        let length = min(list.loadUnaligned(as: Int.self), list.count / 8 - 1)
        return stride(from: 1, through: length, by: 1).map {
            list.loadUnaligned(fromByteOffset: 8 * $0, as: Int.self)
        }
    }
}
