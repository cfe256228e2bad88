import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import StorageAPI

/// Lists the keys of an unsharded database for a program. It merges the engine's records, those of the former owner
/// during a move, and the unapplied effects of earlier programs. Any thread that may read `engine` can use it.
struct ShardKeys {
    /// A key that an unapplied effect writes, or deletes if `entry` is nil.
    typealias Change = (key: Bytes, entry: KeyPage.Entry?)

    enum Outcome {
        case page(KeyPage)
        /// The former owner's keys at the start of this range must be fetched first.
        case missing(KeyRange)
    }

    /// A page ends after reading this many bytes of records.
    private static let readBytesMax = 1 << 20

    let engine: any EngineReader
    let store: StoreID
    /// The shard to list. It belongs to a RANGE table, so its keys and routed keys are the same.
    let owned: OwnedShard
    /// The changes that earlier programs have made but that are not applied yet, sorted by key.
    let unapplied: [Change]
    let former: FormerKeys
    /// Returns whether a table was dropped. A record may still reserve such a table's name, and is then left out of the
    /// listing.
    let isDropped: (TableID) -> Bool

    /// Returns a page of the first keys in `wanted`, as `ProgramHost.keys` does, or the range that must first be
    /// fetched from the former owner. The page ends where any of its three sources stops being known, or has supplied
    /// `limit` keys.
    func page(of wanted: KeyRange, limit: Int) throws(DatabaseError) -> Outcome {
        var range = wanted
        func end(at key: Bytes) { range = range.intersection(KeyRange(start: [], end: key)) }
        func page(_ entries: [KeyPage.Entry]) -> Outcome {
            .page(KeyPage(entries: entries, next: range.end == wanted.end ? nil : range.end))
        }
        let reserved = ReservedKey.range
        if reserved.contains(range.start) {
            end(at: reserved.end!)
            return page([])
        }
        if compareBytes(range.start, reserved.start) < 0 { end(at: reserved.start) }
        var fetched: ArraySlice<KeyVersion> = []
        if case .importing(_, _, let cursor?) = owned.phase {
            if compareBytes(range.start, cursor) < 0 {
                end(at: cursor)
            } else {
                guard let span = former.span(containing: range.start) else {
                    return .missing(range)
                }
                range = range.intersection(span.range)
                fetched = span.versions.elements(in: range, by: \.key)
            }
        }
        let changes = unapplied.elements(in: range, by: \.key)
        if let beyond = fetched.dropFirst(limit).first { end(at: beyond.key) }
        if let beyond = changes.dropFirst(limit).first { end(at: beyond.key) }
        let (own, next) = try versions(in: range, limit: limit)
        if let next { end(at: next) }
        let stored = Self.merge(own, fetched.elements(in: range, by: \.key), by: \.key) {
            $1.sequencer > $0.sequencer
        }
        let live = stored.map {
            (key: $0.key, entry: $0.claimant.map(isDropped) == true ? nil : $0.entry)
        }
        let merged = Self.merge(live, changes.elements(in: range, by: \.key), by: \.key) { _, _ in
            true
        }
        return page(merged.compactMap(\.entry))
    }

    /// Returns the keys and versions of up to `limit` of the engine's first records in `range`, including tombstones.
    /// `next` is the key at which to continue, or nil if the range is exhausted.
    private func versions(in range: KeyRange, limit: Int) throws(DatabaseError)
        -> (versions: [KeyVersion], next: Bytes?)
    {
        let prefix = StorageLayout.keyPrefixByteCount
        var (versions, readBytes, isDamaged) = ([KeyVersion](), 0, false)
        var next: Bytes?
        let stop = try engine.scan(
            StorageLayout.range(store, owned.shard.table, range), passing: ListMerge.deletedMax
        ) { key, value in
            guard versions.count < limit, readBytes < Self.readBytesMax else {
                next = Bytes(key[prefix...])
                return false
            }
            guard let record = StoredRecord(value) else {
                isDamaged = true
                return false
            }
            versions.append(KeyVersion(Bytes(key[prefix...]), record))
            readBytes += key.count + value.count
            return true
        }
        guard !isDamaged else { throw DatabaseError(.malformed, "a record is damaged") }
        return (versions, next ?? stop.map { $0[prefix...] + [0] })
    }

    /// Merges two sorted lists. Of two elements with the same key, the second is kept if `replaces` says so.
    private static func merge<Element>(
        _ first: [Element], _ second: ArraySlice<Element>, by key: (Element) -> Bytes,
        replaces: (Element, Element) -> Bool
    ) -> [Element] {
        guard !second.isEmpty else { return first }
        var (merged, rest) = ([Element](), second)
        for element in first {
            while let other = rest.first, compareBytes(key(other), key(element)) < 0 {
                merged.append(rest.removeFirst())
            }
            let same = rest.first.map(key) == key(element) ? rest.popFirst() : nil
            merged.append(same.flatMap { replaces(element, $0) ? $0 : nil } ?? element)
        }
        return merged + rest
    }
}
