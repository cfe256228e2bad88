// The storage behind one data directory: its file system, its log and its engines.

import BTreeEngine
import Glibc
import KVBase
import LSMEngine
import NodeCore
import ReplicatedLog
import StorageAPI
import Threads

struct DiskStorage {
    struct Request {
        var index: Int
        var path: String
        /// Whether the directory has held data before, so that finding none is an error.
        var expectExisting: Bool
        var readers: Helpers?
    }

    /// Reports the progress of the log's replay, in bytes.
    typealias Progress = (_ done: UInt64, _ total: UInt64) -> Void

    /// The least memory for a B+ tree's unwritten changes. It holds two of the largest log entries.
    private static let treeOverlayBytesMin = 2 * Limits.frameBytesMax

    var volume: any Volume
    var lsm: any StorageEngine
    var btree: any StorageEngine
    var log: any DiskLog
    /// The state of each group that the log held when it was opened.
    var recovered: [RecoveredGroup]
    /// The pacers of the engines' writes; nil in a simulation, where no thread may sleep.
    var pacers: DiskPacers?

    /// Opens the files of one of the node's `diskCount` data directories; blocking. `memoryBytes` is the memory
    /// that the process may use.
    static func open(
        _ request: Request, cache: LSMCache, recordCacheBytes: Int, diskCount: Int,
        memoryBytes: UInt64, progress: Progress
    ) throws(DatabaseError) -> DiskStorage {
        let (path, readers) = (request.path, request.readers)
        let volume = try DirectoryVolume(path: path)
        // Opening needs a little free space.
        if volume.lacks(DiskSpace.reserveBytesMax / 4) { volume.removeFirstReserve() }
        if volume.lacks(1 << 20) { volume.removeReserves() }
        let pacers = try DiskPacers()
        var isOpen = false
        defer { if !isOpen { pacers.logDeleter.close() } }
        var lsmOptions = LSMOptions()
        lsmOptions.expectExisting = request.expectExisting
        lsmOptions.cache = cache
        lsmOptions.recordCacheBytes = recordCacheBytes
        lsmOptions.rateLimiters = LSMRateLimiters(
            tableFiles: pacers.tableFiles, compactions: pacers.compactions)
        lsmOptions.samplesStatistics = true
        var descriptors = rlimit()
        if getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &descriptors) == 0 {
            lsmOptions.openFilesMax = LSMOptions.openFilesMax(
                descriptorLimit: UInt64(descriptors.rlim_cur), engines: diskCount)
        }
        let lsm = try LSMEngine(path: "\(path)/lsm", options: lsmOptions, readers: readers)
        var btreeOptions = BTreeOptions()
        btreeOptions.expectExisting = request.expectExisting
        // These are outside the node's budget, so a small node has less of both.
        btreeOptions.overlayBytesMax = min(
            btreeOptions.overlayBytesMax,
            max(Self.treeOverlayBytesMin, Int(clamping: memoryBytes / 16) / diskCount))
        btreeOptions.transactionBytesMax = min(
            btreeOptions.transactionBytesMax, btreeOptions.overlayBytesMax / 4)
        btreeOptions.rateLimiter = pacers.tree
        let btree = try BTreeEngine(path: "\(path)/btree", options: btreeOptions, readers: readers)
        var logOptions = LogOptions()
        logOptions.expectExisting = request.expectExisting
        logOptions.waitsForSpace = true
        logOptions.operations.remove = { [deleter = pacers.logDeleter] path in
            deleter.delete(path) ? 0 : FileOperations.system.remove(path)
        }
        let (log, recovered) = try ReplicatedLog.open(
            directory: "\(path)/log", options: logOptions, progress: progress)
        isOpen = true
        return DiskStorage(
            volume: volume, lsm: lsm, btree: btree, log: log, recovered: recovered, pacers: pacers)
    }
}
