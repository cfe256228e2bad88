// A node that stays busy, and what prevents relief.

import KVBase

public enum Obstacle: Hashable, Sendable {
    /// One key has `share` thousandths of the shard's load.
    case hotKey(ShardID, share: Int)
    /// Keys are accessed in order, as by an appending writer.
    case sequentialKeys(ShardID)
    /// The shard belongs to a Redis database's keyspace table, such as `_keys`, which must stay in one group.
    case keyspace(ShardID)
    /// The shard's table is kept together because it serves transactions over several records.
    case transactions(ShardID)
    /// The shard must not be split or moved for now, because it changed recently or an operator stopped work on it.
    case held(ShardID)
    /// No known split key divides the shard's load.
    case indivisible(ShardID)
    /// The operator has set `split.rate`, so that limit, rather than CPU load, decides when shards are split or moved.
    case splitRate
    /// All nodes run on one host, where more groups would only make writes slower.
    case sharedHost
    /// A load balancing round is still moving load or measuring the result.
    case inProgress
    case budget
    /// Balancing pauses, because an earlier round did not achieve what it predicted.
    case backoff(until: Instant)
    case modeOff
    case awaitingApproval
    /// The controller refused a step, with this message.
    case refused(String)
    case noEligibleNode
    case allNodesBusy
}

public struct Overload: Hashable, Sendable {
    public var node: NodeLoad
    /// The CPU that the node uses or waits for, in thousandths of what it can get. It is measured if possible, and
    /// otherwise estimated.
    public var utilization: Int
    public var since: Instant
    public var obstacle: Obstacle

    public init(node: NodeLoad, utilization: Int, since: Instant, obstacle: Obstacle) {
        self.node = node
        self.utilization = utilization
        self.since = since
        self.obstacle = obstacle
    }
}
