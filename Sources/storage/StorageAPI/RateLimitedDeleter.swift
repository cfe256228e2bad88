import Glibc
import KVBase
import Synchronization
import Threads

/// Deletes large files without stalling the log's syncs: it removes the name at once, and frees the blocks in steps on
/// its own thread. Freeing 64 MiB at once can occupy a device for 50 ms or more, above all with discards.
public final class RateLimitedDeleter: Sendable {
    /// How much larger a deletion step is than a write step, since freeing blocks costs the device
    /// less than writing them.
    private static let stepFactor = 4
    /// `F_SETSIG` and `F_SETLEASE`, which Swift's Glibc module hides.
    private static let (setSignal, setLease): (Int32, Int32) = (10, 1_024)

    private let pacer: WriteRateLimiter
    private let thread: WorkerThread
    private let pendingMax: Int
    /// The number of unlinked files that wait for the thread. Each holds a descriptor.
    private let pending = Atomic<Int>(0)
    private let isClosing = Atomic<Bool>(false)

    public init(_ pacer: WriteRateLimiter, threadName: String, descriptorsMax: Int)
        throws(DatabaseError)
    {
        self.pacer = pacer
        pendingMax = descriptorsMax
        thread = try WorkerThread(name: threadName)
    }

    /// Unlinks a file, frees its blocks gradually, and returns true. Returns false if it has done nothing, as when no
    /// rate limit is set or too many files are pending; the caller must then delete the file. After a crash, the file
    /// system frees the remaining blocks.
    public func delete(_ path: String) -> Bool {
        guard pacer.stepBytes != nil, pending.load(ordering: .relaxed) < pendingMax else {
            return false
        }
        let file = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        guard unlink(path) == 0 else {
            Glibc.close(file)
            return false
        }
        pending.add(1, ordering: .relaxed)
        thread.submit { [self] in
            // A hard link or an open descriptor, for example of a file-level backup, must keep the contents.
            if Self.isLastReference(file) { truncateInSteps(file) }
            Glibc.close(file)
            pending.subtract(1, ordering: .relaxed)
        }
        return true
    }

    /// Frees the blocks of all pending files at once, and ends the thread. No call of `delete` may follow.
    public func close() {
        isClosing.store(true, ordering: .relaxed)
        thread.finish()
    }

    /// Returns whether no other link or descriptor refers to the file. It tests that by taking a write lease, which the
    /// kernel grants only on a file that is not open elsewhere. Breaking a lease sends a signal, so it selects SIGURG,
    /// which is ignored by default.
    private static func isLastReference(_ file: Int32) -> Bool {
        var status = stat()
        guard fstat(file, &status) == 0, status.st_nlink == 0, fcntl(file, setSignal, SIGURG) == 0,
            fcntl(file, setLease, F_WRLCK) == 0
        else { return false }
        _ = fcntl(file, setLease, F_UNLCK)
        return true
    }

    /// Shrinks the file step by step. It may stop early, since closing the file frees the rest.
    private func truncateInSteps(_ file: Int32) {
        var size = lseek(file, 0, SEEK_END)
        while !isClosing.load(ordering: .relaxed), let step = pacer.stepBytes {
            size -= step * Self.stepFactor
            let began = ContinuousClock.now
            guard size > 0, ftruncate(file, size) == 0, fdatasync(file) == 0 else { return }
            pacer.rest(afterSyncing: step, in: began.duration(to: .now))
        }
    }
}
