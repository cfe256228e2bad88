// Chooses the length of the next step: short while something happens, long in quiet times.

/// All times are in seconds.
struct Pace {
    /// Below the 20 minutes after which the controller considers the statistics of cold shards interrupted.
    private static let stepMax = 900
    /// The controller considers a link lossy only while it has two such reports within 30 s.
    static let lossyStepMax = 20
    /// A timer that a disturbance starts fires late by at most this fraction of its length.
    private static let precision = 4
    /// The next step of an operation can take another round of heartbeats.
    private static let reactionSeconds = 2
    /// A balancing round normally has its verdict this long after its last step.
    private static let measuringSeconds = 25

    private var disturbedAt = 0
    private var activeAt = 0

    /// Something has failed or recovered, or the load has moved.
    mutating func recordDisturbance(at second: Int) { disturbedAt = second }

    /// An operation has begun or advanced, a leader has changed, or a copy has ended.
    mutating func recordActivity(at second: Int) { activeAt = second }

    /// `isMeasuring`: the balancer is counting reports, of which it expects one per second.
    func step(at second: Int, isMeasuring: Bool) -> Int {
        let idle = second - activeAt
        if idle < (isMeasuring ? Self.measuringSeconds : Self.reactionSeconds) { return 1 }
        let afterActivity = isMeasuring ? idle / Self.precision : 2 * idle
        return max(1, min((second - disturbedAt) / Self.precision, afterActivity, Self.stepMax))
    }

    /// Failure detection and elections take fractions of a second.
    func needsFineTicks(at second: Int) -> Bool { second == disturbedAt }
}
