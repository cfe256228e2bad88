import CollectionCore
import KVBase
import ShardCore
import ValueCore

/// Pages of collections as of a recovery point, held in memory as a read-only store. A backup can be read only in key
/// order, whereas a collection's tree visits its pages in any order.
final class ArchivedPages: RecordStore {
    /// The memory that each page takes beyond its content: a dictionary entry and an array.
    private static let overheadBytes = 80

    let now: Timestamp
    let allowsPages = true
    /// The range of routed keys whose pages this store holds once it is loaded.
    let range: KeyRange
    /// The ID of the only collection whose pages are loaded, or nil for all collections in `range`.
    let owner: UInt64?
    private(set) var byteCount = 0
    private var pages: [PageID: Bytes] = [:]

    /// Creates an empty store for the pages of the collection `owner` at `key`, or, without `owner`, for all pages in
    /// the virtual range of `key`.
    init(of owner: UInt64?, key: Bytes, in partitioning: Partitioning, at time: Timestamp) {
        let slot = partitioning.usesSlots ? key.withUnsafeBytes { HashSlot.of($0) } : 0
        func routed(_ number: UInt32) -> Bytes {
            ReservedKey.page(number, of: owner ?? 0, slot: slot).withUnsafeBytes {
                partitioning.routedKey($0)
            }
        }
        if owner != nil {
            range = KeyRange(start: routed(0), end: routed(.max) + [0])
        } else {
            let (prefix, all) = (
                Bytes(routed(0).prefix(partitioning.prefixByteCount)), ReservedKey.range
            )
            range = KeyRange(start: prefix + all.start, end: all.end.map { prefix + $0 })
        }
        self.owner = owner
        now = time
    }

    /// Adds the record if it is a collection page, and ignores other records, such as scripts. `key` must not include
    /// the virtual range prefix.
    func add(_ value: StoredValue, key: Bytes) {
        guard value.kind == .page, let page = key.withUnsafeBytes({ ReservedKey.parsePage($0) })
        else { return }
        pages[PageID(owner: page.owner, number: page.number)] = Bytes(value.content)
        byteCount += value.content.count + Self.overheadBytes
    }

    func page(_ page: PageID, of key: Bytes) -> Bytes? { pages[page] }

    /// Returns zero, because exported keys have no sequencers.
    func nextSequencer() -> Sequencer { .zero }
    func sequencer(of key: Bytes) -> Sequencer { .zero }

    // Iterating over a collection needs none of these.

    func value(of key: Bytes) throws(DatabaseError) -> NewValue? { throw Self.misuse }

    func setValue(_ value: NewValue?, of key: Bytes) throws(DatabaseError) { throw Self.misuse }

    func setPage(_ page: PageID, of key: Bytes, to content: Bytes?) throws(DatabaseError) {
        throw Self.misuse
    }

    func nextRandom() -> UInt64 { 0 }

    private static let misuse = DatabaseError(
        .refused, "internal error: a backup serves only reads of pages")
}
