// Kinds of work that may each look into engines for `TurnShares.engineShare` of a turn.

import KVBase

struct TurnShares {
    /// The time per turn for which one kind of work, or one group's entries, may read from engines. A lookup can take a
    /// millisecond on a cold disk or near long keys, and one command can need tens of thousands, so without this limit
    /// groups would lose their leader.
    static let engineShare = Nanoseconds.milliseconds(20)

    struct Share {
        private var end: Instant?

        /// When the share is used up. It starts with the first call in a turn.
        mutating func end(from now: Instant) -> Instant {
            let end = end ?? now + TurnShares.engineShare
            self.end = end
            return end
        }
    }

    var requests = Share()
    /// The share for looking up the records of large transactions, of all groups together.
    var fetching = Share()
    /// The share for transactions on shards that are being copied here.
    var importing = Share()
    var shardReads = Share()
    var programs = Share()
}
