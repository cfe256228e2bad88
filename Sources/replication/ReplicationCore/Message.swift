// The Raft messages between the replicas of one group. The runtime adds the group and addresses,
// and coalesces the heartbeats of all groups between two nodes into one frame.

import KVBase

public enum Message: Hashable, Sendable {
    /// Requests a vote. A pre-vote only asks whether the vote would be granted, and changes
    /// nothing. `leaseReleased` means that the leader gave up its lease for this transfer, so the
    /// voter's promise to it does not bind.
    case voteRequest(
        term: Term, lastPosition: LogPosition, isPreVote: Bool, leaseReleased: Bool)
    /// Grants or refuses a vote. `retryAfter` is the remaining time of the lease promise that
    /// forbids the vote, and otherwise zero.
    case voteResponse(term: Term, isPreVote: Bool, granted: Bool, retryAfter: Nanoseconds)
    /// Appends the entries that follow `previous`. A probe has none.
    case append(term: Term, previous: LogPosition, entries: [LogEntry], commit: LogIndex)
    /// Accepts or refuses an append. `match` is the highest index that is durable at the follower
    /// and known to equal the leader's. After a refusal, `hint` is where the leader should try
    /// next: the follower's last position with a term not above the leader's.
    case appendResponse(term: Term, accepted: Bool, match: LogIndex, hint: LogPosition)
    /// Renews the leader's lease. `sentAt` is the leader's clock, and `round` numbers quorum reads; the response echoes
    /// both. `heard` echoes the `stamp` of the follower's latest response, if the leader holds its lease, so that the
    /// follower can bound its staleness (`StateAge`). `isBrief` asks for a shorter promise not to vote (`Lease`).
    case heartbeat(
        term: Term, commit: LogIndex, sentAt: Instant, round: UInt64, heard: UInt64? = nil,
        isBrief: Bool = false)
    /// A follower's response to a heartbeat. If `accepted`, the follower promises not to vote for another replica for
    /// the lease duration after receipt. `stamp` is a reading of the follower's own clock.
    case heartbeatResponse(
        term: Term, accepted: Bool, sentAt: Instant, round: UInt64, match: LogIndex,
        stamp: UInt64? = nil)
    /// Tells the target of a leadership transfer to start an election at once. The sender has given
    /// up its lease for the rest of this term.
    case timeoutNow(term: Term)
    /// Tells the leader that the sender, a follower, has durably installed a snapshot as of `position`.
    case snapshotInstalled(term: Term, position: LogPosition)
    /// Tells a follower to keep the entries after the committed index `above`, which some member may still need. No
    /// member needs earlier ones.
    case retain(term: Term, above: LogIndex)
    /// Tells a follower that the group is idle, and that the next heartbeat follows after `Tuning.sleepInterval`.
    case sleep(term: Term)
    /// Tells a member that the sender no longer sleeps, and needs regular heartbeats.
    case wake(term: Term)

    public var term: Term {
        switch self {
        case .voteRequest(let term, _, _, _), .voteResponse(let term, _, _, _),
            .append(let term, _, _, _), .appendResponse(let term, _, _, _),
            .heartbeat(let term, _, _, _, _, _), .heartbeatResponse(let term, _, _, _, _, _),
            .timeoutNow(let term), .snapshotInstalled(let term, _), .retain(let term, _),
            .sleep(let term), .wake(let term):
            return term
        }
    }
}
