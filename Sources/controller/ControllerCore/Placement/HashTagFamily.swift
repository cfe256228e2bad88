import KVBase

/// Redis keys with the same prefix up to the first `}`, such as `{cart:7}:items` and
/// `{cart:7}:total`. They stay in one shard, so that a transaction can always span them.
enum HashTagFamily {
    private static let end = UInt8(ascii: "}")

    /// Returns a split key near `key` that does not separate keys with the same hash tag. If `key` has a tag, the
    /// result lies before all keys with that tag, or after them if `range` begins with them. Returns nil if `range`
    /// contains only such keys.
    static func cut(near key: Bytes, in range: KeyRange) -> Bytes? {
        guard let index = key.firstIndex(of: end) else { return key }
        let first = Bytes(key[...index])
        if compareBytes(range.start, first) < 0 { return first }
        let next = Bytes(key[..<index]) + [end + 1]
        return range.contains(next) ? next : nil
    }
}
