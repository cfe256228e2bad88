// The arguments of one seeded run.

/// A bug injected on purpose, to show that the checks can fail.
public enum ClusterCanary: String, Codable, Sendable, CaseIterable {
    /// Writes are acknowledged before they are applied.
    case hastyAnswers
    /// The log acknowledges writes before they are durable.
    case lyingDisk
    /// After a handover, the source's store still maps to the records.
    case sharedSpan
    /// After a handover, neither store maps to the records.
    case orphanedSpan
}

/// What a caller can choose. The seed determines everything else; see `RunPlan`.
public struct ClusterOptions: Codable, Sendable {
    public let seed: UInt64
    /// Simulated duration of the phase with disturbances.
    public var seconds: UInt64
    /// The enabled disturbances.
    public var kinds: [Disturbance]
    /// Later disturbances are skipped.
    public var disturbancesMax: Int
    public var canary: ClusterCanary?
    /// Skips the trial, and ends with an unsafe quorum recovery.
    public let revives: Bool
    /// Runs a data backup, and restores from it instead of the trial and the ending.
    public let restores: Bool
    /// Clients publish and subscribe at every router.
    public var publishes = false
    /// The groups start on the same disks, so that most moves are handovers, and faults aim at them.
    public let handsOver: Bool
    /// The run has a `FaultyMachine`. Naming one of its faults in `kinds` implies this.
    public let isFaulty: Bool

    /// Without `kinds`, the seed selects them.
    public init(
        seed: UInt64, seconds: UInt64 = 20, kinds: [Disturbance]? = nil,
        disturbancesMax: Int = .max, canary: ClusterCanary? = nil, revives: Bool = false,
        restores: Bool = false, handsOver: Bool = false, isFaulty: Bool = false
    ) {
        self.seed = seed
        self.seconds = seconds
        self.kinds =
            kinds
            ?? RunPlan(
                seed: seed, revives: revives, restores: restores, handsOver: handsOver,
                isFaulty: isFaulty
            ).kinds
        self.isFaulty = isFaulty || self.kinds.contains(where: \.isMachineFault)
        self.disturbancesMax = disturbancesMax
        self.canary = canary
        self.revives = revives
        self.restores = restores
        self.handsOver = handsOver
    }

    /// The command that repeats the run.
    public var command: String {
        var command = "kvsim cluster --seed \(seed) --seconds \(seconds) --only "
        command += kinds.isEmpty ? "none" : kinds.map(\.rawValue).joined(separator: ",")
        if disturbancesMax != .max { command += " --disturbances \(disturbancesMax)" }
        if let canary { command += " --canary \(canary.rawValue)" }
        if revives { command += " --revive" }
        if restores { command += " --backups" }
        if publishes { command += " --pubsub" }
        if handsOver { command += " --handovers" }
        if isFaulty { command += " --faulty" }
        return command
    }
}
