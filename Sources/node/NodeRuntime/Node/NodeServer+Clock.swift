// Round trips to the other nodes, and the clock of this one beside the active controller's.

import EventLoop
import KVBase
import RPC
import ShardCore

extension NodeServer {
    /// Called every second. Pings travel beside the data path, one to each peer, however many groups
    /// there are.
    func ping() {
        context.peers.ping()
        controllers.ping(clockOffset: context.clockOffset.value(at: now))
    }

    /// Groups led here whose newest versions are dated further ahead than any clock may be, the furthest first.
    var datedAhead: [DatedAhead] {
        let wallClock = EventLoop.wallClockNanoseconds()
        let present = Instant(nanoseconds: context.clockOffset.reference(wallClock, at: now))
        let ahead = replicas.elements.filter(\.isLeader).compactMap { replica -> DatedAhead? in
            let time = Instant(nanoseconds: replica.writes.clock.floor.time) - present
            return time > ClockOffset.bound ? DatedAhead(group: replica.group, time: time) : nil
        }
        return Array(ahead.sorted { $0.time > $1.time }.prefix(Self.datedAheadMax))
    }

    private static let datedAheadMax = 16

}
