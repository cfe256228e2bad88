// Swarm testing: each seed enables a different subset of faults, features and limits, so that what
// is rare in a uniform mix dominates some runs.

import KVBase
import SimulatedHosts

/// Everything about a run that its seed determines in advance.
struct RunPlan {
    enum Ending: Equatable {
        case finalReads
        /// A node dies for good, and a controller and a router freeze.
        case minorityLoss(hasTightDisks: Bool, leavesWorkPaused: Bool, idles: Bool)
        case majorityLoss
    }

    /// Operators work without a break and nothing fails, so clients must see no error and lose no write.
    let isFaultFree: Bool
    let kinds: [Disturbance]
    /// Between two disturbances, including the disabled ones.
    let intervalMillisMax: UInt64
    let pauseMillisMax: UInt64
    let clients: Int
    let cluster: ClusterConfiguration
    let environment: Environment
    /// The format version rises to the highest during the disturbances.
    let upgrades: Bool
    let trial: Trial?
    let ending: Ending

    init(
        seed: UInt64, revives: Bool, restores: Bool = false, handsOver: Bool = false,
        isFaulty: Bool = false
    ) {
        var random = SeededRandom(seed: SeededRandom.mix(seed &+ 0xC1))
        // The kind of run and the trial rotate, so that a few consecutive seeds have them all.
        isFaultFree = seed % 3 == 0 && !revives && !isFaulty
        let turn = Int(seed % UInt64(Trial.allCases.count + 1))
        trial = isFaultFree || revives || restores ? nil : Trial.allCases.dropFirst(turn).first
        let moves: [Disturbance] = handsOver ? [.split, .move, .merge] : []
        if isFaultFree {
            let emphasis: [Disturbance] = random.pick([
                [.transfer], [.split, .merge], [.split, .move],
            ])
            kinds = Disturbance.work.filter {
                emphasis.contains($0) || random.chance(1, in: 3) || moves.contains($0)
            }
            intervalMillisMax = random.pick([10, 30])
        } else {
            // Only a crash of all replicas makes the backup depend on what is on their disks.
            let drawn = Disturbance.ordinary.filter {
                random.coin() || restores && $0 == .killAllNodes || moves.contains($0)
            }
            // Damage elsewhere would make a second machine faulty.
            kinds =
                isFaulty
                ? drawn.filter { $0 != .putBack && $0 != .damage }
                    + Disturbance.machineFaults.filter { _ in random.coin() } : drawn
            intervalMillisMax = random.pick(handsOver ? [100, 200] : [200, 600, 600])
        }
        pauseMillisMax = random.pick([600, 2_000, 6_000])
        clients = random.pick([3, 6, 12])
        var cluster = Self.drawCluster(seed: seed, &random)
        if restores {
            (cluster.hasDataBackup, cluster.smallLimits) = (true, true)
            // Only then can a recovery point lie between the effects of a program.
            cluster.avoidsLargeCommits = seed.isMultiple(of: 2)
            cluster.controllerOptions.initialFormat = .highest
        }
        if handsOver {
            (cluster.nodes, cluster.spares) = (3, cluster.nodes + cluster.spares - 3)
            cluster.disksPerNode = 1
        }
        if isFaulty { cluster.controllerOptions.initialFormat = .highest }
        self.cluster = cluster
        environment = Environment(
            isFaultFree: isFaultFree, allowsClockJumps: !revives && !restores && !isFaulty, &random)
        upgrades = cluster.controllerOptions.initialFormat < .highest && random.chance(2, in: 3)
        if isFaultFree || restores {
            ending = .finalReads
        } else if revives || random.chance(1, in: 4) {
            ending = .majorityLoss
        } else {
            let hasTightDisks = random.chance(1, in: 4)
            ending = .minorityLoss(
                hasTightDisks: hasTightDisks, leavesWorkPaused: random.coin(),
                idles: hasTightDisks && random.chance(1, in: 8))
        }
    }

    private static func drawCluster(seed: UInt64, _ random: inout SeededRandom)
        -> ClusterConfiguration
    {
        var cluster = ClusterConfiguration(
            seed: seed, nodes: random.pick([4, 5, 6]), spares: random.pick([0, 1]), controllers: 3,
            routers: 2, disksPerNode: random.pick([1, 1, 2]), zones: random.pick([0, 0, 3]),
            smallLimits: random.coin())
        cluster.hasHandovers = true
        cluster.nodeSettings["read.threads"] = random.pick(["1", "4"])
        cluster.nodeSettings["copy.rate"] = random.pick([nil, nil, "4KiB", "64KiB"])
        cluster.controllerSettings = [
            "groups.initial": random.pick(["2", "2", "2", "3"]), "ill.after": "10s",
        ]
        if random.chance(3, in: 4) {
            // Repairs then overlap with the faults, and later phases wait less.
            cluster.controllerSettings.merge(["node.down.after": "3s", "repair.after": "2s"]) { $1 }
        }
        // Rules soon retry what failed or was cancelled.
        cluster.runtimeSettings = [
            "hold.cancel": "1s", "hold.transfer": "1s", "rebalance.quiet": "1s",
        ]
        cluster.controllerOptions.shortDelays = true
        cluster.controllerOptions.smallLimits = random.coin()
        if random.chance(1, in: 4) { cluster.controllerOptions.initialFormat = .lowest }
        return cluster
    }
}

extension RunPlan: CustomStringConvertible {
    var description: String {
        let settings = cluster.nodeSettings.merging(cluster.controllerSettings) { $1 }.map {
            "\($0)=\($1)"
        }
        return
            "\(cluster.nodes) nodes, \(cluster.spares) spares, \(cluster.disksPerNode) disks each,"
            + " \(cluster.zones) zones, \(clients) clients, small limits: \(cluster.smallLimits),"
            + " fault-free: \(isFaultFree), upgrades: \(upgrades), \(settings.sorted()),"
            + " \(cluster.controllerOptions), \(environment)"
    }
}
