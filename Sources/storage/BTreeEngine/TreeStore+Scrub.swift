// Reading the tree at rest: first its file, for what the device cannot read any more, then every page
// and every record's checksum (docs/internals/scrub.md).

import CLMDB
import CLMDBExtras
import Glibc
import KVBase
import StorageAPI

extension TreeStore {
    private static let pieceBytes = 256 << 10

    public func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool {
        guard try readFile(rateLimiter) else { return false }
        var next: Bytes? = []
        while let name = next {
            guard rateLimiter.willRead(Self.pieceBytes) else { return false }
            let (bytes, last) = try tree.verify(behind: name, bytesMax: Self.pieceBytes)
            rateLimiter.didRead(bytes)
            next = last
        }
        return true
    }

    private func readFile(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool {
        let file = path + "/data.mdb"
        var descriptor = open(file, O_RDONLY | O_CLOEXEC | __O_DIRECT)
        if descriptor < 0, errno == EINVAL { descriptor = open(file, O_RDONLY | O_CLOEXEC) }
        guard descriptor >= 0 else { throw unreadable(file, errno) }
        defer { Glibc.close(descriptor) }
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: Self.pieceBytes, alignment: 4_096)
        defer { buffer.deallocate() }
        // The rest was never written, since the file may be as long as the map.
        let end = Int(tree.fileBytes)
        var offset = 0
        while offset < end {
            guard rateLimiter.willRead(buffer.count) else { return false }
            let count = pread(descriptor, buffer.baseAddress, buffer.count, off_t(offset))
            let code = errno
            rateLimiter.didRead(max(0, count))
            guard count >= 0 else { throw unreadable("\(file): offset \(offset)", code) }
            guard count > 0 else { break }
            offset += count
        }
        return true
    }

    private func unreadable(_ what: String, _ code: Int32) -> DatabaseError {
        DatabaseError(
            code == ENOENT ? .damaged : StorageFault(errno: code),
            "scrub \(what): \(String(cString: strerror(code)))")
    }
}

extension Tree {
    /// Verifies the pages and checksums of about `bytesMax` bytes of records after the LMDB key `name`. Returns the
    /// bytes checked and the last key, which is nil at the end of the tree. Each call has its own transaction, since a
    /// long transaction would keep freed pages from being reused.
    fileprivate func verify(
        behind name: Bytes, bytesMax: Int
    ) throws(DatabaseError) -> (bytes: Int, last: Bytes?) {
        let reader = try beginRead()
        defer { mdb_txn_abort(reader.transaction) }
        var cursor = PageCursor(reader.view, checksWholePath: true)
        try name.withRawBytes { (name) throws(DatabaseError) in
            try seek(&cursor, to: name)
            if cursor.record.exists, compareBytes(cursor.record.name, name) == 0 {
                try advance(&cursor)
            }
        }
        var bytes = 0
        while cursor.record.exists {
            let record = cursor.record
            guard Bucket.isWhole(try content(of: record), of: record.name) else {
                throw damage(in: record.name)
            }
            bytes += record.key_count + record.value_count
            guard bytes < bytesMax else { return (bytes, Bytes(record.name)) }
            try advance(&cursor)
        }
        return (bytes, nil)
    }
}
