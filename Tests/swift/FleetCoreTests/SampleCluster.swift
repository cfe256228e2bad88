// Copies of small clusters, for asking about them.

import ControllerCore
import KVBase
import ShardCore

@testable import FleetCore

enum SampleCluster {
    static let madeAt: UInt64 = 1_800_000_000_000
    static let controllers = ControllerCensus(
        names: ["controller-1", "controller-2", "controller-3"], activeController: "controller-2",
        live: ["controller-1", "controller-2", "controller-3"], needed: 2)

    /// One table with eight shards in two groups, on nodes that have a zone each.
    static func fleet(nodes: Int = 3, spares: Int = 1) -> SimulatedFleet {
        var settings = ControllerSettings(name: "controller-2")
        settings.allowsHandovers = false
        var fleet = SimulatedFleet(settings: settings, nodes: nodes, spares: spares)
        precondition(fleet.fill(shards: 8) == 1)
        fleet.pass(milliseconds: 1_000)
        return fleet
    }

    /// The copy that the fleet's controller hands out.
    static func copy(of fleet: SimulatedFleet) -> ClusterCopy {
        var copy = ClusterCopy(of: fleet.controller, fleet.snapshot.records, now: fleet.now)
        if copy.at < madeAt { copy.at = madeAt }
        return copy
    }

    /// Requests per second and bytes of each shard of a group.
    static func burden(
        _ copy: inout ClusterCopy, _ fleet: SimulatedFleet, _ group: GroupID, requests: UInt32,
        bytes: UInt64 = 0, listed: UInt64 = 0
    ) {
        let cost = LoadCost(reads: UInt64(requests), writes: 0, listed: listed)
        let shards = fleet.controller.shards.elements.filter { $0.group == group }
        for index in copy.members.indices {
            let leads = copy.members[index].heartbeat.replicas.contains {
                $0.group == group && $0.role == .leader
            }
            guard leads else { continue }
            var load = copy.members[index].heartbeat.load ?? LoadReport(groups: [], shards: [])
            load.groups.removeAll { $0.group == group }
            load.groups.append(
                GroupLoad(
                    group: group, reads: requests * UInt32(shards.count), writes: 0,
                    cost: shards.reduce(LoadCost.zero) { sum, _ in sum + cost }))
            load.shards += shards.map {
                ShardLoad(shard: $0.id, epoch: $0.epoch, reads: requests, writes: 0, cost: cost)
            }
            copy.members[index].heartbeat.load = load
            copy.members[index].heartbeat.shards += shards.map {
                ShardReport(shard: $0.id, epoch: $0.epoch, bytes: bytes, records: bytes / 100)
            }
        }
    }
}
