// Checkpoints for resuming a file read, and detection of duplicate keys.

import KVBase

/// How far a file has been read: the number of records, the last one's line, and a digest of them all.
public struct ReadCheckpoint: Codable, Hashable, Sendable {
    public private(set) var records = 0
    /// The line on which the last record begins.
    public private(set) var line = 0
    /// A digest of all records in order: two passes with equal digests have read the same records.
    public private(set) var digest: UInt64 = 0

    public init() {}

    public mutating func pass(_ record: FileRecord) {
        records += 1
        line = record.line
        for hash in [Self.hash(record.key), Self.hash(record.value), record.deadline ?? .max] {
            digest = SeededRandom.mix(digest &+ hash)
        }
    }

    private static func hash(_ bytes: Bytes) -> UInt64 { bytes.withUnsafeBytes { stableHash($0) } }
}

/// Counts the records of a file that have the same key as an earlier record, and so overwrite it.
public struct RepeatedKeys: Sendable {
    /// The default limit on the number of distinct keys that are remembered, which bounds memory. Duplicates of further
    /// keys go undetected.
    public static let keysMax = 1_000_000

    public private(set) var found = Tally()
    private let keysMax: Int
    private var hashes: Set<UInt64> = []

    public init(keysMax: Int = Self.keysMax) { self.keysMax = keysMax }

    public mutating func pass(_ record: FileRecord) {
        let hash = record.key.withUnsafeBytes { stableHash($0) }
        if hashes.contains(hash) {
            found.add(record.line)
        } else if hashes.count < keysMax {
            hashes.insert(hash)
        }
    }
}
