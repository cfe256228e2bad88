// Turns the kernel's TCP counters into the packet loss and the interruptions of a link.

import KVBase
import ShardCore

/// Measures the link to one peer, across reconnections. It relies on acknowledgments, which the peer's kernel sends
/// even while the peer's process is stalled, so a slow, frozen or restarting process is not taken for a bad network.
public struct LinkMeter: Sendable {
    /// The state of the connection. Counters begin at zero with each connection, and wrap around.
    public struct Sample: Sendable {
        public var sent: UInt32
        public var retransmitted: UInt32
        /// Retransmissions of segments that had arrived after all, as the peer reported.
        public var duplicates: UInt32
        /// The time since the last acknowledgment, while a retransmission is unanswered. Otherwise zero.
        public var silence: Nanoseconds
        /// The peer's buffer is full, so it drops what arrives.
        public var isPeerFull: Bool

        public init(
            sent: UInt32 = 0, retransmitted: UInt32 = 0, duplicates: UInt32 = 0,
            silence: Nanoseconds = .zero, isPeerFull: Bool = false
        ) {
            self.sent = sent
            self.retransmitted = retransmitted
            self.duplicates = duplicates
            self.silence = silence
            self.isPeerFull = isPeerFull
        }
    }

    public struct Totals: Equatable, Sendable {
        public var sent: UInt64 = 0
        public var lost: UInt64 = 0
        public var interruptions: UInt64 = 0

        public init() {}
    }

    /// The shortest silence that counts as an interruption. A single lost packet is resent sooner, and a leader gives
    /// up after about this long.
    private static let interruptionMin = Nanoseconds.seconds(1)
    private static let pingsKept = 5

    public private(set) var totals = Totals()
    private var previous = Sample()
    private var isConnected = false
    /// The recent round-trip times, oldest first.
    private var pings: [Nanoseconds] = []
    private var silentSince: Instant?
    /// The start of an interruption that has ended, but is not reported yet.
    private var interruptedAt: Instant?
    private var reported = (totals: Totals(), at: Instant.origin)

    public init() {}

    /// The fastest recent ping, which has waited least for the two event loops. The kernel's own estimate includes
    /// delayed acknowledgments. Nil while the link is down.
    public var roundTrip: Nanoseconds? { isConnected && silentSince == nil ? pings.min() : nil }

    public mutating func connectionDidOpen() { (previous, isConnected) = (Sample(), true) }

    public mutating func connectionDidClose() { isConnected = false }

    public mutating func record(ping duration: Nanoseconds) {
        pings = pings.suffix(Self.pingsKept - 1) + [duration]
    }

    /// Adds a sample of the connection's TCP counters to the totals of sent packets, lost packets and interruptions.
    /// Call it once a second while the connection is open.
    public mutating func observe(_ sample: Sample, now: Instant) {
        defer { previous = sample }
        totals.sent += UInt64(sample.sent &- previous.sent)
        if sample.silence >= Self.interruptionMin, !sample.isPeerFull {
            let began = now.nanoseconds - min(now.nanoseconds, sample.silence.count)
            silentSince = silentSince ?? Instant(nanoseconds: began)
        } else if let began = silentSince.take() {
            // Counted at its end, because a machine that never answers again is down, not flapping. The
            // retransmissions meanwhile are part of the interruption, and do not count as loss too.
            totals.interruptions += 1
            interruptedAt = began
        } else if !sample.isPeerFull, !previous.isPeerFull {
            // A delayed acknowledgment causes a needless retransmission, which the peer reports as a duplicate.
            let retransmitted = sample.retransmitted &- previous.retransmitted
            let duplicates = sample.duplicates &- previous.duplicates
            totals.lost += UInt64(retransmitted - min(retransmitted, duplicates))
        }
    }

    private var hasTrouble: Bool { interruptedAt != nil || totals.lost > reported.totals.lost }

    /// Chooses the indices of the meters that report in this second, those that have waited longest first. Links in
    /// trouble have half of the slots to themselves, because loss shows only in several reports within 30 seconds.
    public static func due(_ meters: [LinkMeter], now: Instant) -> [Int] {
        let waits: [Nanoseconds] = meters.map { now - $0.reported.at }
        let order = meters.indices.sorted { (waits[$1], $0) < (waits[$0], $1) }
        let troubled: [Int] = order.filter { meters[$0].hasTrouble }
        let urgent = Array(troubled.prefix(LinkMeasurement.countMax / 2))
        let others: [Int] = order.filter { !urgent.contains($0) }
        let chosen: [Int] = urgent + Array(others.prefix(LinkMeasurement.countMax - urgent.count))
        return chosen.sorted()
    }

    public mutating func takeReport(peer: NodeID, now: Instant) -> LinkMeasurement {
        defer { (reported, interruptedAt) = ((totals, now), nil) }
        return LinkMeasurement(
            peer: peer, roundTrip: roundTrip,
            sent: UInt32(clamping: totals.sent - reported.totals.sent),
            lost: UInt32(clamping: totals.lost - reported.totals.lost),
            interruptionAge: interruptedAt.map { now - $0 } ?? .zero)
    }
}
