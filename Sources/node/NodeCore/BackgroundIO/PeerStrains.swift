// The client latency that leaders share with the other replicas of their groups.

import KVBase

/// A node's report to a peer about its client latency and background work, sent every `LatencyWindow.slice`, so that
/// followers can throttle their work for the leader's clients.
public struct StrainReport: Hashable, Sendable {
    /// The sender's client p99 in percent of its bound, if the sender leads a group of the receiver. Otherwise 0.
    public var strain: UInt32
    /// Whether the sender is a follower of a group that the receiver leads, and its background work may be slowing the
    /// receiver's requests.
    public var disturbsClients: Bool

    public init(strain: UInt32 = 0, disturbsClients: Bool = false) {
        self.strain = strain
        self.disturbsClients = disturbsClients
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(strain)
        writer.write(disturbsClients)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        strain = try reader.readUInt32()
        disturbsClients = try reader.readBool()
    }
}

/// Tracks the strain (client p99 latency in percent of its bound) that the leaders of this node's groups report. A
/// leader's writes wait for its followers, so followers throttle their background work too. A node never forwards the
/// strain that it receives.
public struct PeerStrains: Sendable {
    /// How long a received report stays valid. It is longer than a stall of the sender, whose silence must not be
    /// mistaken for a lack of clients.
    private static let lifetime = Nanoseconds.seconds(2)

    private var received: [NodeID: (strain: UInt32, until: Instant)] = [:]
    private var wasStrained = false

    public init() {}

    public mutating func receive(_ report: StrainReport, from peer: NodeID, now: Instant) {
        received[peer] = report.strain > 0 ? (report.strain, now + Self.lifetime) : nil
    }

    /// Returns the highest client p99 latency, in percent of its bound, that leaders of this node's groups have
    /// reported, or 0 if there is no report. Also discards expired reports.
    public mutating func highest(now: Instant) -> UInt32 {
        received = received.filter { now < $0.value.until }
        return received.values.map(\.strain).max() ?? 0
    }

    /// Returns the parts of this node's report `own` to send to each peer now, in order of node id. An idle node sends
    /// none. `followers` returns the nodes that follow this node in some group, which get its strain. `leaders` returns
    /// the nodes that it follows, which are told if it disturbs their clients.
    public mutating func reports(
        of own: StrainReport, followers: () -> [NodeID], leaders: () -> [NodeID]
    ) -> [(peer: NodeID, report: StrainReport)] {
        var reports: [NodeID: StrainReport] = [:]
        // One report of zero ends the throttling at once.
        if exchange(&wasStrained, with: own.strain > 0) || own.strain > 0 {
            for peer in followers() { reports[peer] = StrainReport(strain: own.strain) }
        }
        if own.disturbsClients {
            for peer in leaders() { reports[peer, default: StrainReport()].disturbsClients = true }
        }
        return reports.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }
}
