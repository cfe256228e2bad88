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
    /// Replicas whose last request has not succeeded. Always empty for a strict table.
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

    /// Records that a replica refused a request. A new placement reaches routers and replicas at
    /// slightly different times, so a refusal for that reason is an outage only if it lasts.
    mutating func didRefuse(at replica: ReplicaID, hasOtherEpoch: Bool, now: Instant) {
        guard let index = index(of: replica) else { return }
        pending[index].hasRefused = true
        if !hasOtherEpoch || now - pending[index].since >= patience * Self.epochTimeouts {
            pending[index].isUnavailable = true
        }
    }

    /// Marks the replicas that have not responded as unavailable. Returns whether one of `owners` is newly so.
    mutating func didTimeOut(owners: [ReplicaID]) -> Bool {
        var isChanged = false
        for index in pending.indices
        where !pending[index].hasRefused && !pending[index].isUnavailable {
            pending[index].isUnavailable = true
            isChanged = isChanged || owners.contains(pending[index].replica)
        }
        return isChanged
    }

    /// Whether the responses of `replicas` are a quorum of `needed` for `owners`. Those of `hintReplicas` count only once
    /// every owner has responded or is unavailable.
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
