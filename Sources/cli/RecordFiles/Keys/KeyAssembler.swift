// Joins the pages in which a value is read into the parts in which it is written.

import KVBase

public struct KeyAssembler {
    private var part: KeyEntry
    private var byteCount = 0
    /// The field names in the current part of a hash. HSCAN may repeat a field, and a line of a key file must not.
    private var names: Set<Bytes> = []
    private var isFirst = true
    /// The highest ID in all parts of a stream.
    private var highestID = StreamItem.ID.zero
    private var entryCount: UInt64 = 0

    public init(key: Bytes, _ type: KeyType, expires: UInt64?) {
        part = KeyEntry(key: key, KeyEntry.Content(empty: type), expires: expires)
    }

    /// Adds a page of elements, which must have the key's type. A large key is split into parts: if the current part
    /// was already full, returns it and starts the next part with `page`. Otherwise returns nil.
    public mutating func add(_ page: KeyEntry.Content) -> KeyEntry? {
        guard page.count > 0 else { return nil }
        let full = takeIfFull()
        byteCount += page.byteCount
        switch (part.content, page) {
        case (.string, .string): part.content = page
        case (.hash(let old), .hash(let new)):
            part.content = .hash(old + new.filter { names.insert($0.name).inserted })
        case (.list(let old), .list(let new)): part.content = .list(old + new)
        case (.set(let old), .set(let new)): part.content = .set(old + new)
        case (.sortedSet(let old), .sortedSet(let new)): part.content = .sortedSet(old + new)
        case (.stream(let old, _), .stream(let new, _)):
            part.content = .stream(old + new)
            highestID = new.last?.id ?? highestID
            entryCount += UInt64(new.count)
        default: preconditionFailure("internal error: a page has another type than its key")
        }
        return full
    }

    /// Adds a stream's consumer group, or a portion of one, to the current part of the key. If that part was already
    /// full, returns it and starts the next part with `group`. Otherwise returns nil.
    public mutating func add(_ group: StreamGroup) -> KeyEntry? {
        let full = takeIfFull()
        part.groups.append(group)
        return full
    }

    /// Returns the key's last part, or nil if the key has no elements and is not a stream. For a stream, the part
    /// includes `history`, with its last ID and entry count raised to cover entries that were added after `history` was
    /// read.
    public func finish(history: StreamHistory? = nil) -> KeyEntry? {
        guard case .stream(let items, _) = part.content else {
            return isFirst && part.content.count == 0 ? nil : part
        }
        let current = history.map { history in
            StreamHistory(
                lastID: max(history.lastID, highestID),
                greatestDeletedID: history.greatestDeletedID,
                entriesAdded: history.entriesAdded.map { max($0, entryCount) })
        }
        var last = part
        last.content = .stream(items, history: current)
        return last
    }

    private mutating func takeIfFull() -> KeyEntry? {
        guard isFull else { return nil }
        let empty = KeyEntry.Content(empty: part.content.type)
        var full = exchange(&part, with: KeyEntry(key: part.key, empty, expires: part.expires))
        full.hasMore = true
        (byteCount, names, isFirst) = (0, [], false)
        return full
    }

    private var isFull: Bool {
        // A hash that fits one record stays on one line, which earlier releases can read.
        guard part.content.isCollection else { return byteCount > Limits.valueBytesMax }
        let count = part.groups.reduce(part.content.count) { $0 + $1.count }
        return count >= CollectionWrites.chunkElementsMax
            || byteCount >= KeyWrites.chunkBytesMax
    }
}

extension KeyEntry.Content {
    /// The pages in which a whole value is added to a `KeyAssembler`, which divides keys only between pages.
    public var pages: [KeyEntry.Content] {
        func divide<Element>(_ elements: [Element], bytes: (Element) -> Int) -> [[Element]] {
            var (pages, byteCount) = ([[Element]](), 0)
            for element in elements {
                if pages.last?.count ?? .max >= CollectionWrites.chunkElementsMax
                    || byteCount >= KeyWrites.chunkBytesMax
                {
                    pages.append([])
                    byteCount = 0
                }
                pages[pages.count - 1].append(element)
                byteCount += bytes(element)
            }
            return pages
        }
        switch self {
        case .string, .table: return [self]
        case .hash(let fields):
            return divide(fields) { $0.name.count + $0.value.count }.map { .hash($0) }
        case .list(let elements): return divide(elements, bytes: \.count).map { .list($0) }
        case .set(let members): return divide(members, bytes: \.count).map { .set($0) }
        case .sortedSet(let members):
            return divide(members, bytes: \.member.count).map { .sortedSet($0) }
        case .stream(let items, _): return divide(items, bytes: \.byteCount).map { .stream($0) }
        }
    }
}
