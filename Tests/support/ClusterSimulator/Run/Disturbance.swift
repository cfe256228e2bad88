// What a seeded run does to a cluster. The raw values are arguments of `kvsim cluster`.

/// A fault or an operator's request. Reordering the cases changes what each seed does.
public enum Disturbance: String, Codable, Sendable, CaseIterable {
    case killNode
    case killLeader
    case killAllNodes
    case pauseNode
    /// Random links fail, in one direction or both.
    case cutLinks
    case cutOffNode
    case splitNetwork
    /// Writes take seconds.
    case slowDisk
    case fullDisk
    /// A node crashes, and a replica's engine state is rolled back to an older copy.
    case putBack
    /// A replica detects corruption, or one of a node's disks fails and is replaced.
    case damage
    case killController
    case pauseController
    case killRouter
    case pauseRouter
    /// A daemon's connections are reset, which loses the messages in flight.
    case resetConnections
    /// A daemon gets SIGTERM, and is started again later.
    case stopDaemon
    case slowControllerDisk
    case split
    case move
    case merge
    case replace
    case transfer
    case cancel
    case drain
    /// An operation is paused until the faults end.
    case pause
    /// The faulty machine's node or controller restarts from an old copy of its disks.
    case revertNode
    case revertController
    /// A follower's record has its former value, or that of another record.
    case lostWrite
    case flippedBit
    /// The faulty machine's wall clocks are wrong by up to weeks.
    case clockStep
    /// The faulty machine stands still with all its clocks.
    case pauseMachine
    /// A second process runs on a copy of the faulty machine's node.
    case cloneNode

    /// What any run may draw.
    static let ordinary = allCases.filter { !$0.isMachineFault }
    static let machineFaults = allCases.filter(\.isMachineFault)
    static let work = allCases.filter(\.isWork)

    /// Whether only a `FaultyMachine` has this fault.
    var isMachineFault: Bool {
        switch self {
        case .revertNode, .revertController, .lostWrite, .flippedBit, .clockStep, .pauseMachine,
            .cloneNode:
            true
        default: false
        }
    }

    /// Whether this is an operator's request.
    var isWork: Bool {
        switch self {
        case .split, .move, .merge, .replace, .transfer, .cancel, .drain, .pause: true
        default: false
        }
    }
}
