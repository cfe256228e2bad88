import KVBase

/// Limits the load, which decides how much CPU time a run takes. Races need several commands at once, so most commands
/// are sent in bursts, above a light steady load.
struct Pacer {
    private static let burstCommands = 200
    /// From the start of one burst to the start of the next.
    private static let burstInterval = Nanoseconds.milliseconds(500)...Nanoseconds.seconds(2)

    private let mix: Mix
    private let clients: Int
    private let thinkTimeMax: Nanoseconds
    private var burstStart = Instant.origin
    private var remainingCommands = 0

    init(clients: Int, _ mix: Mix) {
        (self.clients, self.mix) = (clients, mix)
        thinkTimeMax = .milliseconds(mix.any([2, 10, 30]))
    }

    var isInBurst: Bool { remainingCommands > 0 }
    var isRampingUp: Bool { remainingCommands > Self.burstCommands * 4 / 5 }

    func isBurstDue(at now: Instant) -> Bool { now - burstStart >= Self.burstInterval.upperBound }

    /// False if the previous one is too recent.
    mutating func beginBurst(at now: Instant) -> Bool {
        guard now - burstStart >= Self.burstInterval.lowerBound else { return false }
        (burstStart, remainingCommands) = (now, Self.burstCommands)
        return true
    }

    func thinkTime() -> Nanoseconds { mix.duration(upTo: thinkTimeMax) }

    /// How long a client waits after a pipeline.
    mutating func delay(afterCommands count: Int, at pace: Workload.Pace) -> Nanoseconds {
        remainingCommands -= count
        if isInBurst { return thinkTime() }
        let commandsPerSecond = pace == .busy ? 80 : 20
        return thinkTime()
            + .milliseconds(UInt64(min(1_000, 1_000 * count * clients / commandsPerSecond)))
    }
}
