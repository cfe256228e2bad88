import EventLoop
import KVBase
import Synchronization

/// The result of a ping: its round-trip time and the peer's clocks.
public struct RoundTrip: Hashable, Sendable {
    public var duration: Nanoseconds
    /// The other side's wall clock when it answered, in nanoseconds since 1970.
    public var peerWallClock: UInt64
    /// The other side's cluster time when it answered, in the same unit; nil if it had none.
    public var peerTime: UInt64?
}

/// Gives a daemon the cluster's time, which `MajorityClock` derives from the nodes' responses to pings. An
/// `RPCTransport` passes those to its `clock`. Any thread may use it.
public final class ClusterClock: Sendable {
    /// The largest supported difference between the times of daemons. The cluster time follows smaller steps of the
    /// wall clocks at once. A wall clock that is off by `warningBound` is already reported.
    public static let tolerance = Nanoseconds.milliseconds(500)
    public static let warningBound = Nanoseconds.milliseconds(300)
    /// The name of the gauge that exports `offsetSeconds`.
    public static let metricName = "kv_clock_offset_seconds"
    public static let metricHelp =
        "Offset of the wall clock from the cluster time; negative when behind."

    private let core = Mutex(MajorityClock())

    public init() {}

    /// Sets the nodes that vote, each with its RPC address. `own` is this daemon's name if it is a node.
    public func setVoters(_ nodes: [(name: String, address: String)], own: String? = nil) {
        let voters = nodes.map {
            (name: $0.name, host: (try? SocketAddress.parse($0.address))?.host ?? $0.address)
        }
        core.withLock { $0.setVoters(voters, own: own) }
        update()
    }

    func record(_ trip: RoundTrip, from node: String, now: Instant) {
        let agrees = core.withLock { core -> Bool in
            core.record(trip, from: node, now: now)
            guard core.dispute == nil, let time = core.establishedTime(now: now),
                let peerTime = trip.peerTime
            else { return false }
            let slack = Nanoseconds.milliseconds(100).count
            return [peerTime, trip.peerWallClock].allSatisfy {
                $0 > time ? $0 - time <= slack : time - $0 <= slack + trip.duration.count
            }
        }
        // Counting sorts all votes, so doing it for each response would take time quadratic in the number of nodes.
        if !agrees { update() }
    }

    /// Counts the votes again. Call it at least once a second: responses cause a count only if they disagree.
    public func update() {
        // In this order, a delay between the two readings cannot make the time seem later.
        let wallClock = EventLoop.wallClockNanoseconds()
        let now = EventLoop.monotonicNow()
        core.withLock { $0.update(now: now, wallClock: wallClock) }
    }

    /// The cluster time in nanoseconds since 1970, or the best guess while it is not established.
    public var time: UInt64 {
        let (now, wallClock) = (EventLoop.monotonicNow(), EventLoop.wallClockNanoseconds())
        return core.withLock { $0.time(now: now, wallClock: wallClock) }
    }

    /// The cluster time in nanoseconds since 1970; nil until a majority has confirmed one.
    public var establishedTime: UInt64? {
        let now = EventLoop.monotonicNow()
        return core.withLock { $0.establishedTime(now: now) }
    }

    /// How far the local wall clock is ahead of the cluster time, in nanoseconds; nil until that is established.
    public var offset: Int64? {
        let (now, wallClock) = (EventLoop.monotonicNow(), EventLoop.wallClockNanoseconds())
        return core.withLock { $0.offset(now: now, wallClock: wallClock) }
    }

    public var offsetSeconds: Double? { offset.map { Double($0) / 1e9 } }

    /// How far most wall clocks have jumped ahead of the cluster time, in nanoseconds; nil if they agree with it.
    public var disputedJump: Int64? { core.withLock { $0.dispute?.jump } }
}
