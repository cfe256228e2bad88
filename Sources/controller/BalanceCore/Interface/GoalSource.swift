// What goals ask about the cluster beyond the snapshot. They ask only while they are not met.

import KVBase

public protocol GoalSource: ShardSource {
    /// Returns why `goal` must not change the group for now, or nil if it may.
    func obstacle(in group: GroupID, to goal: GoalName) -> String?
    func mayMove(_ shard: ShardID, for goal: GoalName) -> Bool
    /// All shards of the group whose size is known, idle ones included.
    func sizedShards(in group: GroupID) -> [LoadedShard]
    /// Returns the keys at which the shard may be split to move part of its bytes away.
    func sizeCuts(of shard: ShardID) -> [KeyProfile.Cut]
    func division(of shard: ShardID) -> ShardDivision
    /// Whether the group may receive shards from a group above `split.rate`. Such moves are urgent, so the receiver's
    /// nodes need not have been stable for long.
    func takesRelief(_ group: GroupID) -> Bool
    /// Returns a spare node that may lead a new group, or nil if none is available.
    func spare() -> NodeID?
    func describe(_ subject: TextSubject) -> String
}

public enum TextSubject: Sendable {
    case node(NodeID)
    case shard(ShardID)
    case bytes(Int)
    case count(Int)
}

/// Where a shard could be split to divide its requests, or why it cannot be.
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
