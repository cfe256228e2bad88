// The requests, bytes and CPU time of one shard, and the cost that follows from them.

import KVBase
import ShardCore

struct ShardCounters: Sendable {
    let shard: ShardID
    var group: GroupID
    var reads = WindowCounter()
    var writes = WindowCounter()
    /// The bytes of keys and values that were read. `bytesWritten` counts those written.
    var bytesRead = WindowCounter()
    var bytesWritten = WindowCounter()
    /// The bytes of the pages that scans returned. Their CPU time is counted in `timed`.
    var bytesListed = WindowCounter()
    /// The measured CPU time on the leader, in nanoseconds. `followerTime` is the time on each follower.
    var timed = WindowCounter()
    var followerTime = WindowCounter()
    var followers: UInt8 = 0
    /// Whether the measured CPU times cover all requests, so that no estimate from request counts is added to the cost.
    var isMeasured = false
    /// When another group handed the shard over, or nil once that no longer affects its rates.
    var since: Instant?

    var isIdle: Bool { reads.isIdle && writes.isIdle }

    /// The shard's CPU time in the current window, on all replicas.
    var heat: TimedHeat {
        let counted = NodeTime(
            reads: reads.current, writes: writes.current, bytesRead: bytesRead.current,
            bytesWritten: bytesWritten.current)
        let measured = (timed.current + UInt64(followers) * followerTime.current) / 1_000
        let heat = Heat(
            reads: reads.current, writes: writes.current,
            bytes: bytesRead.current + bytesWritten.current + bytesListed.current,
            time: measured + (isMeasured ? 0 : counted.weight / 1_000))
        return TimedHeat(
            shard: ShardHeat(shard: shard, heat: heat), timed: UInt32(clamping: measured))
    }

    func rates(in window: RateWindow, now: Instant) -> CostRates {
        CostRates(
            bytesRead: window.rate(bytesRead, since: since, now),
            bytesWritten: window.rate(bytesWritten, since: since, now),
            timed: window.rate(timed, since: since, now) / 1_000,
            followerTime: window.rate(followerTime, since: since, now) / 1_000,
            isMeasured: isMeasured)
    }

    /// Starts a new window.
    mutating func turn() {
        reads.turn()
        writes.turn()
        bytesRead.turn()
        bytesWritten.turn()
        bytesListed.turn()
        timed.turn()
        followerTime.turn()
    }

    /// Moves the fraction `part / whole` of all counts to a new shard.
    mutating func split(_ part: UInt64, of whole: UInt64, into right: ShardID) -> ShardCounters {
        var upper = ShardCounters(
            shard: right, group: group, followers: followers, isMeasured: isMeasured, since: since)
        upper.reads = reads.split(part, of: whole)
        upper.writes = writes.split(part, of: whole)
        upper.bytesRead = bytesRead.split(part, of: whole)
        upper.bytesWritten = bytesWritten.split(part, of: whole)
        upper.bytesListed = bytesListed.split(part, of: whole)
        upper.timed = timed.split(part, of: whole)
        upper.followerTime = followerTime.split(part, of: whole)
        return upper
    }

    mutating func merge(_ other: ShardCounters) {
        reads.merge(other.reads)
        writes.merge(other.writes)
        bytesRead.merge(other.bytesRead)
        bytesWritten.merge(other.bytesWritten)
        bytesListed.merge(other.bytesListed)
        timed.merge(other.timed)
        followerTime.merge(other.followerTime)
        followers = max(followers, other.followers)
    }
}

/// The bytes and microseconds per second that determine the cost of a shard or group.
struct CostRates {
    var bytesRead: UInt64 = 0
    var bytesWritten: UInt64 = 0
    var timed: UInt64 = 0
    var followerTime: UInt64 = 0
    var isMeasured = false

    mutating func add(_ other: CostRates) {
        bytesRead += other.bytesRead
        bytesWritten += other.bytesWritten
        timed += other.timed
        followerTime += other.followerTime
        isMeasured = isMeasured || other.isMeasured
    }

    func cost(reads: UInt64, writes: UInt64) -> LoadCost {
        let measured = LoadCost(
            leader: UInt32(clamping: timed), follower: UInt32(clamping: followerTime))
        guard !isMeasured else { return measured }
        return measured
            + LoadCost(
                reads: reads, writes: writes, bytesRead: bytesRead, bytesWritten: bytesWritten)
    }
}

struct TimedHeat: Sendable {
    let shard: ShardHeat
    /// The microseconds of the shard's CPU time that were measured, not estimated from request counts.
    let timed: UInt32

    /// Returns as many of the costliest entries as fit in a report.
    static func costliest(of all: [TimedHeat]) -> [TimedHeat] {
        guard all.count > LoadReport.heatMax else { return all }
        // Selecting by the magnitude of the time needs no sorting. Within the lowest magnitude, earlier entries win.
        func magnitude(_ entry: TimedHeat) -> Int {
            UInt64.bitWidth - entry.shard.heat.time.leadingZeroBitCount
        }
        var counts = [Int](repeating: 0, count: UInt64.bitWidth + 1)
        for shard in all { counts[magnitude(shard)] += 1 }
        var (least, remaining) = (UInt64.bitWidth, LoadReport.heatMax)
        while counts[least] <= remaining {
            remaining -= counts[least]
            least -= 1
        }
        return all.filter { shard in
            let magnitude = magnitude(shard)
            guard magnitude == least else { return magnitude > least }
            remaining -= 1
            return remaining >= 0
        }
    }

}
