import KVBase

/// The decoded fields of an inline hash. It must not outlive the value that it was made from.
public struct InlineFields {
    /// The hash's fields, sorted by name and without the expired ones.
    public private(set) var all: [InlineHash.Field] = []

    /// Creates the empty fields of a missing hash.
    public init() {}

    /// Decodes the fields of `value` that are unexpired at `time`. A nil `value` has no fields. Throws if `value` is
    /// not an inline hash.
    public init(of value: StoredValue?, at time: Timestamp) throws(DatabaseError) {
        guard let value else { return }
        var iterator = try InlineHash(value).fields(at: time)
        while let field = try iterator.next() { all.append(field) }
    }

    public subscript(name: UnsafeRawBufferPointer) -> StoredValue? {
        var candidates = all.indices
        while !candidates.isEmpty {
            let middle = candidates.lowerBound + candidates.count / 2
            let order = compareBytes(all[middle].name, name)
            if order == 0 { return all[middle].value }
            candidates =
                order < 0 ? middle + 1..<candidates.upperBound : candidates.lowerBound..<middle
        }
        return nil
    }
}
