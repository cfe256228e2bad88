// The bounds of collections, and their errors.

import KVBase

public enum CollectionLimits {
    /// Of a member or field. It can become a separator, and a branch page must hold several.
    public static let memberBytesMax = 256 << 10
    /// Of a list element, a field with its value, or a stream entry. It must fit into one page.
    public static let elementBytesMax = 1_000_000
    /// Branches count elements in 4 bytes.
    public static let elementsMax = Int(UInt32.max)
    /// A larger hash becomes a `PagedHash`.
    public static let inlineHashBytesMax = 4 << 10
    /// Each field of an ordered scan costs a lookup, so a longer page would hold the leader's event loop.
    public static let orderedPageFieldsMax = 1_000
    /// A scan returns a collection of at most this many elements in one call.
    public static let wholeScanElementsMax = 128

    public static func check(member count: Int) throws(DatabaseError) {
        guard count > memberBytesMax else { return }
        throw DatabaseError(
            .tooLarge,
            "member or field too large: \(count) bytes, at most \(memberBytesMax) are allowed")
    }

    public static func check(element count: Int) throws(DatabaseError) {
        guard count > elementBytesMax else { return }
        throw DatabaseError(
            .tooLarge, "element too large: \(count) bytes, at most \(elementBytesMax) are allowed")
    }
}

extension DatabaseError {
    static func corruptCollection(_ reason: String) -> DatabaseError {
        DatabaseError(.malformed, "corrupt collection: \(reason)")
    }
}
