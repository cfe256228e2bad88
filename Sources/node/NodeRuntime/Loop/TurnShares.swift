// Kinds of work that may each look into engines for `NodeServer.engineShare` of a turn.

import KVBase

struct TurnShares {
    struct Share {
        private var end: Instant?

        /// It begins when it is first asked for.
        mutating func end(from now: Instant) -> Instant {
            let end = end ?? now + NodeServer.engineShare
            self.end = end
            return end
        }
    }

    var requests = Share()
    /// For large transactions, of all groups together.
    var fetching = Share()
    /// For transactions on shards that are being copied here.
    var importing = Share()
    var shardReads = Share()
    var programs = Share()
}
