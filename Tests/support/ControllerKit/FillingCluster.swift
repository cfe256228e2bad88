// A cluster with one disk of 1 TiB per node, and a table that grows on nearly full ones.

import KVBase
import ShardCore

@testable import ControllerCore
@testable import FleetCore

final class FillingCluster {
    private static let total: UInt64 = 1 << 40
    /// Nodes refuse writes with less than this free.
    private static let floor: UInt64 = 1 << 30

    let simulation: ClusterSimulation
    /// The indices of the nodes that first held the table.
    private(set) var crowded: Set<Int> = []
    private(set) var wasFull = false
    /// By node: what other files leave of its disk.
    private var capacities: [UInt64] = []

    /// The table starts with `records` bytes in group 1, whose disks have `room` for more. The other disks have
    /// `elsewhere` free.
    init(
        nodes: Int, spares: Int = 0, zones: [String] = [], room: UInt64, records: UInt64 = 0,
        elsewhere: UInt64 = FillingCluster.total
    ) {
        var options = ClusterSimulation.Options()
        (options.nodes, options.spares, options.zones, options.disks) = (
            nodes, spares, zones, ["/a"]
        )
        (options.tickInterval, options.beatInterval) = (.milliseconds(100), .milliseconds(250))
        simulation = ClusterSimulation(seed: 1, options)
        simulation.run(for: .seconds(5))
        simulation.request(
            1_000,
            .create(
                name: "t", partitioning: .range, engine: .lsm, replicas: 3, splitPoints: [],
                ifMissing: false))
        simulation.run(for: .seconds(1))
        simulation.traffic = .even(16, bytes: records / 16)
        crowded = members
        capacities = simulation.nodes.indices.map {
            crowded.contains($0) ? records + room + Self.floor : elsewhere
        }
    }

    /// The indices of the nodes that hold group 1.
    var members: Set<Int> {
        let placements = simulation.store.durable.groups[0].group.placements
        return Set(
            placements.compactMap { placement in
                simulation.nodes.firstIndex { $0.id == placement.node }
            })
    }

    var operations: [String] {
        simulation.store.durable.operations.map { "\($0.origin) \($0.kind) \($0.step)" }
    }

    /// `growth` is in bytes per second.
    func run(seconds: Int, growth: UInt64) {
        for _ in 0..<seconds {
            for key in 0..<16 { simulation.traffic?.keys[key].bytes += growth / 16 }
            for node in simulation.nodes.indices {
                let data = simulation.nodes[node].replicas.reduce(0) {
                    $0 + simulation.bytes(of: $1.group)
                }
                let free = capacities[node] - min(capacities[node], data)
                (simulation.faults[node].freeBytes, simulation.faults[node].dataBytes) = (
                    free, data
                )
                if free < Self.floor, simulation.nodes[node].isRunning { wasFull = true }
            }
            simulation.run(for: .seconds(1))
        }
    }
}
