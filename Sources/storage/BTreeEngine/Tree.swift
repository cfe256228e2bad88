import CLMDB
import CLMDBExtras
import Glibc
import KVBase
import StorageAPI
import StorageOverlay
import Synchronization

/// The B+ tree on disk: one LMDB environment with one unnamed database. Reading needs a transaction of the caller;
/// writing happens on one thread at a time.
final class Tree: @unchecked Sendable {
    let path: String
    let environment: OpaquePointer
    let database: MDB_dbi
    /// The second map of the file, through which records are read. LMDB does not reveal its own.
    let map: OpaquePointer
    let pacer: WriteRateLimiter?
    /// An upper bound on the bytes of memory that LMDB keeps until the tree is closed, which its largest transaction
    /// determines.
    let keptBytes = Atomic<Int>(0)

    init(path: String, options: BTreeOptions) throws(DatabaseError) {
        self.path = path
        pacer = options.rateLimiter
        var mapBytes =
            options.mapBytes
            ?? BTreeOptions.mapBytes(forFileSystemOf: FileSystemSize(at: path)?.totalBytes ?? 0)
        while true {
            do throws(DatabaseError) {
                (environment, database, map) = try Self.open(path, mapBytes, options.snapshotsMax)
                return
            } catch  where error.message.contains(String(cString: strerror(ENOMEM))) {
                mapBytes /= 2
                if mapBytes < 1 << 30 { throw error }
            }
        }
    }

    func close() {
        rangekeeper_tree_map_close(map)
        mdb_env_close(environment)
    }

    /// Returns an upper estimate, in bytes, of the pages that a transaction changes to apply `writes`, once the
    /// `earlier` writes are in the tree. Each record may change its own page, while deleted ranges reuse the same
    /// memory.
    func changedBytes(by writes: RecentSize, behind earlier: [RecentSize] = []) -> Int {
        var status = MDB_stat()
        guard mdb_env_stat(environment, &status) == 0 else { return 0 }
        let pages = status.ms_branch_pages + status.ms_leaf_pages + status.ms_overflow_pages
        let present = earlier.reduce(pages * Int(status.ms_psize)) { $0 + Self.newBytes(of: $1) }
        return min(writes.keys * Int(status.ms_psize), present) + Self.newBytes(of: writes)
    }

    /// Estimates the page bytes for records that are not in the tree yet: pages are half full, and
    /// LMDB adds a few bytes to each record.
    private static func newBytes(of writes: RecentSize) -> Int {
        2 * (writes.byteCount + 16 * writes.keys)
    }

    /// The total size of the pages in use.
    var usedBytes: UInt64 {
        var status = MDB_stat()
        guard mdb_env_stat(environment, &status) == 0 else { return 0 }
        let pages =
            status.ms_branch_pages + status.ms_leaf_pages + status.ms_overflow_pages
        return UInt64(pages) * UInt64(status.ms_psize)
    }

    var fileBytes: UInt64 {
        var status = MDB_stat()
        var info = MDB_envinfo()
        guard mdb_env_stat(environment, &status) == 0, mdb_env_info(environment, &info) == 0
        else { return 0 }
        return UInt64(info.me_last_pgno + 1) * UInt64(status.ms_psize)
    }

    /// The most that the file can grow to.
    var mapBytes: UInt64 {
        var info = MDB_envinfo()
        return mdb_env_info(environment, &info) == 0 ? UInt64(info.me_mapsize) : .max
    }

    /// The size of the file without its holes.
    var allocatedBytes: UInt64 {
        var (status, file) = (stat(), Int32(-1))
        guard mdb_env_get_fd(environment, &file) == 0, fstat(file, &status) == 0 else {
            return fileBytes
        }
        return max(usedBytes, min(fileBytes, UInt64(status.st_blocks) * 512))
    }

    /// Throws an error for the action `what`, such as "read", unless the LMDB return code `code` is 0.
    func check(_ code: Int32, _ what: String) throws(DatabaseError) {
        if code != 0 { throw error(code, what) }
    }

    func damage(in name: UnsafeRawBufferPointer) -> DatabaseError {
        let start = name.prefix(48).map { hex(UInt64($0), count: 2) }.joined()
        return DatabaseError(
            .damaged,
            "Corruption: \(path)/data.mdb: checksum mismatch in the record with key \(start)"
                + " (first 48 bytes, hexadecimal)")
    }

    private func error(_ code: Int32, _ what: String) -> DatabaseError {
        Self.error(code, what, path)
    }

    private static func error(_ code: Int32, _ what: String, _ path: String) -> DatabaseError {
        guard code != MDB_VERSION_MISMATCH else {
            return DatabaseError(
                .newer,
                "\(path)/data.mdb was written with another version of LMDB than"
                    + " \(Product.version) uses: install the version that wrote it. The disk is not"
                    + " at fault.")
        }
        // LMDB reports a write that a full disk cut short as EIO, like a broken disk. Writing everything again is safe
        // after either: the root is changed last, and once that has failed LMDB accepts no more writes.
        let code = code == EIO && FileSystemSize.lacks(nearlyFullBytes, at: path) ? ENOSPC : code
        let text = "\(what) \(path): \(String(cString: mdb_strerror(code)))"
        guard code != MDB_MAP_FULL else { return DatabaseError(StorageFault.full, text) }
        guard code == MDB_READERS_FULL else {
            return DatabaseError(StorageFault(errno: code), text)
        }
        // Transactions of readers are bounded by the options, not by the disk.
        var error = DatabaseError(.exhausted, text)
        error.code = .overloaded
        return error
    }

    /// The free space below which an I/O error counts as a full disk. It exceeds the reserve that a node frees when its
    /// disk fills, which may have happened since the failed write.
    private static let nearlyFullBytes: UInt64 = 128 << 20

    private static func open(
        _ path: String, _ mapBytes: Int, _ snapshotsMax: Int
    ) throws(DatabaseError) -> (OpaquePointer, MDB_dbi, map: OpaquePointer) {
        var created: OpaquePointer?
        var code = mdb_env_create(&created)
        guard code == 0, let environment = created else { throw error(code, "open", path) }
        code = mdb_env_set_mapsize(environment, mapBytes)
        // One more than the snapshots: the owner's transaction.
        if code == 0 { code = mdb_env_set_maxreaders(environment, UInt32(snapshotsMax + 1)) }
        if code == 0 {
            code = mdb_env_open(environment, path, UInt32(MDB_NOTLS | MDB_NORDAHEAD), 0o640)
        }
        // Slots of processes that died are taken back, so that they pin no pages.
        if code == 0 { code = mdb_reader_check(environment, nil) }
        var transaction: OpaquePointer?
        var database: MDB_dbi = 0
        if code == 0 { code = mdb_txn_begin(environment, nil, 0, &transaction) }
        if code == 0 {
            code = mdb_dbi_open(transaction, nil, 0, &database)
            if code == 0 { code = mdb_txn_commit(transaction) } else { mdb_txn_abort(transaction) }
        }
        if code == 0, Int(mdb_env_get_maxkeysize(environment)) != Bucket.nameBytes {
            code = MDB_INCOMPATIBLE
        }
        guard code == 0 else {
            mdb_env_close(environment)
            throw error(code, "open", path)
        }
        guard !TreeFile(environment).isTruncated() else {
            mdb_env_close(environment)
            throw DatabaseError(
                .damaged,
                "cannot open \(path): data.mdb is truncated (shorter than the B-tree it contains)")
        }
        var map: OpaquePointer?
        code = rangekeeper_tree_map_open(UnsafeMutableRawPointer(environment), &map)
        guard let map else {
            mdb_env_close(environment)
            throw error(code, "open", path)
        }
        return (environment, database, map)
    }
}

extension MDB_val {
    init(_ bytes: UnsafeRawBufferPointer) {
        self.init(
            mv_size: bytes.count, mv_data: UnsafeMutableRawPointer(mutating: bytes.baseAddress))
    }

    var bytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: mv_data, count: mv_size) }
}
