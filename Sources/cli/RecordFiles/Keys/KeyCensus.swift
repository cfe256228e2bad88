import KVBase

/// Detects keys that disappear between passes over a server. It holds a 64-bit hash of each key, so
/// a key that a scan returns twice counts once.
public struct KeyCensus {
    private struct Record {
        /// The time until which the key must exist, in Unix seconds, rounded down.
        var lifetime: UInt32
        var pass: UInt8
        var hasTTL: Bool
    }

    private var records: [UInt64: Record] = [:]
    private var pass: UInt8 = 0

    public init() {}

    public mutating func beginPass() { pass += 1 }

    /// Records that the current pass has found a key, or any part of one.
    public mutating func add(_ entry: KeyEntry) {
        add(entry.key, until: entry.lifetime, hasTTL: entry.expires != nil)
    }

    /// Records that the current pass has found a key whose value and TTL were not read. It never counts as vanished.
    public mutating func add(unread key: Bytes) { add(key, until: 0, hasTTL: false) }

    /// The number of keys that an earlier pass found and the last one did not, although they had not expired by
    /// `time`, in Unix milliseconds.
    public func vanishedCount(at time: UInt64) -> Int {
        records.values.count { $0.pass != pass && UInt64($0.lifetime) > time / 1_000 }
    }

    /// The number of keys without a TTL that any pass found.
    public var persistentCount: Int { records.values.count { !$0.hasTTL } }

    private mutating func add(_ key: Bytes, until time: UInt64, hasTTL: Bool) {
        // `stableHash` alone is equal for some binary keys that differ in length.
        let hash = key.withUnsafeBytes { stableHash($0) } &+ SeededRandom.mix(UInt64(key.count))
        var lifetime = UInt32(clamping: time / 1_000)
        if let earlier = records[hash], earlier.pass == pass {
            lifetime = max(lifetime, earlier.lifetime)
        }
        records[hash] = Record(lifetime: lifetime, pass: pass, hasTTL: hasTTL)
    }
}

extension KeyEntry {
    /// The time until which this part keeps its key in existence, in Unix milliseconds, unless a client changes the key.
    public var lifetime: UInt64 {
        // A hash disappears with its last field.
        min(expires ?? .max, fields.lazy.map { $0.expires ?? .max }.max() ?? .max)
    }
}
