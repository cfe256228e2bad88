import KVBase

/// Redis keys with the same prefix up to the first `}`, such as `{cart:7}:items` and
/// `{cart:7}:total`. They stay in one shard, so that a transaction can always span them.
enum HashTagFamily {
    private static let end = UInt8(ascii: "}")

    /// Returns a split key near `key` that divides no family: before the key's family, or after it
    /// if the range begins with it. Returns nil if the range has no other family.
    static func cut(near key: Bytes, in range: KeyRange) -> Bytes? {
        guard let index = key.firstIndex(of: end) else { return key }
        let first = Bytes(key[...index])
        if compareBytes(range.start, first) < 0 { return first }
        let next = Bytes(key[..<index]) + [end + 1]
        return range.contains(next) ? next : nil
    }
}
