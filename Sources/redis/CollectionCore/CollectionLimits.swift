// The bounds of collections, and their errors.

import KVBase

public enum CollectionLimits {
    /// The most bytes in a member or field name. It may become a key in a branch page, which must hold several keys.
    public static let memberBytesMax = 256 << 10
    /// The most bytes in a list element or a stream entry, which must fit into one page.
    public static let elementBytesMax = 1_000_000
    /// The most bytes in a hash field's name and value together.
    public static let fieldBytesMax = Limits.valueBytesMax + (60 << 10)
    /// The most bytes in the name of a consumer group or consumer. Each pending entry repeats these names.
    public static let groupNameBytesMax = 1 << 10
    /// The most elements in a collection, since a branch counts them in 4 bytes.
    public static let elementsMax = Int(UInt32.max)
    /// A hash whose record would exceed this size becomes a `PagedHash`. Database 0 uses `Limits.smallHashBytes`.
    public static let inlineHashBytesMax = 4 << 10
    /// The most fields that one page of an ordered scan visits. Each costs a lookup on the leader's event loop.
    public static let orderedPageFieldsMax = 1_000
    /// A collection with at most this many elements is returned whole by a single scan call.
    public static let wholeScanElementsMax = 128

    public static func check(member count: Int) throws(DatabaseError) {
        guard count > memberBytesMax else { return }
        throw DatabaseError(
            .tooLarge,
            "member or field too large: \(count) bytes, at most \(memberBytesMax) are allowed")
    }

    static func check(groupName count: Int) throws(DatabaseError) {
        guard count > groupNameBytesMax else { return }
        throw DatabaseError(
            .tooLarge,
            "group or consumer name too large: \(count) bytes, at most \(groupNameBytesMax) are allowed"
        )
    }

    public static func check(element count: Int) throws(DatabaseError) {
        try check(element: count, limit: elementBytesMax)
    }

    /// Throws if a field or its value is too large.
    public static func check(field: Int, value: Int) throws(DatabaseError) {
        try check(member: field)
        try check(element: field + value, limit: fieldBytesMax)
    }

    private static func check(element count: Int, limit: Int) throws(DatabaseError) {
        guard count > limit else { return }
        throw DatabaseError(
            .tooLarge, "element too large: \(count) bytes, at most \(limit) are allowed")
    }
}

extension DatabaseError {
    static func corruptCollection(_ reason: String) -> DatabaseError {
        DatabaseError(.malformed, "corrupt collection: \(reason)")
    }
}
