// One element of a collection of any type, decoded from an entry of a leaf that may be damaged.

import KVBase
import ValueCore

public enum CollectionElement: Hashable, Sendable {
    case listElement(ByteSlice)
    case member(ByteSlice)
    case scoredMember(ScoredMember)
    /// A hash field, which may have expired.
    case field(HashField)
    case streamEntry(StreamEntry)
    /// A record of a consumer group, from the secondary tree of a stream.
    case groupRecord(GroupRecord)

    /// Decodes a leaf entry of the primary tree of a collection of `kind`. Nil if it is not valid for that kind.
    init?(_ entry: CountedTree.Entry, of kind: ValueKind) {
        let member = entry.key.dropFirst(MemberKey.hashBytes)
        var isMemberKey: Bool { MemberKey.of(member) == entry.key }
        switch kind {
        case .list where entry.key.isEmpty:
            self = .listElement(entry.value)
        case .set where entry.value.isEmpty && isMemberKey:
            self = .member(member)
        case .sortedSet where entry.value.count == 8 && isMemberKey:
            guard let score = try? StoredSortedSet.score(entry.value) else { return nil }
            self = .scoredMember(ScoredMember(member, score))
        case .pagedHash where isMemberKey:
            guard let field = try? PagedHash.decode(member, entry.value) else { return nil }
            self = .field(field)
        case .stream where entry.key.count == 16:
            guard let decoded = try? StreamEntry(entry) else { return nil }
            self = .streamEntry(decoded)
        default: return nil
        }
    }
}

/// Returns the content of a page, or nil if there is none. An error means that the storage failed, and is no evidence of
/// damage to the collection.
public typealias PageReader = (PageID) throws(DatabaseError) -> Bytes?

/// The page numbers that one traversal has visited, as a sparse bitmap of at most about 8 MiB.
///
/// Once the bitmap is full, after 262,144 to 16 million pages, a page is recorded only if its 64-bit word already
/// exists.
struct VisitedPages: Sendable {
    private static let wordsMax = 1 << 18

    private var words: [UInt32: UInt64] = [:]

    /// Records a page number, and returns false if it was recorded before.
    mutating func insert(_ number: UInt32) -> Bool {
        let (index, bit) = (number >> 6, UInt64(1) << (number & 63))
        let word = words[index] ?? 0
        if word != 0 || words.count < Self.wordsMax { words[index] = word | bit }
        return word & bit == 0
    }
}
