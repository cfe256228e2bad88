// What goals ask about the cluster beyond the snapshot. They ask only while they are not met.

import KVBase

public protocol GoalSource: ShardSource {
    /// Why the goal must leave the group alone for now, or nil.
    func obstacle(in group: GroupID, to goal: GoalName) -> String?
    func mayMove(_ shard: ShardID, for goal: GoalName) -> Bool
    /// All shards of the group whose size is known, idle ones included.
    func sizedShards(in group: GroupID) -> [LoadedShard]
    func division(of shard: ShardID) -> ShardDivision
    /// Whether the group may receive shards from a group above `split.rate`. Such moves are urgent, so the receiver's
    /// nodes need not have been stable for long.
    func takesRelief(_ group: GroupID) -> Bool
    /// A spare that may lead a new group.
    func spare() -> NodeID?
    func describe(_ subject: TextSubject) -> String
}

public enum TextSubject: Sendable {
    case node(NodeID)
    case shard(ShardID)
    case bytes(Int)
    case count(Int)
}

/// How one split would divide the requests to a shard.
public struct ShardDivision: Sendable {
    public enum Cut: Sendable {
        case median
        /// Splits at this key to separate a hot key or sequential inserts from the other load. The given side moves,
        /// and has `requests` requests per second.
        case at(Bytes, BalanceStep.Side, requests: Int)
        case blocked(String)
    }

    /// Where to split, or nil if no split can help, which `remarks` explains.
    public var cut: Cut?
    public var remarks: [String] = []

    public init() {}
}
