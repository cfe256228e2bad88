// Round trips to the other nodes, and the clock of this one beside the active controller's.

import EventLoop
import KVBase
import RPC
import ShardCore

extension NodeServer {
    /// Called every second. Pings travel beside the data path, one to each peer, however many groups
    /// there are.
    func ping() {
        peers.ping()
        controllers.ping(clockOffset: clockOffset.value(at: now))
    }

    /// The wall clock by which records are dated, in nanoseconds since 1970.
    var versionTime: UInt64 { clockOffset.bounded(EventLoop.wallClockNanoseconds(), at: now) }

    /// Groups led here whose newest versions are dated further ahead than any clock may be, the furthest first.
    var datedAhead: [DatedAhead] {
        let wallClock = EventLoop.wallClockNanoseconds()
        let present = Instant(nanoseconds: clockOffset.reference(wallClock, at: now))
        let ahead = replicas.elements.filter(\.isLeader).compactMap { replica -> DatedAhead? in
            let time = Instant(nanoseconds: replica.clock.floor.time) - present
            return time > ClockOffset.bound ? DatedAhead(group: replica.group, time: time) : nil
        }
        return Array(ahead.sorted { $0.time > $1.time }.prefix(Self.datedAheadMax))
    }

    private static let datedAheadMax = 16

    /// A controller that acts has answered.
    func compareClock(_ trip: RoundTrip, with name: String) {
        clockOffset.record(
            trip, from: name, now: now, wallClock: EventLoop.wallClockNanoseconds())
    }
}
