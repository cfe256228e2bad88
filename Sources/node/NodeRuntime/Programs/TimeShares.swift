import KVBase

/// Identifies one user's programs on one shard. A node divides its time for programs fairly among such flows.
struct ProgramFlow: Hashable {
    /// A hash of the user's name.
    let user: UInt64
    let shard: ShardID
}

/// Shares the event loop's time for programs equally between users, and a user's part between its shards.
///
/// In each *round*, a flow may start programs until it has used its part. A round is normally one turn. It continues
/// after a turn that may have been too short for all flows, so that those which were served wait for the others.
struct TimeShares {
    /// A user's time in one round.
    static let quantum = Nanoseconds.milliseconds(4)
    private static let fullTurn = Nanoseconds(TurnShares.engineShare.count / 2)

    private var used: [ProgramFlow: Nanoseconds] = [:]
    /// The number of each user's flows in `used`.
    private var flowCounts: [UInt64: UInt64] = [:]
    private var turnTime = Nanoseconds.zero

    func mayRun(_ flow: ProgramFlow) -> Bool {
        guard let time = used[flow] else { return true }
        return time * flowCounts[flow.user]! < Self.quantum
    }

    mutating func add(_ time: Nanoseconds, to flow: ProgramFlow) {
        turnTime = turnTime + time
        if let index = used.index(forKey: flow) {
            used.values[index] = used.values[index] + time
        } else {
            used[flow] = time
            flowCounts[flow.user, default: 0] += 1
        }
    }

    mutating func endTurn() {
        guard !used.isEmpty, exchange(&turnTime, with: .zero) < Self.fullTurn else { return }
        used.removeAll(keepingCapacity: used.count < 64)
        flowCounts.removeAll(keepingCapacity: flowCounts.count < 64)
    }
}
