// The recent reports about one direction of a link between two nodes.

import KVBase
import ShardCore

public struct LinkHistory: Sendable {
    /// The seconds over which packet loss is judged, and for which a link counts as flapping after an interruption.
    private static let window: UInt64 = 30
    /// A second counts as lossy if at least one in this many TCP segments is lost. Congestion control alone loses far
    /// fewer.
    private static let lossyShare: UInt64 = 50
    /// A link becomes lossy at `onset` lossy seconds within the window, and recovers at `recovery` or fewer.
    private static let lossySeconds = (onset: 5, recovery: 1)
    private static let interruptionMemory = Nanoseconds.seconds(300)
    /// The fixed-point factor of `sent` and `lost`. It keeps these sums precise on an idle link, which carries only one
    /// segment a second.
    private static let scale: UInt64 = 1_024
    /// The age beyond which a link's last report is ignored. In a large cluster, a node reports each of its links only
    /// every few seconds.
    private static let staleAfter = Nanoseconds.seconds(30)
    /// The TCP segments per second from which a link counts as busy. Pings alone cause one per second, and a leader and
    /// its follower exchange at least twenty.
    private static let busyRate: UInt64 = 4

    /// The latest round-trip time, or nil while the link is down.
    public private(set) var roundTrip: Nanoseconds?
    public private(set) var isLossy = false
    /// Whether the link had at least two interruptions in the last five minutes, the latest within `window` seconds.
    public private(set) var isFlapping = false
    private var reportedAt: Instant
    /// One bit per second of the window, set if that second was lossy. The lowest is the second of `reportedAt`.
    private var lossyBits: UInt32 = 0
    /// The segments sent and lost, as sums that decay with `window` as their time constant, times `scale`.
    private var sent: UInt64 = 0
    private var lost: UInt64 = 0
    private var interruptedAt: [Instant] = []

    init(now: Instant) { reportedAt = now }

    /// The number of interruptions in the last five minutes.
    public var interruptions: Int { interruptedAt.count }
    /// The share of recent segments that were lost, in thousandths.
    public var lossPermille: UInt64 { min(1_000, lost * 1_000 / max(1, sent)) }
    /// Whether the link carries enough traffic for packet loss to show within `window` seconds.
    var isBusy: Bool { sent >= Self.busyRate * Self.window * Self.scale }

    func isCurrent(now: Instant) -> Bool { now - reportedAt <= Self.staleAfter }

    mutating func add(_ report: LinkMeasurement, now: Instant) {
        let second = Nanoseconds.seconds(1).count
        let passed = min(Self.window, now.nanoseconds / second - reportedAt.nanoseconds / second)
        (roundTrip, reportedAt) = (report.roundTrip, now)
        sent = sent - sent * passed / Self.window + UInt64(report.sent) * Self.scale
        lost = lost - lost * passed / Self.window + UInt64(report.lost) * Self.scale
        // The bound keeps the arithmetic from overflowing, whatever a node reports.
        (sent, lost) = (min(sent, 1 << 50), min(lost, 1 << 50))

        lossyBits = (lossyBits << passed) & ((1 << Self.window) - 1)
        if report.lost > 0, UInt64(report.lost) * Self.lossyShare >= UInt64(report.sent) {
            lossyBits |= 1
        }
        let seconds = lossyBits.nonzeroBitCount
        isLossy =
            isLossy ? seconds > Self.lossySeconds.recovery : seconds >= Self.lossySeconds.onset

        interruptedAt.removeAll { now - $0 > Self.interruptionMemory }
        if report.interruptionAge > .zero { interruptedAt.append(now) }
        isFlapping =
            interruptions >= 2 && now - interruptedAt[interruptions - 1] <= .seconds(Self.window)
    }
}
