// Derives the cluster's time from the clocks of a majority of the nodes. docs/internals/clocks.md has the rules.

import KVBase

/// One daemon's estimate of the cluster time. It reads no clock itself.
///
/// Every time is kept as an *origin*: its distance in nanoseconds from the local monotonic clock. An origin stays valid
/// as time passes, and a step of the local wall clock does not change it.
struct MajorityClock: Sendable {
    /// How long a reading counts. Nodes are pinged at least once a second.
    static let memory = Nanoseconds.seconds(3)
    /// The longest time for which a jump of most wall clocks is ignored.
    static let disputeMax = Nanoseconds.seconds(3_600)
    /// The local wall clock is used unchanged while it is this close to the cluster time, in nanoseconds.
    private static let precision: UInt64 = 100_000_000
    private static let tolerance = ClusterClock.tolerance.count
    /// The weight of a host, which up to 16 nodes can share without a remainder.
    private static let hostWeight = 720_720

    /// The origins that a clock may have. A slow response widens the interval, but never makes it wrong.
    private typealias Interval = ClosedRange<Int64>

    private struct Reading {
        var takenAt: Instant
        var wall: Interval
        /// Nil if the node has no established time.
        var time: Interval?
    }

    private enum Estimate {
        case unknown
        /// The best guess while no majority agrees. It is not advertised.
        case provisional(Int64)
        case established(Int64)
    }

    private var voters: [(name: String, weight: Int)] = []
    private var ownName: String?
    private var readings: [String: Reading] = [:]
    private var estimate = Estimate.unknown
    /// When most wall clocks left the cluster time, and how far they are ahead of it, in nanoseconds.
    private(set) var dispute: (since: Instant, jump: Int64)?

    /// Sets the nodes that vote. Those on one host share a vote. `own` is this daemon's name if it is a node.
    mutating func setVoters(_ nodes: [(name: String, host: String)], own: String?) {
        var counts: [String: Int] = [:]
        for node in nodes { counts[node.host, default: 0] += 1 }
        voters = nodes.map { ($0.name, Self.hostWeight / counts[$0.host, default: 1]) }
        // Between two halves, daemons could keep different times forever. Of two hosts, neither may decide alone.
        if counts.count > 2,
            let first = voters.indices.min(by: { voters[$0].name < voters[$1].name })
        {
            voters[first].weight += 1
        }
        ownName = own
    }

    /// Records the response of the node `name`, which arrived at `now`.
    mutating func record(_ trip: RoundTrip, from name: String, now: Instant) {
        func interval(_ time: UInt64) -> Interval {
            let origin = Self.origin(of: time, at: now)
            return origin...origin + Int64(min(trip.duration, Self.disputeMax).count)
        }
        readings[name] = Reading(
            takenAt: now, wall: interval(trip.peerWallClock), time: trip.peerTime.map(interval))
    }

    // MARK: Voting

    mutating func update(now: Instant, wallClock: UInt64) {
        let wall = Self.origin(of: wallClock, at: now)
        var own: Int64?
        if case .established(let origin) = estimate {
            own = (wall - origin).magnitude <= Self.precision ? wall : origin
        }
        readings = readings.filter { now < $0.value.takenAt + Self.memory }
        if let ownName {
            readings[ownName] = Reading(takenAt: now, wall: wall...wall, time: own.map { $0...$0 })
        }
        let (times, walls) = (bounds(\.time), bounds(\.wall))
        guard let own else {
            estimate = firstEstimate(times, walls, wall: wall)
            return
        }
        // This corrects a machine whose monotonic clock has missed a pause.
        let agreed = times?.nearest(to: own) ?? own
        estimate = .established(agreed)
        guard let target = walls?.nearest(to: agreed) else { return }
        let jump = target - agreed
        guard jump.magnitude > Self.tolerance else {
            (estimate, dispute) = (.established(target), nil)
            return
        }
        // The dispute outlasts the acceptance of the jump, or nodes that have yet to accept it would undo that.
        let since = dispute?.since ?? now
        dispute = (since, jump)
        if now - since >= min(Nanoseconds(jump.magnitude), Self.disputeMax) {
            estimate = .established(target)
        }
    }

    /// Returns the estimate of a daemon that has no established time. `wall` is the origin of its own wall clock.
    private func firstEstimate(_ times: Interval?, _ walls: Interval?, wall: Int64) -> Estimate {
        let heard = voters.compactMap { readings[$0.name] }
        let slack = Self.tolerance + (heard.map(\.wall.width).max() ?? 0)
        // In doubt the earlier time is safer, since it expires nothing.
        func choose(in interval: Interval) -> Int64 {
            interval.distance(to: wall) <= Self.tolerance
                ? interval.nearest(to: wall) : interval.lowerBound
        }
        if let times, times.width <= slack { return .established(choose(in: times)) }
        let advertised = heard.compactMap(\.time).min { $0.lowerBound < $1.lowerBound }
        if let walls, walls.width <= slack {
            // A node that contradicts the wall clocks may be right, if they have jumped. The silent nodes will decide.
            let isContradicted =
                advertised.map { $0.distance(to: choose(in: walls)) > slack } ?? false
            if !isContradicted || heard.count == voters.count {
                return .established(choose(in: walls))
            }
        }
        if let advertised { return .provisional(choose(in: advertised)) }
        if let walls { return .provisional(walls.lowerBound) }
        let earliest = heard.map(\.wall).min { $0.lowerBound < $1.lowerBound }
        return earliest.map { .provisional(choose(in: $0)) } ?? .unknown
    }

    /// Returns the interval from the highest origin that a majority is at or above to the lowest that a majority is at
    /// or below, or nil without the votes of a majority. No minority can move either end beyond all other votes.
    private func bounds(_ clock: (Reading) -> Interval?) -> Interval? {
        let total = voters.reduce(0) { $0 + $1.weight }
        let votes = voters.compactMap { voter in
            readings[voter.name].flatMap(clock).map { (interval: $0, weight: voter.weight) }
        }
        func majority(of ends: [(origin: Int64, weight: Int)]) -> Int64? {
            var sum = 0
            for end in ends {
                sum += end.weight
                if 2 * sum > total { return end.origin }
            }
            return nil
        }
        let lows = votes.map { (origin: $0.interval.lowerBound, weight: $0.weight) }
        let highs = votes.map { (origin: $0.interval.upperBound, weight: $0.weight) }
        guard let low = majority(of: lows.sorted { $0.origin > $1.origin }),
            let high = majority(of: highs.sorted { $0.origin < $1.origin })
        else { return nil }
        // Two majorities share a vote, which lies between these ends.
        return low...high
    }

    // MARK: Reading

    /// The cluster time in nanoseconds since 1970, or the best guess if it is not established.
    func time(now: Instant, wallClock: UInt64) -> UInt64 {
        switch estimate {
        case .unknown: return wallClock
        case .provisional(let origin), .established(let origin):
            let isClose = (Self.origin(of: wallClock, at: now) - origin).magnitude <= Self.precision
            return isClose ? wallClock : Self.time(origin, at: now)
        }
    }

    /// The time that this daemon advertises, in nanoseconds since 1970; nil until a majority has confirmed one.
    func establishedTime(now: Instant) -> UInt64? {
        if case .established(let origin) = estimate { Self.time(origin, at: now) } else { nil }
    }

    /// How far `wallClock` is ahead of the established time, in nanoseconds.
    func offset(now: Instant, wallClock: UInt64) -> Int64? {
        guard case .established(let origin) = estimate else { return nil }
        return Self.origin(of: wallClock, at: now) - origin
    }

    /// Times after the year 2188 are capped, so that no difference of origins overflows.
    private static func origin(of time: UInt64, at now: Instant) -> Int64 {
        Int64(min(time, 3 << 61)) - Int64(now.nanoseconds)
    }

    private static func time(_ origin: Int64, at now: Instant) -> UInt64 {
        UInt64(clamping: origin + Int64(now.nanoseconds))
    }
}

extension ClosedRange<Int64> {
    fileprivate var width: UInt64 { (upperBound - lowerBound).magnitude }

    fileprivate func nearest(to value: Int64) -> Int64 {
        Swift.min(Swift.max(value, lowerBound), upperBound)
    }

    fileprivate func distance(to value: Int64) -> UInt64 { (nearest(to: value) - value).magnitude }
}
