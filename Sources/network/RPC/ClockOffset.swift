// How far a daemon's wall clock is from the active controller's, in the manner of NTP (RFC 5905,
// section 8): half a round trip is added to what the other side said, and of some samples the one
// with the shortest round trip counts, for it can be wrong by half of that at most.

import KVBase
import Synchronization

/// The result of a ping: its round-trip time and the peer's clock.
public struct RoundTrip: Hashable, Sendable {
    public var duration: Nanoseconds
    /// The other side's wall clock when it answered, in nanoseconds since 1970.
    public var peerWallClock: UInt64

    public init(duration: Nanoseconds, peerWallClock: UInt64) {
        self.duration = duration
        self.peerWallClock = peerWallClock
    }
}

/// Estimates this daemon's clock offset from the active controller. Any thread may read it.
public final class ClockOffset: Sendable {
    /// The largest supported difference between the wall clocks of daemons. A difference of `warningBound` is already
    /// reported. docs/internals/clocks.md says what depends on this bound.
    public static let bound = Nanoseconds.milliseconds(500)
    public static let warningBound = Nanoseconds.milliseconds(300)
    /// The name of the gauge that exports the offset.
    public static let metricName = "kv_clock_offset_seconds"
    public static let metricHelp =
        "Offset of the wall clock from the active controller's; negative when behind."

    static let window = 8
    /// How long the samples stay valid after the last response from the controller. After that, the offset is unknown.
    static let memory = Nanoseconds.seconds(30)
    /// The tolerance for detecting a clock step: if two samples differ by more than this plus their round-trip times, a
    /// clock was set between them.
    static let step = Nanoseconds.milliseconds(100)

    private struct Sample {
        var offset: Int64
        var duration: Nanoseconds
        var takenAt: Instant
        /// The controller's wall clock minus the local monotonic clock, in nanoseconds.
        var origin: UInt64

        func agrees(with other: Sample) -> Bool {
            let error = (duration + other.duration + step).count
            return (offset &- other.offset).magnitude <= error
                && Int64(bitPattern: origin &- other.origin).magnitude <= error
        }
    }

    private struct State {
        var reference = ""
        /// The recent samples, oldest first.
        var samples: [Sample] = []

        var best: Sample? { samples.min { $0.duration < $1.duration } }

        func isFresh(at now: Instant) -> Bool {
            samples.last.map { now < $0.takenAt + memory } ?? false
        }
    }

    private let state = Mutex(State())

    public init() {}

    /// Records a round trip to the active controller, named `reference`. `now` and `wallClock` are
    /// the local clocks when the response arrived.
    public func record(
        _ trip: RoundTrip, from reference: String, now: Instant, wallClock: UInt64
    ) {
        let there = trip.peerWallClock &+ trip.duration.count / 2
        let sample = Sample(
            offset: Int64(bitPattern: wallClock &- there), duration: trip.duration, takenAt: now,
            origin: there &- now.nanoseconds)
        state.withLock { state in
            // The reference clock has changed, so earlier samples are meaningless.
            if state.reference != reference { state.samples.removeAll() }
            state.reference = reference
            state.samples.removeAll { !$0.agrees(with: sample) }
            if state.samples.count == Self.window { state.samples.removeFirst() }
            state.samples.append(sample)
        }
    }

    /// Records that this daemon is the active controller, whose clock is the reference.
    public func becomeReference(now: Instant) {
        record(RoundTrip(duration: .zero, peerWallClock: 0), from: "", now: now, wallClock: 0)
    }

    /// Returns the offset in nanoseconds, which is positive if this daemon's clock is ahead; nil if
    /// it is unknown.
    public func value(at now: Instant) -> Int64? {
        state.withLock { $0.isFresh(at: now) ? $0.best?.offset : nil }
    }

    /// Converts the local time `wallClock` to the active controller's time, both in nanoseconds since 1970. Returns
    /// `wallClock` if no offset was ever measured, or if the difference is within the measurement error. Fresh samples
    /// are extrapolated by the monotonic clock, since the wall clock may have been set. Old samples are not, because
    /// the monotonic clock misses a virtual machine's pauses.
    public func reference(_ wallClock: UInt64, at now: Instant) -> UInt64 {
        state.withLock { state in
            guard let best = state.best else { return wallClock }
            let estimate =
                state.isFresh(at: now)
                ? best.origin &+ now.nanoseconds : wallClock &- UInt64(bitPattern: best.offset)
            // A difference that the round trip explains is no offset, so slow responses do no harm.
            let distance = Int64(bitPattern: estimate &- wallClock).magnitude
            return distance <= min(best.duration, Self.step).count ? wallClock : estimate
        }
    }

    /// Returns `wallClock`, capped at `warningBound` ahead of the active controller's time.
    public func bounded(_ wallClock: UInt64, at now: Instant) -> UInt64 {
        // What the controller said of its clock may be absurd.
        let latest = Instant(nanoseconds: reference(wallClock, at: now)) + Self.warningBound
        return min(wallClock, latest.nanoseconds)
    }
}
