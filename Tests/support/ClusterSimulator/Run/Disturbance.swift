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

    static let work = allCases.filter(\.isWork)

    /// Whether this is an operator's request.
    var isWork: Bool {
        switch self {
        case .split, .move, .merge, .replace, .transfer, .cancel, .drain, .pause: true
        default: false
        }
    }
}
