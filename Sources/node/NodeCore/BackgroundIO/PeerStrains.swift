// The client latency that leaders share with the other replicas of their groups.

import KVBase

/// What a node tells a peer every `LatencyWindow.slice`.
public struct StrainReport: Hashable, Sendable {
    /// The sender's client p99 in percent of its bound, if the sender leads a group of the receiver. Otherwise 0.
    public var strain: UInt32
    /// The sender follows the receiver, and its background work may be slowing the receiver's requests.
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

/// Tracks the strain (client p99 in percent of its bound) that the leaders of this node's groups report. Writes also
/// wait for followers, so these throttle their background work too. Reported strain is never forwarded.
public struct PeerStrains: Sendable {
    /// How long a report stays valid. It outlasts a stall of the sender, which must not look like a lack of clients.
    private static let lifetime = Nanoseconds.seconds(2)

    private var received: [NodeID: (strain: UInt32, until: Instant)] = [:]
    private var wasStrained = false

    public init() {}

    public mutating func receive(_ report: StrainReport, from peer: NodeID, now: Instant) {
        received[peer] = report.strain > 0 ? (report.strain, now + Self.lifetime) : nil
    }

    /// The highest strain of this node's leaders. Forgets the reports that have expired.
    public mutating func highest(now: Instant) -> UInt32 {
        received = received.filter { now < $0.value.until }
        return received.values.map(\.strain).max() ?? 0
    }

    /// The reports to send now, in the order of their receivers. An idle node sends none.
    /// `followers` are the nodes with a replica that this node leads, and `leaders` those that lead one of its replicas.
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
