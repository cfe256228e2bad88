// A state of a `SimulatedStore`, as the production overlay reads it.

import KVBase
import StorageOverlay

final class MemoryState: BaseState {
    private let records: SortedMap

    init(_ records: SortedMap) { self.records = records }

    func get<R>(_ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> R) -> R {
        records.get(key, body)
    }

    func withCursor(
        to: UnsafeRawBufferPointer?, passing deletedMax: Int,
        _ body: (any BaseCursor) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        try body(MemoryCursor(records))
    }

    func release() {}
}

/// The bytes that it lends stay valid because it holds the map, which is immutable.
private final class MemoryCursor: BaseCursor {
    private let records: SortedMap
    private var position: SortedMap.Position

    init(_ records: SortedMap) {
        self.records = records
        position = records.startPosition
    }

    var isValid: Bool { !records.isEnd(position) }
    var key: UnsafeRawBufferPointer { records.withEntry(at: position) { key, _ in key } }
    var value: UnsafeRawBufferPointer { records.withEntry(at: position) { _, value in value } }
    var deletedCount: Int { 0 }
    var stop: Bytes? { nil }

    func seek(_ from: UnsafeRawBufferPointer) { position = records.lowerBound(from) }
    func next() { position = records.next(position) }
}
