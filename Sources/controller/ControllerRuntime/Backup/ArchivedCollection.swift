import CollectionCore
import KVBase
import RecordFiles
import ValueCore

/// Converts a stored collection, step by step, into the entries of a key file (the export format for Redis keys).
struct ArchivedCollection {
    /// A step stops reading elements once it has this many bytes, or `CollectionWrites.chunkElementsMax` elements.
    private static let stepBytes = 256 << 10

    let key: Bytes
    private(set) var isAtEnd = false
    private let contents: CollectionContents
    private var groups: ArchivedGroups?
    private var parts: KeyAssembler

    /// Prepares to read the collection at `key`, whose pages are in `store`. `value.kind.isCollection` must be true.
    init(_ value: NewValue, key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        guard let contents = try CollectionContents(value, key: key, in: store),
            let type = KeyType(rawValue: "\(value.kind.typeName)")
        else { preconditionFailure("internal error: a \(value.kind) is not a collection") }
        self.key = key
        self.contents = contents
        let deadline = try value.withStored { (value) throws(DatabaseError) in
            try value.ownDeadline()
        }
        parts = KeyAssembler(key: key, type, expires: deadline.finite)
        if case .stream(_, _, let stored) = contents { groups = try ArchivedGroups(stored) }
    }

    /// Reads the next elements, and returns an entry of the key file if they complete one, or else nil. `isAtEnd` tells
    /// whether more remain. `withStreamCounters` also exports a stream's greatest deleted ID and count of added
    /// entries.
    mutating func advance(withStreamCounters: Bool) throws(DatabaseError) -> KeyEntry? {
        let page = try nextPage()
        guard page.count == 0 else { return parts.add(page) }
        if let group = try groups?.next() { return parts.add(group) }
        isAtEnd = true
        guard case .stream(_, let stored, _) = contents else { return parts.finish() }
        var history = StreamHistory(lastID: StreamItem.ID(stored.lastID))
        if withStreamCounters {
            history.greatestDeletedID = StreamItem.ID(stored.greatestDeletedID)
            history.entriesAdded = stored.entriesAdded
        }
        return parts.finish(history: history)
    }

    private func nextPage() throws(DatabaseError) -> KeyEntry.Content {
        switch contents {
        case .list(let elements):
            return .list(try Self.readStep(elements) { $0.count }.map { Bytes($0) })
        case .set(let members):
            return .set(try Self.readStep(members) { $0.count }.map { Bytes($0) })
        case .sortedSet(let members):
            return .sortedSet(
                try Self.readStep(members) { $0.member.count }.map {
                    (element) throws(DatabaseError) in
                    guard let score = Double(element.score.text) else {
                        throw DatabaseError(.malformed, "invalid score \(element.score.text)")
                    }
                    return KeyEntry.ScoredMember(member: Bytes(element.member), score: score)
                })
        case .hash(let fields):
            return .hash(
                try Self.readStep(fields) { $0.name.count + $0.value.count }.map {
                    KeyEntry.Field(
                        name: Bytes($0.name), value: Bytes($0.value), expires: $0.deadline.finite)
                })
        case .stream(let entries, _, _):
            return .stream(
                try Self.readStep(entries) { $0.items.reduce(0) { $0 + $1.count } }.map(Self.item))
        }
    }

    private static func item(_ entry: StreamEntry) -> StreamItem {
        let fields = stride(from: 0, to: entry.items.count - 1, by: 2).map {
            KeyEntry.Field(name: Bytes(entry.items[$0]), value: Bytes(entry.items[$0 + 1]))
        }
        return StreamItem(id: StreamItem.ID(entry.id), fields: fields)
    }

    private static func readStep<Element>(
        _ elements: Elements<Element>, size: (Element) -> Int
    ) throws(DatabaseError) -> [Element] {
        var (taken, byteCount) = ([Element](), 0)
        while taken.count < CollectionWrites.chunkElementsMax, byteCount < stepBytes,
            let element = try elements.next()
        {
            taken.append(element)
            byteCount += size(element)
        }
        return taken
    }
}
