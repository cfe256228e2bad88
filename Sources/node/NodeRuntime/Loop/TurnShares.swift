// Limits the time for which each kind of work may read from engines in one turn, to `TurnShares.engineShare`.

import KVBase

struct TurnShares {
    /// The time per turn for which one kind of work, or one group's entries, may read from engines. A lookup can take a
    /// millisecond on a cold disk or near long keys, and one command can need tens of thousands, so without this limit
    /// groups would lose their leader.
    static let engineShare = Nanoseconds.milliseconds(20)

    struct Share {
        private var end: Instant?

        /// Returns the time at which this share of the turn runs out: `engineShare` after the first call in the turn.
        mutating func end(from now: Instant) -> Instant {
            let end = end ?? now + TurnShares.engineShare
            self.end = end
            return end
        }
    }

    var requests = Share()
    /// The time per turn for looking up the records of large transactions, shared by all groups.
    var fetching = Share()
    /// The time per turn for transactions on shards that are being copied to this node.
    var importing = Share()
    var shardReads = Share()
    var programs = Share()
}
