import KVBase
import ShardCore

/// Supplies the load and data sizes of a simulated fleet. Forecasts replay a real cluster's traffic, and the balancing
/// scoreboard generates synthetic traffic.
public protocol FleetTraffic {
    /// Applies changes of the cluster map that the controller has published.
    mutating func follow(_ changes: [MapChange])
    /// Notes a shard command that a group has applied. Its effect on the cluster map is published later.
    mutating func apply(_ command: ShardCommand)
    /// Marks all shard sizes as unreported, because a new controller has taken over.
    mutating func resendSizes()

    /// The load report for the next heartbeat of `node`, which leads `groups`; nil if none is due.
    mutating func load(of node: NodeID, leading groups: [GroupID]) -> LoadReport?
    /// Returns the sizes of these groups' shards that have changed since they were last returned, for a heartbeat.
    mutating func takeSizes(of groups: [GroupID]) -> [ShardReport]

    mutating func bytes(of group: GroupID) -> UInt64
    func bytes(of shard: ShardID) -> UInt64
    func records(of shard: ShardID) -> UInt64
}
