import KVBase

/// Checks that the group and consumer to which each entry of a stream's consumer-group tree refers exist. Groups and
/// consumers precede their entries in key order, so one pass suffices.
struct GroupCheck: Sendable {
    /// The most groups and consumers remembered, which bounds the memory to about 8 MiB. Beyond this many, a missing
    /// one goes unnoticed.
    private static let ownersMax = 1 << 19

    /// The hashes of the keys of the groups and consumers seen so far.
    private var owners: Set<UInt64> = []
    /// Whether the group or consumer of some entry is missing.
    private(set) var hasOrphan = false

    mutating func add(_ record: GroupRecord) {
        let keys = GroupKeys(record.group)
        switch record.content {
        case .progress: insert(keys.group)
        case .consumer(let consumer):
            require(keys.group)
            insert(keys.consumer(consumer.name))
        case .pending(let entry): require(keys.consumer(entry.consumer))
        case .assignment: break
        }
    }

    private mutating func insert(_ key: ByteSlice) {
        if owners.count < Self.ownersMax { owners.insert(Self.hash(key)) }
    }

    private mutating func require(_ key: ByteSlice) {
        if owners.count < Self.ownersMax, !owners.contains(Self.hash(key)) { hasOrphan = true }
    }

    private static func hash(_ key: ByteSlice) -> UInt64 { key.withUnsafeBytes { stableHash($0) } }
}
