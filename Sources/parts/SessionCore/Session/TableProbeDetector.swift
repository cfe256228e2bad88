// Recognizes how kvctl 0.4 tells a table from a hash with pages.

import RedisCommands

/// To export or import keys, kvctl 0.4 selects database 0, sends OBJECT ENCODING for its hashes, and then KV.DESCRIBE
/// for the large ones. It takes every reply but an error for a table, whereas programs written for release 0.3 need a
/// description of such a hash. No single reply suits both, and kvctl does not identify itself.
struct TableProbeDetector {
    private var hasSelectedDatabaseZero = false
    /// Only KV.DESCRIBE has followed the last OBJECT ENCODING.
    private(set) var isProbing = false

    mutating func didSelectDatabaseZero() { hasSelectedDatabaseZero = true }

    @inline(__always)
    mutating func observe(_ id: CommandID) {
        guard hasSelectedDatabaseZero, id.spec.name != "kv.describe" else { return }
        isProbing = id.spec.name == "object|encoding"
    }
}
