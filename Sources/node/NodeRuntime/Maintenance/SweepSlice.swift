import KVBase
import NodeCore
import StorageAPI

/// One step of a sweep, which finds records to remove in a part of an engine, off the event loop.
struct SweepSlice: Sendable {
    struct Found: Sendable {
        /// The storage key.
        var key: Bytes
        /// The size of the whole record.
        var byteCount: Int
    }

    private(set) var found: [Found] = []
    /// The storage key at which the next step begins; nil at the end of the range.
    private(set) var next: Bytes?
    private(set) var work = SweepWork()
    private(set) var failure: DatabaseError?

    /// Scans `range` for the records that `isWanted` selects, until the cost of reading and removing them would use up
    /// `grant`. Releases the view afterwards. Blocks the calling thread.
    init(
        _ range: KeyRange, _ view: any EngineSnapshot, grant: IOGrant,
        isWanted: (StoredRecord) -> Bool
    ) {
        defer { view.release() }
        do throws(DatabaseError) {
            try view.scan(range) { key, value in
                guard work.cost < grant.bytes else {
                    next = Bytes(key)
                    return false
                }
                let byteCount = key.count + value.count
                work.bytes += byteCount
                if let record = StoredRecord(value), isWanted(record) {
                    found.append(Found(key: Bytes(key), byteCount: byteCount))
                    work.removals += 1
                }
                return true
            }
        } catch {
            failure = error
        }
    }
}
