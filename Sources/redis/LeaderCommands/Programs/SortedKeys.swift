import KVBase

/// A sorted set of keys that stays cheap when insertions alternate with range reads.
struct SortedKeys {
    /// The most keys in `recent`, which receives insertions. Beyond this many, it is merged into `older`.
    private static let recentMax = 2_048

    private var older: [Bytes] = []
    private var recent: [Bytes] = []

    mutating func insert(_ keys: ArraySlice<Bytes>) {
        guard recent.count + keys.count <= Self.recentMax else {
            older = Self.distinct(older + exchange(&recent, with: []) + keys)
            return
        }
        for key in keys {
            let index = recent.elements(in: KeyRange(start: key, end: nil)) { $0 }.startIndex
            if recent[index...].first != key { recent.insert(key, at: index) }
        }
    }

    /// The first `limit` keys in `range`.
    func keys(in range: KeyRange, limit: Int) -> [Bytes] {
        let parts = [older, recent].flatMap { $0.elements(in: range) { $0 }.prefix(limit) }
        return Array(Self.distinct(parts).prefix(limit))
    }

    private static func distinct(_ keys: [Bytes]) -> [Bytes] {
        var result: [Bytes] = []
        for key in keys.sorted(by: { compareBytes($0, $1) < 0 }) where key != result.last {
            result.append(key)
        }
        return result
    }
}
