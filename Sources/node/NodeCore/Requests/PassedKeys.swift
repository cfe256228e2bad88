import KVBase
import ShardCore

/// The keys of the requests that a read lane has left to the event loop. The lane must leave later reads of these keys
/// too, to keep their order. The set keeps only a few bits of each hash, so it may report a key that was not added.
public struct PassedKeys: Sendable {
    private static let wordCount = 128

    /// The bit set, which is allocated with the first key.
    private var words: [UInt64] = []
    /// Whether every key counts as included, because a skipped request had keys that are not tracked here.
    private var hasAll = false

    public init() {}

    public mutating func add(_ operation: ClientOperation) {
        if operation.code == .transact || operation.code == .list { hasAll = true }
        if words.isEmpty { words = Array(repeating: 0, count: Self.wordCount) }
        let (word, bit) = Self.position(of: operation)
        words[word] |= bit
    }

    public func precede(_ operation: ClientOperation) -> Bool {
        guard !words.isEmpty else { return false }
        let (word, bit) = Self.position(of: operation)
        return hasAll || words[word] & bit != 0
    }

    private static func position(of operation: ClientOperation) -> (word: Int, bit: UInt64) {
        let hash = stableHash(operation.key)
        return (Int(hash / 64 % UInt64(wordCount)), 1 << (hash % 64))
    }
}
