// Paces the writes and deletions of RocksDB's table files.

import CRocksDBExtras
import Glibc
import KVBase
import StorageAPI
import Synchronization
import Threads

/// Answers the calls of `rangekeeper_pacing`, on any thread.
final class PacedFiles: Sendable {
    /// Freeing blocks costs the device less than writing them.
    private static let truncationStepFactor = 4

    private let pacers: LSMPacers
    /// Whoever releases a file last deletes it, and that may be the event loop.
    private let truncator: WorkerThread
    private let pendingMax: Int
    /// Unlinked files that wait for the truncator. Each holds a descriptor.
    private let pending = Atomic<Int>(0)
    private let isClosing = Atomic<Bool>(false)

    init(_ pacers: LSMPacers, descriptorsMax: Int) throws(DatabaseError) {
        self.pacers = pacers
        pendingMax = descriptorsMax
        truncator = try WorkerThread(name: "lsm-delete")
    }

    /// The caller keeps this object until the database is closed.
    func attach(to patience: OpaquePointer) {
        let calls = rangekeeper_pacing(
            context: Unmanaged.passUnretained(self).toOpaque(),
            pacer_of: { context, path, isCompaction in
                let files: PacedFiles = object(at: context)
                return files.pacer(of: String(cString: path!), isCompaction: isCompaction != 0)
                    .map { Unmanaged.passUnretained($0).toOpaque() }
            },
            step_bytes: { pacer in (object(at: pacer) as WritePacer).stepBytes ?? 0 },
            did_sync: { pacer, bytes, nanoseconds in
                (object(at: pacer) as WritePacer)
                    .rest(afterSyncing: bytes, in: .nanoseconds(nanoseconds))
            },
            unlink_table: { context, path in
                (object(at: context) as PacedFiles).unlinkTable(String(cString: path!)) ? 1 : 0
            })
        rangekeeper_pace_files(patience, calls)
    }

    /// Frees the remaining files at once. To be called after the database is closed.
    func close() {
        isClosing.store(true, ordering: .relaxed)
        truncator.finish()
    }

    /// Other files, such as the manifest, are small, and writers wait for them.
    private func pacer(of path: String, isCompaction: Bool) -> WritePacer? {
        guard path.hasSuffix(".sst") || path.hasSuffix("/" + LSMStore.unfinishedName) else {
            return nil
        }
        return isCompaction ? pacers.compactions : pacers.tableFiles
    }

    /// Removes the name now, and frees the blocks in steps. After a crash the file system frees the rest.
    /// False if it has done nothing.
    func unlinkTable(_ path: String) -> Bool {
        guard pacers.compactions.stepBytes != nil, pending.load(ordering: .relaxed) < pendingMax
        else { return false }
        let file = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        guard unlink(path) == 0 else {
            Glibc.close(file)
            return false
        }
        pending.add(1, ordering: .relaxed)
        truncator.submit { [self] in
            // A hard link or an open descriptor, for example of a file-level backup, must keep the contents.
            if rangekeeper_is_last_reference(file) != 0 { truncateInSteps(file) }
            Glibc.close(file)
            pending.subtract(1, ordering: .relaxed)
        }
        return true
    }

    /// May stop early: closing the file frees the rest.
    private func truncateInSteps(_ file: Int32) {
        var size = lseek(file, 0, SEEK_END)
        while !isClosing.load(ordering: .relaxed), let step = pacers.compactions.stepBytes {
            size -= step * Self.truncationStepFactor
            let began = ContinuousClock.now
            guard size > 0, ftruncate(file, size) == 0, fdatasync(file) == 0 else { return }
            pacers.compactions.rest(afterSyncing: step, in: began.duration(to: .now))
        }
    }
}

private func object<Object: AnyObject>(at address: UnsafeMutableRawPointer?) -> Object {
    Unmanaged<Object>.fromOpaque(address!).takeUnretainedValue()
}
