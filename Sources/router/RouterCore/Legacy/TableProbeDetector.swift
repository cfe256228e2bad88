/// Detects the commands by which kvctl 0.4 tells a table from a paged hash: SELECT 0, OBJECT ENCODING for its hashes,
/// and then KV.DESCRIBE for the large ones. It needs an error for a paged hash, whereas programs written for release
/// 0.3 need a description. No single reply suits both, and kvctl does not identify itself.
struct TableProbeDetector {
    /// The IDs of OBJECT ENCODING and KV.DESCRIBE; nil until the client sends SELECT 0. Caching them saves two global
    /// reads per command.
    private var ids: (encoding: CommandID, describe: CommandID)?
    /// Whether the client behaves like kvctl 0.4: after SELECT 0 it sent OBJECT ENCODING, and since then only
    /// KV.DESCRIBE.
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
