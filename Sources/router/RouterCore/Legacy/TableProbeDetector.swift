// Recognizes how kvctl 0.4 tells a table from a hash with pages.

/// To export or import keys, kvctl 0.4 selects database 0, sends OBJECT ENCODING for its hashes, and then KV.DESCRIBE
/// for the large ones. It takes every reply but an error for a table, whereas programs written for release 0.3 need a
/// description of such a hash. No single reply suits both, and kvctl does not identify itself.
struct TableProbeDetector {
    /// The IDs of both commands, set by SELECT 0. Caching them saves each later command the lookup of two globals.
    private var ids: (encoding: CommandID, describe: CommandID)?
    /// Only KV.DESCRIBE has followed the last OBJECT ENCODING.
    private(set) var isProbing = false

    mutating func didSelectDatabaseZero() { ids = (.objectEncoding, .kvDescribe) }

    @inline(__always)
    mutating func observe(_ id: CommandID) {
        guard let ids, id != ids.describe else { return }
        isProbing = id == ids.encoding
    }
}

extension CommandID {
    fileprivate static let objectEncoding = CommandTable.find("object|encoding")!
}
