// What a leader tells the target of a snapshot transfer about its log and its other followers.

import KVBase
import ReplicationCore

extension SnapshotLease {
    /// A follower that is being sent entries.
    public struct Follower: Sendable {
        var member: Member
        var match: LogIndex
        /// The time since the last heartbeat that the follower has answered.
        var silence: Nanoseconds

        public init(member: Member, match: LogIndex, silence: Nanoseconds) {
            (self.member, self.match, self.silence) = (member, match, silence)
        }
    }

    private static let silenceMax = Nanoseconds.seconds(1)

    /// Updates the lease's `floor`, `followers` and `hasMajority` from the state of the followers in `replicating`. The
    /// leader's log begins after `logStart`, and its entries in memory after `memoryStart`.
    public mutating func renew(
        _ replicating: [Follower], in membership: Membership, logStart: LogIndex,
        memoryStart: LogIndex
    ) {
        floor = max(floor, logStart)
        let (needed, leader) = (max(floor, memoryStart), leader)
        let upToDate = replicating.filter { $0.match >= needed && $0.silence <= Self.silenceMax }
            .map(\.member)
        followers = upToDate.map(\.node)
        hasMajority = [membership.voters, membership.outgoing].allSatisfy { voters in
            let count = voters.count { $0.replica == leader || upToDate.contains($0) }
            return voters.isEmpty || count > voters.count / 2
        }
    }
}
