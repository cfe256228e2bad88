// Reads what an overlaid engine can find quickly: recent writes, cached records, and the store
// while its look-ups are fast.

import KVBase
import StorageAPI
import Threads

final class OverlaidQuickReader: QuickReader {
    /// The longest average time of a lookup, with `slack` added to their total, for which this reader keeps using the
    /// on-disk store. Beyond it, lookups are left to the engine's owner thread, which thereby learns to read ahead.
    static let lookUpMax = Nanoseconds.microseconds(5)
    static let slack = Nanoseconds.microseconds(50)

    private let recent: RecentLayers
    private let cache: RecordCache?
    private let store: (any BaseState)?
    @exclusivity(unchecked) private var credit = slack
    @exclusivity(unchecked) private var hits: UInt64 = 0

    /// Creates a reader of `recent`, `cache` and, if it is not nil, `store`, which must be a snapshot that was taken
    /// after `recent`.
    init(_ recent: RecentLayers, _ cache: RecordCache?, _ store: (any BaseState)?) {
        (self.recent, self.cache, self.store) = (recent, cache, store)
    }

    deinit {
        cache?.count(hits: hits)
        store?.release()
    }

    func get(_ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> Bool) -> Bool {
        switch recent.find(HashedKey(key)) {
        case .value(let value): return body(value)
        case .deleted: return body(nil)
        case .unknown: break
        }
        if let value = cache?.peek(key) {
            guard body(value) else { return false }
            hits += 1
            return true
        }
        guard let store, credit > .zero else { return false }
        let began = Instant.monotonic
        defer { credit = credit + Self.lookUpMax - (.monotonic - began) }
        return (try? store.get(key, body)) ?? false
    }
}
