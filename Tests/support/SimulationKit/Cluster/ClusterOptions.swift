// What one run of a whole cluster is made of, and what came of it.

import KVBase
import ReplicationCore

/// What happens to a cluster under load: faults, and the work of its operators. The order is part of what a seed
/// means.
public enum Disturbance: String, Sendable, CaseIterable {
    case killNode
    case killLeader
    case killAllNodes
    case pauseNode
    /// Some links carry nothing, in one direction or in both.
    case cutLinks
    case cutOffNode
    case splitNetwork
    /// Writes of a disk take seconds; or they wait until there is room again.
    case slowDisk
    case fullDisk
    /// After a crash the engine of a replica is an older copy of itself.
    case putBack
    /// A replica finds damage in what it has, and stops.
    case damage
    case killController
    case pauseController
    case killRouter
    case pauseRouter
    case split
    case move
    case merge
    case replace
    case transfer
    case cancel
    case drain
    /// An operation rests until everything has healed.
    case pause

    var isWork: Bool {
        switch self {
        case .split, .move, .merge, .replace, .transfer, .cancel, .drain, .pause: true
        default: false
        }
    }
}

/// What a cluster at rest is put through, one thing alone: so more can be asked than that nothing wrong happens.
public enum Trial: String, Sendable, CaseIterable {
    /// Operators work. That costs time, and never an answer.
    case plannedWork
    /// A node that leads freezes. That costs no answer either, once writes are numbered.
    case frozenLeader
    /// The controllers lose a node that the others hear, while leaders change. Its replicas stay.
    case hiddenNode
    /// More nodes than `repair.lost.max` are away, or have slow disks. Their replicas stay.
    case manyLost
    case manySlow
    /// A node dies while a copy for its group gets nowhere. Repair does not wait for that.
    case lossBesideCopy
    /// One follower lags, the other's whole disk is put back from a copy, and their leader dies. They wait for it.
    case olderDisk
}

/// A fault in the driver, not in the cores, that must be noticed: proof that the checks can fail.
public enum ClusterCanary: String, Sendable, CaseIterable {
    /// Writes are answered when they are proposed.
    case hastyAnswers
}

public struct ClusterOptions: Sendable {
    public var seed: UInt64
    /// Simulated length of the time with disturbances.
    public var seconds: UInt64
    /// Of those that the seed draws only these happen, and of these only the first ones.
    public var kinds: [Disturbance]
    public var disturbancesMax: Int
    public var canary: ClusterCanary?
    /// It ends with a revival, whatever the seed draws, and has no trial.
    public let revives: Bool

    var nodes = 5
    var spares = 1
    let controllers = 3
    let routers = 2
    var clients = 6
    var groups = 2
    var lossPermille: UInt64 = 0
    var duplicatePermille: UInt64 = 0
    var delayMicrosMax: UInt64 = 1_000
    var diskMicrosMax: UInt64 = 1_000
    var driftPartsPerMillionMax: UInt64 = 0
    var wallSkewMillisMax: UInt64 = 0
    /// Wall clocks jump while the cluster is disturbed.
    var setsClocks = false
    var pauseMillisMax: UInt64 = 2_000
    var thinkMillisMax: UInt64 = 20
    /// The cluster rises to the highest level while it is disturbed. From the second one on routers number writes, so
    /// that the next leader can tell what became of them.
    var raisesLevels = false
    /// 0: nodes name none.
    var zones = 0
    var trial: Trial?
    /// Some disks are nearly full when a node is lost for good.
    var hasTightDisks = false
    /// At the end nothing happens for minutes.
    var idles = false
    /// An operation is paused when a node is lost for good.
    var leavesWorkPaused = false
    /// At the end a majority is lost instead of a minority, and the replica that is left lags.
    var losesMajority = false
    /// Of the groups.
    var tuning = Tuning()

    /// Draws everything but what the caller fixes. `kinds`: nil for those that the seed draws.
    public init(
        seed: UInt64, seconds: UInt64 = 20, kinds: [Disturbance]? = nil,
        disturbancesMax: Int = .max, canary: ClusterCanary? = nil, revives: Bool = false
    ) {
        self.seed = seed
        self.seconds = seconds
        self.disturbancesMax = disturbancesMax
        self.canary = canary
        self.revives = revives
        var random = SeededRandom(seed: SeededRandom.mix(seed &+ 0xC1))
        func pick<T>(_ choices: [T]) -> T { choices[Int(random.below(UInt64(choices.count)))] }
        func coin() -> Bool { random.chance(1, in: 2) }
        // Whole classes are off in some runs and dominate others.
        let drawn = Disturbance.allCases.filter { _ in coin() }
        self.kinds = kinds ?? drawn
        nodes = pick([4, 5, 6])
        spares = pick([0, 1])
        groups = pick([2, 3])
        clients = pick([3, 6, 12])
        lossPermille = pick([0, 0, 10, 100])
        duplicatePermille = pick([0, 0, 10, 100])
        delayMicrosMax = pick([300, 1_000, 10_000])
        diskMicrosMax = pick([300, 1_000, 10_000])
        driftPartsPerMillionMax = coin() ? 9_900 : 0
        wallSkewMillisMax = pick([0, 50, 5_000])
        pauseMillisMax = pick([600, 2_000, 6_000])
        thinkMillisMax = pick([5, 20, 100])
        raisesLevels = coin()
        // In turn, so that a few seeds have them all.
        let turn = Int(seed % UInt64(Trial.allCases.count + 1))
        trial = turn < Trial.allCases.count ? Trial.allCases[turn] : nil
        zones = pick([0, 0, 3])
        hasTightDisks = random.chance(1, in: 4)
        idles = hasTightDisks && random.chance(1, in: 4)
        leavesWorkPaused = coin()
        if coin() {
            // Small bounds, so that their edges and snapshots come soon.
            tuning.appendEntriesMax = 8
            tuning.appendsInFlightMax = 4
            tuning.retainedBytesMax = 512
            tuning.restoreBytesMax = 4_096
        }
        losesMajority = raisesLevels && !idles && coin()
        setsClocks = random.chance(1, in: 3) && !revives
        if revives { (raisesLevels, losesMajority, trial) = (true, true, nil) }
    }

    /// The `kvsim` command that runs the same again.
    public var command: String {
        var command = "kvsim cluster --seed \(seed) --seconds \(seconds) --only "
        command += kinds.isEmpty ? "none" : kinds.map(\.rawValue).joined(separator: ",")
        if disturbancesMax != .max { command += " --disturbances \(disturbancesMax)" }
        if let canary { command += " --canary \(canary.rawValue)" }
        if revives { command += " --revive" }
        return command
    }
}

/// What was broken: the same cause breaks the same rule, wherever it is looked for.
public enum ClusterRule: String, Sendable {
    /// Votes, logs, leases and replicas of one group.
    case replication
    /// What the groups hold together, and who may write it.
    case ownership
    /// What clients were told.
    case history
    /// Clients got an error that nothing excuses.
    case service
    case metadata
    /// What the controller takes away, where it puts it, and what it says of that.
    case repair
    /// Everything healed, and something did not end.
    case progress
}

public struct ClusterReport: Sendable {
    public struct Failure: Sendable {
        public var rule: ClusterRule
        public var text: String
        /// Simulated, in milliseconds.
        public var time: UInt64
    }

    public var options: ClusterOptions
    /// Nil: every rule held, and everything ended.
    public var failure: Failure?
    /// Over every event of the run.
    public var digest: UInt64 = 0
    public var simulatedNanoseconds: UInt64 = 0
    public var events: UInt64 = 0
    public var writes = 0
    public var reads = 0
    /// Operations that ended with an error.
    public var errors = 0
    /// In the order of `Disturbance.allCases`.
    public var disturbances = [Int](repeating: 0, count: Disturbance.allCases.count)
    public var clocksSet = 0
    /// Of the operators, that ended well.
    public var operationsDone = 0
    /// Nil also when the cluster had nothing to do it with.
    public var trial: Trial?
    /// Whether a node was lost beside paused work.
    public var leftWorkPaused = false
    /// Of the reconciliations behind revivals.
    public var reconciled: [String] = []
    public var controllersActed = 0
    public var snapshots = 0
    /// Reads and writes that had to ask the former owner of a shard.
    public var fetches = 0
    /// Reads whose answer waited for a majority.
    public var confirmedReads = 0
    /// What the controllers decided last, the newest at the end.
    public var story: [String] = []
}
