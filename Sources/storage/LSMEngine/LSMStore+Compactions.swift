// Defers compactions while files arrive quickly, so that each compaction merges more of them.

import CRocksDB
import Glibc
import KVBase
import StorageAPI
import Synchronization
import Threads

extension LSMStore {
    /// Starts to defer compactions if `LSMEngine.expectSlices` was called recently. Call before adding a table file,
    /// which could otherwise start a compaction.
    func deferCompactionsIfSlicesAreExpected() throws(DatabaseError) {
        guard expectsSlices, !defersForSlices.load(ordering: .relaxed) else { return }
        try didCheckpoint(bytes: 0)
    }

    private var expectsSlices: Bool { Instant.monotonic < slicesExpectedUntil.withLock { $0 } }

    func didCheckpoint(bytes: Int) throws(DatabaseError) {
        resample()
        let bounds = options.deferral
        let isTransfer = expectsSlices
        let isHeavy =
            bytes >= bounds.checkpointBytesMin
            && property("rocksdb.live-sst-files-size") >= bounds.storeBytesMin
        let defers =
            (isTransfer || isHeavy)
            && (FileSystemSize(at: path)?.freeBytes ?? 0) >= bounds.freeBytesMin && !isCacheCrowded
        guard defers || defersCompactions.load(ordering: .relaxed) else { return }
        // A compaction ends by the settings that it began with, so the next checkpoint has to set them again.
        let mayBeUndone = property("rocksdb.num-running-compactions") > 0
        // The smaller figures are RocksDB's own, with which it is opened.
        try set([
            "level0_file_num_compaction_trigger": !defers ? 4 : isTransfer ? 24 : 16,
            "max_bytes_for_level_base": (defers ? 384 : 256) << 20,
        ])
        defersForSlices.store(defers && isTransfer && !mayBeUndone, ordering: .relaxed)
        defersCompactions.store(defers || mayBeUndone, ordering: .relaxed)
    }

    /// Whether pinned blocks fill more than half of the block cache. The indexes and filters of files that wait for
    /// compaction cannot be evicted, and they are large if keys are long.
    private var isCacheCrowded: Bool {
        property("rocksdb.block-cache-pinned-usage") > property("rocksdb.block-cache-capacity") / 2
    }

    func set(_ settings: KeyValuePairs<String, Int>) throws(DatabaseError) {
        let names: [UnsafePointer<CChar>?] = settings.map { UnsafePointer(strdup($0.key)) }
        let values: [UnsafePointer<CChar>?] = settings.map { UnsafePointer(strdup("\($0.value)")) }
        defer { for text in names + values { free(UnsafeMutablePointer(mutating: text)) } }
        try waitingForResources { () throws(DatabaseError) in
            try Self.checked("change settings of", path) {
                rocksdb_set_options(database, Int32(settings.count), names, values, &$0)
            }
        }
    }
}
