// The clocks, network and disks that a seed gives its cluster.

import KVBase
import SimulatedHosts

struct Environment {
    /// Just within what leases tolerate.
    private static let driftPartsPerMillionMax = 9_900

    /// Wall clocks are ahead by up to this much.
    let wallSkewMax: Nanoseconds
    let hasClockJumps: Bool
    private let hasDrift: Bool
    private var network = SimulatedNetwork.Conditions()
    private let diskLatencyMax: Nanoseconds
    private let readLatency: Nanoseconds
    private let workerDelayMax: Nanoseconds

    init(isFaultFree: Bool, allowsClockJumps: Bool, _ random: inout SeededRandom) {
        wallSkewMax = .milliseconds(random.pick(isFaultFree ? [0, 50] : [0, 50, 5_000]))
        hasClockJumps = random.chance(1, in: 3) && allowsClockJumps && !isFaultFree
        hasDrift = random.coin()
        network.delayMax = .microseconds(random.pick([300, 1_000, 10_000]))
        network.spikesPerThousand = random.pick([0, 0, 10, 100])
        // Longer delays add up to missed heartbeats, which is a fault.
        if isFaultFree { network.spikeMax = .milliseconds(15) }
        network.fragmentsPerThousand = random.pick([0, 20, 200])
        network.windowBytes = random.pick([16 << 10, 256 << 10])
        diskLatencyMax = .microseconds(random.pick([300, 1_000, 10_000, 20_000]))
        readLatency = .microseconds(random.pick([0, 0, 20, 300]))
        workerDelayMax = .microseconds(random.pick([200, 2_000, 10_000]))
    }

    /// Sets what lasts for the whole run.
    func prepare(_ cluster: SimulatedCluster, _ random: inout SeededRandom) {
        let drift = hasDrift ? Self.driftPartsPerMillionMax : 0
        for process in cluster.daemons.map(\.process) {
            process.clock.setDrift(ppm: Int(random.below(UInt64(2 * drift + 1))) - drift)
            process.clock.wallOffset = Int64(random.below(wallSkewMax.count + 1))
            process.workerDelayMax = workerDelayMax
        }
        for disk in cluster.nodes.flatMap(\.disks) { disk.readLatency = readLatency }
    }

    /// Slows the network, and each disk and node by a different amount. The result undoes it.
    func degrade(_ cluster: SimulatedCluster, _ random: inout SeededRandom) -> () -> Void {
        let devices = cluster.devices
        let (conditions, latencies) = (cluster.world.network.conditions, devices.map(\.latencyMax))
        cluster.world.network.conditions = network
        for device in devices {
            device.latencyMax = Nanoseconds(diskLatencyMax.count >> random.below(4))
        }
        let turnDelayMax = random.pick([0, 6_000, 12_000] as [UInt64])
        for node in cluster.nodes {
            node.process.turnDelayMax = .microseconds(turnDelayMax >> random.below(3))
        }
        return {
            for node in cluster.nodes { node.process.turnDelayMax = .zero }
            cluster.world.network.conditions = conditions
            for (device, latency) in zip(devices, latencies) { device.latencyMax = latency }
        }
    }
}
