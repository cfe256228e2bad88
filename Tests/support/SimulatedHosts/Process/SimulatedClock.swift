// The clocks of one machine.

import KVBase

/// A monotonic clock with its own origin and rate, and a wall clock at an offset from the true time.
public final class SimulatedClock {
    /// The true wall-clock time at the start of every world: 2026-01-01, in nanoseconds since 1970.
    public static let epoch: UInt64 = 1_767_225_600 * 1_000_000_000
    private static let million: UInt64 = 1_000_000

    /// Nanoseconds by which the wall clock is ahead. Changing it makes that clock jump.
    public var wallOffset: Int64 = 0
    /// Whether the clocks have ever stood still. The machine's leases prove nothing then.
    public private(set) var wasStopped = false
    private let world: World
    /// Monotonic nanoseconds per true millisecond.
    private var rate = million
    /// The true time and the monotonic reading when the rate was last set.
    private var anchor: (time: Instant, reading: Instant)
    private var spentUntil = Instant.origin
    /// The true time since which both clocks stand still.
    private var stoppedAt: Instant?

    init(world: World, uptime: Nanoseconds) {
        self.world = world
        anchor = (world.now, .origin + uptime)
    }

    /// The world's time, or later within an event that has spent time.
    var trueTime: Instant { max(world.now, spentUntil) }

    private var countedTime: Instant { stoppedAt ?? trueTime }

    public var monotonic: Instant {
        anchor.reading + Self.scale(countedTime - anchor.time, by: rate, over: Self.million)
    }

    public var wall: UInt64 { UInt64(Int64(Self.epoch + countedTime.nanoseconds) + wallOffset) }

    /// From now on the monotonic clock gains `ppm` parts per million, or loses them if negative.
    public func setDrift(ppm: Int) {
        precondition(ppm.magnitude < Self.million)
        anchor = (countedTime, monotonic)
        rate = UInt64(Int(Self.million) + ppm)
    }

    func stop() { (stoppedAt, wasStopped) = (countedTime, true) }

    /// Both clocks go on from where they stopped, so the wall clock is behind afterwards.
    func resume() {
        guard let since = stoppedAt.take() else { return }
        let missed = trueTime - since
        anchor.time = anchor.time + missed
        wallOffset -= Int64(missed.count)
    }

    func spend(_ duration: Nanoseconds) { spentUntil = trueTime + duration }

    /// The true time until the monotonic clock shows `reading`, at the current rate.
    func time(until reading: Instant) -> Nanoseconds {
        anchor.time + Self.scale(reading - anchor.reading, by: Self.million, over: rate)
            - countedTime
    }

    private static func scale(_ time: Nanoseconds, by factor: UInt64, over divisor: UInt64)
        -> Nanoseconds
    {
        Nanoseconds(time.count / divisor * factor + time.count % divisor * factor / divisor)
    }
}
