import KVBase
import ShardCore

/// The `checkDisks` step of a `ShardMove`, which waits until enough nodes confirm that they hold the fenced shard's
/// records. A handover copies nothing, so those records must be on a majority of the disks before the target takes
/// them. Otherwise, losing a minority could lose them.
struct HandoverCheck: Sendable {
    enum Verdict: Equatable {
        case pending(ask: [NodeID])
        case passed
        case failed(String)
    }

    /// How long to wait for the remaining live nodes although a majority is ready. A node that is not ready by then
    /// will need a snapshot.
    private static let minorityPatience = Nanoseconds.seconds(1)
    /// How long to wait for a majority of the nodes. Clients are waiting, so after that the shard is copied instead.
    private static let majorityPatience = Nanoseconds.seconds(2)

    private var startedAt: Instant?
    private var ready: Set<NodeID> = []
    private var refused: Set<NodeID> = []
    /// When each node that has not responded yet was last asked. Its iteration order is never used.
    private var askedAt: [NodeID: Instant] = [:]
    private var lastError: String?

    mutating func observe(_ error: DatabaseError?, from node: NodeID) {
        askedAt[node] = nil
        guard let error else {
            ready.insert(node)
            return
        }
        lastError = error.message
        if error.code == .refused { refused.insert(node) }
    }

    mutating func advance(voters: [NodeID], isLive: (NodeID) -> Bool, now: Instant) -> Verdict {
        let start = startedAt ?? now
        startedAt = start
        let majority = voters.count / 2 + 1
        let readyCount = voters.count { ready.contains($0) }
        let undecided = voters.filter { !ready.contains($0) && !refused.contains($0) }
        let awaited = undecided.filter(isLive)
        if readyCount >= majority {
            if awaited.isEmpty || now - start >= Self.minorityPatience { return .passed }
        } else if readyCount + undecided.count < majority || now - start >= Self.majorityPatience {
            return .failed(
                "only \(readyCount) of \(voters.count) nodes were ready for a handover"
                    + (lastError.map { ": \($0)" } ?? ""))
        }
        let due = awaited.filter { node in
            askedAt[node].map { now - $0 > NodeCommand.handoverCheckTime } ?? true
        }
        for node in due { askedAt[node] = now }
        return .pending(ask: due)
    }
}
