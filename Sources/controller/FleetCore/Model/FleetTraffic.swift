// The source of a simulated fleet's load and size reports.

import KVBase
import ShardCore

/// Supplies simulated load. Forecasts replay a real cluster's, and the scoreboard generates it.
public protocol FleetTraffic {
    /// The controller has published these changes.
    mutating func follow(_ changes: [MapChange])
    /// A group has applied a command. Its effect on the map is published later.
    mutating func apply(_ command: ShardCommand)
    /// A new controller has taken over, and needs all sizes again.
    mutating func resendSizes()

    /// The load report for the next heartbeat of `node`, which leads `groups`; nil if none is due.
    mutating func load(of node: NodeID, leading groups: [GroupID]) -> LoadReport?
    /// The shard sizes that have changed since they were last taken.
    mutating func takeSizes(of groups: [GroupID]) -> [ShardReport]

    mutating func bytes(of group: GroupID) -> UInt64
    func bytes(of shard: ShardID) -> UInt64
    func records(of shard: ShardID) -> UInt64
}
