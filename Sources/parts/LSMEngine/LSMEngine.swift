// The write-heavy engine: a log-structured merge tree under recent writes in memory.

import KVBase
import StorageAPI
import StorageOverlay

public final class LSMEngine: OverlaidEngine, @unchecked Sendable {
    let store: LSMStore

    /// Opens or creates the database in the directory `path`.
    public init(path: String, options: LSMOptions = LSMOptions()) throws(DatabaseError) {
        store = try LSMStore(path: path, options: options)
        super.init(
            above: store,
            OverlayBounds(bytesMax: options.overlayBytesMax, cacheBytes: options.recordCacheBytes))
    }
}
