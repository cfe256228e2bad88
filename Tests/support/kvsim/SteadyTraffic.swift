// The load and sizes that `kvsim fleet` reports, as often as real nodes do.

import FleetCore
import KVBase
import ShardCore

/// Describes the initial shards, and does not follow splits or moves.
struct SteadyTraffic: FleetTraffic {
    private static let shardBytes: UInt64 = 200 << 20
    /// Heartbeats between reports of load (about a second) and of heat (about ten).
    private static let loadBeats: UInt32 = 7
    private static let heatBeats: UInt32 = 70

    private let shards: [GroupID: [Shard]]
    private var sizesSent: Set<GroupID> = []
    private var beats: [NodeID: UInt32] = [:]

    init(_ shards: some Sequence<Shard>) { self.shards = Dictionary(grouping: shards, by: \.group) }

    /// Reads per second, and as many writes. A few shards are hot.
    private static func rate(of shard: Shard) -> UInt32 {
        shard.id.rawValue % 997 == 0 ? 300 : 1 + shard.id.rawValue % 7
    }

    func follow(_ changes: [MapChange]) {}
    func apply(_ command: ShardCommand) {}
    mutating func resendSizes() { sizesSent = [] }

    mutating func load(of node: NodeID, leading groups: [GroupID]) -> LoadReport? {
        // Starting at the id staggers the nodes.
        let beat = beats[node, default: node.rawValue] + 1
        beats[node] = beat % Self.heatBeats
        guard beat % Self.loadBeats == 0 else { return nil }
        let busiest = groups.flatMap { shards[$0] ?? [] }
            .map { (id: $0.id, epoch: $0.epoch, rate: Self.rate(of: $0)) }.sorted {
                $0.rate > $1.rate
            }
        var report = LoadReport(
            groups: groups.map { group in
                let rate = (shards[group] ?? []).reduce(0) { $0 + Self.rate(of: $1) }
                return GroupLoad(group: group, reads: rate, writes: rate)
            },
            shards: busiest.prefix(LoadReport.shardsMax).map {
                ShardLoad(shard: $0.id, epoch: $0.epoch, reads: $0.rate, writes: $0.rate)
            })
        guard beat % Self.heatBeats == 0 else { return report }
        report.heat = busiest.prefix(LoadReport.heatMax).map { shard in
            let count = UInt64(shard.rate) * 10
            let heat = Heat(reads: count, writes: count, bytes: count * 2_000, time: count * 8)
            return ShardHeat(shard: shard.id, heat: heat)
        }
        return report
    }

    mutating func takeSizes(of groups: [GroupID]) -> [ShardReport] {
        groups.filter { sizesSent.insert($0).inserted }.flatMap { shards[$0] ?? [] }.map {
            ShardReport(
                shard: $0.id, epoch: $0.epoch, bytes: Self.shardBytes, records: records(of: $0.id))
        }
    }

    func bytes(of group: GroupID) -> UInt64 { UInt64(shards[group]?.count ?? 0) * Self.shardBytes }
    func bytes(of shard: ShardID) -> UInt64 { Self.shardBytes }
    func records(of shard: ShardID) -> UInt64 { 200_000 }
}
