// The measurements of all links between nodes.

import KVBase
import ShardCore

public struct LinkMatrix: Sendable {
    /// Two nodes, regardless of direction.
    public struct Pair: Hashable, Comparable, Sendable {
        public let low: NodeID
        public let high: NodeID

        init(_ one: NodeID, _ other: NodeID) { (low, high) = (min(one, other), max(one, other)) }

        public static func < (left: Pair, right: Pair) -> Bool {
            (left.low, left.high) < (right.low, right.high)
        }
    }

    /// The state of a link, with the worse loss and interruptions of its two directions. A fault often affects only the
    /// connections that one side accepts.
    public struct Condition: Sendable {
        public fileprivate(set) var isLossy = false
        public fileprivate(set) var isFlapping = false
        public fileprivate(set) var lossPermille: UInt64 = 0
        public fileprivate(set) var interruptions = 0
        fileprivate(set) var isUp = false
        fileprivate(set) var isBusy = false

        var isBad: Bool { isLossy || isFlapping }
    }

    private struct Row: Sendable {
        /// When the node's link history was last cleared, as after a restart. Earlier interruptions do not count.
        var since = Instant.origin
        var links = SortedRecords<NodeID, LinkHistory>()
    }

    /// The most bad links that are tracked, which bounds the work when the whole network is bad.
    /// Further ones enter as others recover.
    static let troubledMax = 4_096

    private var rows = SortedRecords<NodeID, Row>()
    /// The links that were lossy or flapping when reported. `badPairs` checks only these, instead of scanning all
    /// links.
    private var troubled: Set<Pair> = []

    /// Returns the history of one direction of a link, or nil if `from` has not reported on it recently.
    public func link(from: NodeID, to: NodeID, now: Instant) -> LinkHistory? {
        rows[from]?.links[to].flatMap { $0.isCurrent(now: now) ? $0 : nil }
    }

    public func condition(of pair: Pair, now: Instant) -> Condition {
        var condition = Condition()
        for (from, to) in [(pair.low, pair.high), (pair.high, pair.low)] {
            guard let link = link(from: from, to: to, now: now) else { continue }
            condition.isLossy = condition.isLossy || link.isLossy
            condition.isFlapping = condition.isFlapping || link.isFlapping
            condition.lossPermille = max(condition.lossPermille, link.lossPermille)
            condition.interruptions = max(condition.interruptions, link.interruptions)
            condition.isUp = condition.isUp || link.roundTrip != nil
            condition.isBusy = condition.isBusy || link.isBusy
        }
        return condition
    }

    mutating func add(_ reports: [LinkMeasurement], from node: NodeID, now: Instant) {
        // Taken out, so that it is changed in place.
        var row = rows.remove(node) ?? Row()
        for var report in reports where report.peer != node {
            // A peer that has restarted since the interruption began was down. That is not the network's fault.
            let since = max(row.since, rows[report.peer]?.since ?? .origin)
            if report.interruptionAge > now - since { report.interruptionAge = .zero }
            var link = row.links[report.peer] ?? LinkHistory(now: now)
            link.add(report, now: now)
            row.links.set(link, for: report.peer)
            if link.isLossy || link.isFlapping, troubled.count < Self.troubledMax {
                troubled.insert(Pair(node, report.peer))
            }
        }
        rows.set(row, for: node)
    }

    /// Clears the history of the links from and to a node.
    mutating func reset(_ node: NodeID, among nodes: [NodeID], now: Instant) {
        for other in nodes where rows[other]?.links[node] != nil {
            rows.update(other) { $0.links.remove(node) }
        }
        rows.set(Row(since: now), for: node)
    }

    /// Returns the sorted node pairs whose link is lossy or flapping, and stops tracking links that have recovered.
    mutating func badPairs(now: Instant) -> [Pair] {
        let bad = troubled.sorted().filter { condition(of: $0, now: now).isBad }
        troubled = Set(bad)
        return bad
    }
}
