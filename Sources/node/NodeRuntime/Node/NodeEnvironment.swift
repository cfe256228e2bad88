// What a node takes from the machine that it runs on. The simulator supplies its own.

import Daemon
import KVBase
import LSMEngine

struct NodeEnvironment {
    var processors: Int
    /// The memory that the process may use.
    var memoryBytes: UInt64
    var vitals: any VitalsSource
    var limits = NodeLimits()
    var observer: (any NodeObserver)?
    /// Opens the storage of one data directory. It blocks.
    var openDisk: (DiskStorage.Request, DiskStorage.Progress) throws(DatabaseError) -> DiskStorage

    static func system(_ settings: NodeSettings) -> NodeEnvironment {
        let recordCacheBytes = settings.cacheBytes / 4
        let cache = LSMCache(bytes: settings.cacheBytes - recordCacheBytes)
        let memoryBytes = ProcessLimits.memoryBytes()
        return NodeEnvironment(
            processors: ProcessLimits.processors(), memoryBytes: memoryBytes,
            vitals: VitalsProbe()
        ) { (request, progress) throws(DatabaseError) in
            try DiskStorage.open(
                request, cache: cache,
                recordCacheBytes: recordCacheBytes / settings.dataDirectories.count,
                diskCount: settings.dataDirectories.count, memoryBytes: memoryBytes,
                progress: progress)
        }
    }
}
