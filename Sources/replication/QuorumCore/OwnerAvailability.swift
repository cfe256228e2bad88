import KVBase

/// Tracks which owners have failed to respond to one operation in one epoch. Hint replicas hold almost none of a
/// table's records, so they may count toward a quorum only once each owner has responded or is unavailable.
struct OwnerAvailability: Sendable {
    private struct Pending {
        let replica: ReplicaID
        /// The time of the first request since the replica's last success.
        let since: Instant
        var hasRefused = false
        var isUnavailable = false
    }

    /// How many request timeouts an owner may remain in another epoch before it is unavailable.
    private static let epochTimeouts: UInt64 = 5

    private let policy: QuorumPolicy
    private let patience: Nanoseconds
    /// The replicas whose last request has not succeeded. Always empty unless the table has sloppy quorums.
    private var pending: [Pending] = []

    init(policy: QuorumPolicy, patience: Nanoseconds) {
        self.policy = policy
        self.patience = patience
    }

    mutating func reset() { pending = [] }

    mutating func didSend(to replica: ReplicaID, now: Instant) {
        guard policy.isSloppy else { return }
        if let index = index(of: replica) {
            pending[index].hasRefused = false
        } else {
            pending.append(Pending(replica: replica, since: now))
        }
    }

    mutating func didSucceed(at replica: ReplicaID) {
        if let index = index(of: replica) { pending.remove(at: index) }
    }

    /// Records that a replica refused a request, and marks it unavailable. If the reason is a different epoch, it is
    /// marked only after `epochTimeouts` timeouts, since a new placement reaches routers and replicas at slightly
    /// different times.
    mutating func didRefuse(at replica: ReplicaID, hasOtherEpoch: Bool, now: Instant) {
        guard let index = index(of: replica) else { return }
        pending[index].hasRefused = true
        if !hasOtherEpoch || now - pending[index].since >= patience * Self.epochTimeouts {
            pending[index].isUnavailable = true
        }
    }

    /// Marks the replicas that have not responded as unavailable. Returns whether this newly marked any of `owners`.
    mutating func didTimeOut(owners: [ReplicaID]) -> Bool {
        var isChanged = false
        for index in pending.indices
        where !pending[index].hasRefused && !pending[index].isUnavailable {
            pending[index].isUnavailable = true
            isChanged = isChanged || owners.contains(pending[index].replica)
        }
        return isChanged
    }

    /// Whether the replicas that have responded, `replicas`, include at least `needed` of `owners`. With sloppy
    /// quorums, `hintReplicas` count too, but only once every owner has responded or is unavailable.
    func isQuorum(
        _ replicas: [ReplicaID], of owners: [ReplicaID], hintReplicas: [ReplicaID], needed: Int
    ) -> Bool {
        let count = owners.count(where: replicas.contains)
        guard count < needed else { return true }
        return policy.isSloppy && count + hintReplicas.count(where: replicas.contains) >= needed
            && owners.allSatisfy { replicas.contains($0) || isUnavailable($0) }
    }

    private func isUnavailable(_ replica: ReplicaID) -> Bool {
        index(of: replica).map { pending[$0].isUnavailable } ?? false
    }

    private func index(of replica: ReplicaID) -> Int? {
        pending.firstIndex { $0.replica == replica }
    }
}
