import KVBase
import StorageAPI
import StorageOverlay
import Synchronization
import Threads

/// Keeps a flush that did not fit on the disk from being repeated while the memtable's size is unchanged and no space
/// was freed. Each attempt encodes the whole memtable, and meanwhile takes all free space from the log.
final class FlushRetries: Sendable {
    private struct Failure {
        var size: RecentSize
        var freeBytes: UInt64
        var time: Instant
        var error: DatabaseError
    }

    /// After this time the flush is tried in any case, because free space does not show a raised quota.
    private static let interval = Nanoseconds.seconds(5)

    private let last = Mutex<Failure?>(nil)

    /// Runs `flush`, which writes a memtable of `size` to the directory `path`. If a flush of the same size found the
    /// disk full within the last `interval`, and no space was freed since, it throws that error again without running
    /// `flush`.
    func attempt(
        _ size: RecentSize, in path: String, _ flush: () throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        var freeBytes: UInt64 { FileSystemSize(at: path)?.freeBytes ?? 0 }
        if let failure = last.withLock({ $0 }), failure.size == size,
            Instant.monotonic - failure.time < Self.interval, freeBytes <= failure.freeBytes
        {
            throw failure.error
        }
        last.withLock { $0 = nil }
        // Measured before the attempt, so that space which is freed during it counts as a change.
        let before = freeBytes
        do throws(DatabaseError) {
            try flush()
        } catch {
            if error.fault == .full {
                let failure = Failure(size: size, freeBytes: before, time: .monotonic, error: error)
                last.withLock { $0 = failure }
            }
            throw error
        }
    }
}
