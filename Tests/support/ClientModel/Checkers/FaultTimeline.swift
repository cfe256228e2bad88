import KVBase

/// What clients have to tolerate. Operator actions are not faults.
public enum ClusterCondition: Comparable, Sendable {
    case healthy
    /// One node has failed in a way that routers must hide. `ACKS LEADER` writes may be lost.
    case failover
    /// Any command may fail.
    case faulty
}

/// The cluster's condition over time.
struct FaultTimeline {
    private var changes = [(time: Instant.origin, condition: ClusterCondition.faulty)]

    /// When an `ACKS ALL` write was waiting for a replica that needed a snapshot, in order.
    private var snapshotWaits: [Instant] = []
    /// When a leader saw that a voter needed a snapshot, in order.
    private var voterSnapshots: [Instant] = []

    private static let leaderStepIntervalMax = Nanoseconds.milliseconds(200)

    var current: ClusterCondition { changes[changes.count - 1].condition }

    mutating func set(_ condition: ClusterCondition, at time: Instant) {
        if condition != current { changes.append((time, condition)) }
    }

    mutating func recordVoterSnapshot(at time: Instant, isAwaited: Bool) {
        if voterSnapshots.last != time { voterSnapshots.append(time) }
        if isAwaited, snapshotWaits.last != time { snapshotWaits.append(time) }
    }

    /// A refusal is no step of the leader, so the last step before the request counts too.
    func hasVoterSnapshot(from start: Instant, to end: Instant) -> Bool {
        voterSnapshots.last { $0 <= end }.map { $0 + Self.leaderStepIntervalMax >= start } ?? false
    }

    func hasSnapshotWait(from start: Instant, to end: Instant) -> Bool {
        snapshotWaits.last { $0 <= end }.map { $0 >= start } ?? false
    }

    func worst(from start: Instant, to end: Instant) -> ClusterCondition {
        var worst = ClusterCondition.healthy
        for change in changes.reversed() where change.time <= end {
            worst = max(worst, change.condition)
            if change.time <= start { break }
        }
        return worst
    }

    /// The first healthy moment from `time` on.
    func recovery(after time: Instant) -> Instant {
        guard worst(from: time, to: time) != .healthy else { return time }
        return changes.first { $0.time > time && $0.condition == .healthy }?.time ?? .distantFuture
    }
}
