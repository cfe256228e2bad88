// A state of a `SimulatedStore`, as the production overlay reads it.

import KVBase
import StorageOverlay

final class MemoryState: BaseState {
    private let records: SortedMap
    private let tombstones: SortedMap

    /// A scan with a limit on deleted records gives up at each of the `tombstones`.
    init(_ records: SortedMap, tombstones: SortedMap) {
        self.records = records
        self.tombstones = tombstones
    }

    func get<R>(_ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R) -> R {
        records.get(key, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try body(
            MemoryCursor(records, tombstones: deletedMax < .max ? tombstones : SortedMap(), to: to))
    }

    func release() {}
}

/// The bytes that it lends stay valid because it holds the map, which is immutable.
private final class MemoryCursor: BaseCursor {
    private let records: SortedMap
    private var position: SortedMap.Position
    private let tombstones: SortedMap
    private let end: UnsafeRawBufferPointer?
    /// The first tombstone since the last seek.
    private var limit: Bytes?

    init(_ records: SortedMap, tombstones: SortedMap, to end: UnsafeRawBufferPointer?) {
        self.tombstones = tombstones
        self.end = end
        self.records = records
        position = records.startPosition
    }

    var isValid: Bool { !records.isEnd(position) && stop == nil }
    var key: UnsafeRawBufferPointer { records.withEntry(at: position) { key, _ in key } }
    var value: UnsafeRawBufferPointer { records.withEntry(at: position) { _, value in value } }
    var deletedCount: Int { 0 }

    var stop: Bytes? {
        guard let limit else { return nil }
        let isPassed =
            records.isEnd(position) || limit.withUnsafeBytes { compareBytes($0, key) < 0 }
        return isPassed ? limit : nil
    }

    func seek(_ from: UnsafeRawBufferPointer) {
        position = records.lowerBound(from)
        limit = nil
        tombstones.scan(from: from, to: end) { key, _ in
            if records.get(key, { $0 == nil }) { limit = Bytes(key) }
            return limit == nil
        }
    }

    func next() { position = records.next(position) }
}
