// What an engine is about to be asked for.

import KVBase

/// Keys in the order in which they will be read.
public struct WantedKeys: Sendable {
    public private(set) var keys: [Bytes] = []
    /// So many of the first are read in one go, however long that takes. The others can be put off.
    public private(set) var urgentCount = 0

    public init() {}

    /// Adds keys that are read in one go.
    public mutating func add(_ more: [Bytes]) {
        if keys.isEmpty { urgentCount = more.count }
        keys += more
    }

    public func filter(_ isKept: (Bytes) -> Bool) -> WantedKeys {
        var kept = WantedKeys()
        kept.add(keys[..<urgentCount].filter(isKept))
        kept.keys += keys[urgentCount...].filter(isKept)
        return kept
    }
}
