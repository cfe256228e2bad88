// Attributes lossy and flapping links to the node that they have in common.

import KVBase
import ShardCore

/// A node whose network is considered faulty, with the link measurements that show it.
public struct NetworkFault: Equatable, Sendable {
    public let node: NodeID
    public let since: Instant
    /// The nodes to which its links are lossy or flapping, in order of ID.
    public let peers: [NodeID]
    /// The highest packet loss among the node's bad links, in thousandths. `interruptions` is the most that any of
    /// these links had in five minutes. Each is zero if no link has that symptom.
    public let lossPermille: UInt64
    public let interruptions: Int
}

/// Finds the nodes whose network is faulty. A node is at fault if at least two, and most, of its
/// links are bad, while their other ends have good links to other nodes. A single bad link, or a
/// network that is bad everywhere, is therefore no node's fault.
public struct NetworkDiagnosis: Sendable {
    private typealias Pair = LinkMatrix.Pair

    /// Segments sent and lost.
    private struct Tally: Sendable {
        var sent: UInt64 = 0
        var lost: UInt64 = 0

        mutating func add(_ report: LinkMeasurement) {
            sent += UInt64(report.sent)
            lost += UInt64(min(report.lost, report.sent))
        }

        mutating func halve() { (sent, lost) = (sent / 2, lost / 2) }
    }

    /// Compares the loss on a suspected node's lossy links (`suspect`) with that on the other links (`control`) of the
    /// peers at their far ends (`witnesses`). The control links may carry nothing but pings, and then look clean for a
    /// while in a network that loses packets everywhere.
    private struct LossComparison: Sendable {
        var witnesses: [NodeID] = []
        var suspect = Tally()
        var control = Tally()

        /// How many segments the control links would have lost at the suspect's rate.
        private var expected: UInt64 {
            control.sent * (suspect.lost * 1_000 / max(1, suspect.sent)) / 1_000
        }

        /// Whether the control links lose at most a third as much as the suspect's, and chance
        /// would explain that only about once in a hundred times.
        var isConclusive: Bool {
            let shortfall = min(expected - min(expected, control.lost), 1 << 31)
            return suspect.lost >= 5 && expected > 0 && 3 * control.lost <= expected
                && shortfall * shortfall / 6 >= expected
        }

        /// Halves old evidence, so that a node stands out once the rest of the network has recovered, and the sums
        /// cannot overflow. Both tallies are halved together, so that they cover the same period, and only when both
        /// are large enough: in a large cluster, the control links carry many times the suspect's traffic.
        mutating func age() {
            guard min(expected, suspect.lost) > 60 || max(suspect.sent, control.sent) > 1 << 40
            else { return }
            suspect.halve()
            control.halve()
        }
    }

    private static let interval = Nanoseconds.seconds(1)
    /// The most peers that are examined per suspected node, which keeps the work linear in the size of the cluster.
    private static let witnessesMax = 8
    /// The most nodes that one call of `judge` examines, which keeps the work linear when all have bad links.
    private static let candidatesMax = 16

    public private(set) var matrix = LinkMatrix()
    public private(set) var faults = SortedRecords<NodeID, NetworkFault>()
    /// The lossy or flapping links for which neither node is in `faults`, sorted by node ID.
    public private(set) var unattributed: [LinkMatrix.Pair] = []
    private var comparisons = SortedRecords<NodeID, LossComparison>()
    /// The keys of `comparisons`.
    private var suspects: [NodeID] = []
    private var judgedAt = Instant.origin

    public init() {}

    public mutating func observe(_ reports: [LinkMeasurement], from node: NodeID, now: Instant) {
        matrix.add(reports, from: node, now: now)
        for suspect in suspects {
            guard var comparison = comparisons[suspect] else { continue }
            let isWitness = comparison.witnesses.contains(node)
            for report in reports {
                if node == suspect || report.peer == suspect {
                    guard matrix.link(from: node, to: report.peer, now: now)?.isLossy == true
                    else { continue }
                    comparison.suspect.add(report)
                } else if isWitness || comparison.witnesses.contains(report.peer),
                    comparisons[node] == nil, comparisons[report.peer] == nil
                {
                    comparison.control.add(report)
                }
            }
            comparison.age()
            comparisons.set(comparison, for: suspect)
        }
    }

    /// Clears the evidence about a node that restarted, was removed, or was repaired by an operator.
    public mutating func forget(_ node: NodeID, among nodes: [NodeID], now: Instant) {
        matrix.reset(node, among: nodes, now: now)
        faults.remove(node)
        comparisons.remove(node)
        unattributed.removeAll { $0.low == node || $0.high == node }
    }

    /// Updates `faults` and `unattributed`, at most once a second. Returns whether it did.
    public mutating func judge(now: Instant, nodes: () -> [NodeID]) -> Bool {
        guard now - judgedAt >= Self.interval else { return false }
        judgedAt = now
        let bad = matrix.badPairs(now: now)
        let all = bad.isEmpty ? [] : nodes()
        let (earlierFaults, earlierComparisons) = (faults, comparisons)
        (faults, comparisons, suspects) = (SortedRecords(), SortedRecords(), [])
        // For look-up only. The peers are in order, because the pairs are.
        var badPeers: [NodeID: [NodeID]] = [:]
        for pair in bad {
            badPeers[pair.low, default: []].append(pair.high)
            badPeers[pair.high, default: []].append(pair.low)
        }
        // Nodes with the most bad links go first, and make room for others once they are at fault.
        let ranks: [(isKnown: Int, links: Int, node: NodeID)] = all.compactMap { node in
            guard let count = badPeers[node]?.count, count >= 2 else { return nil }
            return (isKnown: earlierFaults[node] == nil ? 0 : 1, links: count, node: node)
        }
        let ranked = ranks.sorted {
            ($0.isKnown, $1.links, $0.node) < ($1.isKnown, $0.links, $1.node)
        }
        let candidates: [NodeID] = ranked.prefix(Self.candidatesMax).map { $0.node }
        var survey = Survey(matrix: matrix, nodes: all, now: now)
        for node in all {
            guard let peers = badPeers[node] else { continue }
            // A node stays at fault with a single bad link, because its other links fall idle when its leaders leave.
            var isAtFault =
                earlierFaults[node] != nil && peers.contains { earlierFaults[$0] == nil }
            if candidates.contains(node) {
                isAtFault = isAtFault || survey.witnesses(against: node, .flapping) != nil
                if let witnesses = survey.witnesses(against: node, .loss) {
                    var comparison = earlierComparisons[node] ?? LossComparison()
                    comparison.witnesses = witnesses
                    comparisons.set(comparison, for: node)
                    suspects.append(node)
                    isAtFault = isAtFault || comparison.isConclusive
                }
            }
            guard isAtFault else { continue }
            let conditions = peers.map { matrix.condition(of: Pair(node, $0), now: now) }
            let fault = NetworkFault(
                node: node, since: earlierFaults[node]?.since ?? now, peers: peers,
                lossPermille: conditions.filter(\.isLossy).map(\.lossPermille).max() ?? 0,
                interruptions: conditions.filter(\.isFlapping).map(\.interruptions).max() ?? 0)
            faults.set(fault, for: node)
        }
        unattributed = bad.filter { faults[$0.low] == nil && faults[$0.high] == nil }
        return true
    }

    /// Compares a node's links with those of its peers, during one call of `judge`.
    private struct Survey {
        enum Symptom { case loss, flapping }

        private typealias Link = (peer: NodeID, condition: LinkMatrix.Condition)

        private let matrix: LinkMatrix
        private let nodes: [NodeID]
        private let now: Instant
        /// Caches the result of `links(of:)` by node. Its iteration order is never used.
        private var known: [NodeID: [Link]] = [:]

        init(matrix: LinkMatrix, nodes: [NodeID], now: Instant) {
            (self.matrix, self.nodes, self.now) = (matrix, nodes, now)
        }

        /// Returns the peers whose link to `node` has the symptom, while most of their other links are clearly better.
        /// Returns nil unless most of the node's active links have the symptom, and at least two, and most, of the
        /// examined peers qualify.
        mutating func witnesses(against node: NodeID, _ symptom: Symptom) -> [NodeID]? {
            let own = links(of: node)
            let affected = own.filter {
                symptom == .loss ? $0.condition.isLossy : $0.condition.isFlapping
            }
            // An idle link that looks clean says little in the node's favor.
            let relevant = own.count { $0.condition.isBusy || $0.condition.isBad }
            guard 2 * affected.count > relevant else { return nil }
            let examined = affected.prefix(NetworkDiagnosis.witnessesMax)
            var witnesses: [NodeID] = []
            for link in examined {
                let others = links(of: link.peer).filter { $0.peer != node }
                let better = others.count {
                    Self.isBetter($0.condition, than: link.condition, symptom)
                }
                if 2 * better > others.count { witnesses.append(link.peer) }
            }
            return witnesses.count >= 2 && 2 * witnesses.count > examined.count ? witnesses : nil
        }

        private static func isBetter(
            _ one: LinkMatrix.Condition, than other: LinkMatrix.Condition, _ symptom: Symptom
        ) -> Bool {
            switch symptom {
            case .loss: !one.isLossy
            // Links recover from a shared interruption at different times, so a lead of one means nothing.
            case .flapping: max(one.interruptions + 2, one.interruptions * 2) <= other.interruptions
            }
        }

        /// Returns the node's links, except those that are simply down, which prove nothing.
        private mutating func links(of node: NodeID) -> [Link] {
            if let links = known[node] { return links }
            let links: [Link] = nodes.map { ($0, matrix.condition(of: Pair(node, $0), now: now)) }
                .filter { $0.1.isUp || $0.1.isBad }
            known[node] = links
            return links
        }
    }
}

extension NetworkFault {
    /// Describes the fault, as in `its links to node-2, node-3 show up to 9.5 % packet loss`.
    public func evidence(name: (NodeID) -> String) -> String {
        let named = peers.prefix(4).map(name).joined(separator: ", ")
        let rest = peers.count > 4 ? " and \(peers.count - 4) more" : ""
        return peers.count == 1
            ? "its link to \(named) shows \(Self.symptoms(lossPermille, interruptions))"
            : "its links to \(named)\(rest) show up to \(Self.symptoms(lossPermille, interruptions))"
    }

    /// Describes a link's problems, as in `9.5 % packet loss and 3 interruptions in 5 minutes`.
    public static func symptoms(_ lossPermille: UInt64, _ interruptions: Int) -> String {
        let loss = "\(lossPermille / 10).\(lossPermille % 10) % packet loss"
        guard interruptions > 0 else { return loss }
        return (lossPermille > 0 ? "\(loss) and " : "")
            + "\(interruptions) interruptions in 5 minutes"
    }
}
