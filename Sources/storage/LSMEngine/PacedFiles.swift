import CRocksDBExtras
import KVBase
import StorageAPI

/// Rate-limits RocksDB's writes and deletions of table files, through callbacks that run on any
/// thread.
final class PacedFiles: Sendable {
    private let pacers: LSMRateLimiters
    /// Deletes files in the background. RocksDB deletes a file on the last thread that releases it, which may be the
    /// event loop.
    private let deleter: RateLimitedDeleter

    init(_ pacers: LSMRateLimiters, descriptorsMax: Int) throws(DatabaseError) {
        self.pacers = pacers
        deleter = try RateLimitedDeleter(
            pacers.compactions, threadName: "lsm-delete", descriptorsMax: descriptorsMax)
    }

    /// Installs the rate-limiting callbacks in `patience`, the C shim's handle for the database. The caller must keep
    /// this object alive until the database is closed.
    func attach(to patience: OpaquePointer) {
        let calls = rangekeeper_pacing(
            context: Unmanaged.passUnretained(self).toOpaque(),
            pacer_of: { context, path, isCompaction in
                let files: PacedFiles = object(at: context)
                return files.pacer(of: String(cString: path!), isCompaction: isCompaction != 0)
                    .map { Unmanaged.passUnretained($0).toOpaque() }
            },
            step_bytes: { pacer in (object(at: pacer) as WriteRateLimiter).stepBytes ?? 0 },
            did_sync: { pacer, bytes, nanoseconds, cpuNanoseconds in
                (object(at: pacer) as WriteRateLimiter)
                    .rest(
                        afterSyncing: bytes, in: .nanoseconds(nanoseconds),
                        computing: .nanoseconds(cpuNanoseconds))
            },
            unlink_table: { context, path in
                (object(at: context) as PacedFiles).deleter.delete(String(cString: path!)) ? 1 : 0
            })
        rangekeeper_pace_files(patience, calls)
    }

    /// Frees the blocks of all deleted files at once, without the rate limit. Call after the database is closed.
    func close() { deleter.close() }

    /// Returns the rate limiter for writes to the table file at `path`. Returns nil for other files, such as the
    /// manifest, which are small and which writers wait for.
    private func pacer(of path: String, isCompaction: Bool) -> WriteRateLimiter? {
        guard path.hasSuffix(".sst") || path.hasSuffix("/" + LSMStore.unfinishedName) else {
            return nil
        }
        return isCompaction ? pacers.compactions : pacers.tableFiles
    }
}

private func object<Object: AnyObject>(at address: UnsafeMutableRawPointer?) -> Object {
    Unmanaged<Object>.fromOpaque(address!).takeUnretainedValue()
}
