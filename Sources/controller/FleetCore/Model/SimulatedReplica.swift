import KVBase
import ShardCore

/// The term and the end of a replica's log, which elections compare.
public struct SimulatedLog: Sendable {
    public internal(set) var term = Term.none
    var lastTerm = Term.none
    var lastIndex = LogIndex.none
}

public struct SimulatedReplica: Sendable {
    private static let digestsMax = 16

    public let id: ReplicaID
    public let group: GroupID
    public let engine: EngineKind
    /// False for a replica of quorum tables.
    public let isRaftGroup: Bool
    /// The index of the node's disk (data directory) that holds the replica.
    let disk: UInt8
    public internal(set) var log = SimulatedLog()
    /// The latest digest of each recently verified shard. A restart loses them.
    public internal(set) var digests: [ShardDigest] = []

    init(_ id: ReplicaID, of group: Group, disk: UInt8) {
        self.id = id
        self.group = group.id
        engine = group.engine
        isRaftGroup = group.isRaftGroup
        self.disk = disk
    }

    mutating func add(_ digest: ShardDigest) {
        digests.removeAll { $0.shard == digest.shard }
        digests.append(digest)
        if digests.count > Self.digestsMax { digests.removeFirst() }
    }
}
