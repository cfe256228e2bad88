import KVBase
import ShardCore

/// Simulates what nodes measure on their links to each other. Nodes are addressed by their index in the fleet. To save
/// time, links are reported only while some link is slow or down, and for a while afterwards, since healthy links
/// matter only for comparison.
struct SimulatedLinks {
    private struct Trouble {
        var isSlow = false
        var downSince: Instant?
        var lastInterruption: (began: Instant, ended: Instant)?
        var changedAt: Instant

        func isRecent(now: Instant) -> Bool {
            isSlow || downSince != nil || now - changedAt <= SimulatedLinks.memory
        }
    }

    private static let memory = Nanoseconds.seconds(300)
    /// TCP segments per second between nodes that share a group, and between others, which only exchange pings.
    private static let segmentRates: (busy: UInt64, idle: UInt64) = (500, 1)
    /// The percentage of packets that a slow link drops, which is how it slows its senders down.
    private static let slowLossPercent: UInt64 = 10
    private static let roundTrip = Nanoseconds.microseconds(200)

    // Both are keyed by node index, and their iteration order is never used.
    private var troubles: [Int: Trouble] = [:]
    private var measuredAt: [Int: Instant] = [:]

    mutating func setSlow(_ node: Int, _ isSlow: Bool, now: Instant) {
        update(node, now: now) { $0.isSlow = isSlow }
    }

    mutating func setDown(_ node: Int, _ isDown: Bool, now: Instant) {
        update(node, now: now) { trouble in
            if !isDown, let began = trouble.downSince { trouble.lastInterruption = (began, now) }
            trouble.downSince = isDown ? trouble.downSince ?? now : nil
        }
    }

    private mutating func update(_ node: Int, now: Instant, _ change: (inout Trouble) -> Void) {
        var trouble = troubles[node] ?? Trouble(changedAt: now)
        change(&trouble)
        trouble.changedAt = now
        troubles[node] = trouble
    }

    /// Records `now` as the time of the node's latest link report, and returns the time of its previous one. Nil if
    /// there was none, or if no link has recently been slow or down, so that nothing needs reporting.
    mutating func beginReport(of node: Int, now: Instant) -> Instant? {
        let previous = measuredAt.updateValue(now, forKey: node)
        if !troubles.isEmpty { troubles = troubles.filter { $0.value.isRecent(now: now) } }
        return troubles.isEmpty ? nil : previous
    }

    /// Returns a node's link measurements for the period since `since`. As on real nodes, a report holds a limited
    /// number: slow or broken links come first, then links to `partners`, which share a group with `node`, and the
    /// others take turns.
    func report(
        of node: Int, since: Instant, partners: [Int], among nodes: [SimulatedNode], now: Instant
    ) -> [LinkMeasurement] {
        let turn = Int(nodes[node].sequence) * LinkMeasurement.countMax
        var seen: Set<Int> = [node]
        let peers =
            (troubles.keys.sorted() + partners + nodes.indices.map { ($0 + turn) % nodes.count })
            .filter { nodes[$0].isRunning && seen.insert($0).inserted }
        let seconds = max(1, (now - since).count / 1_000_000_000)
        return peers.prefix(LinkMeasurement.countMax).map { peer in
            let ends = [node, peer].compactMap { troubles[$0] }
            guard ends.allSatisfy({ $0.downSince == nil }) else {
                return LinkMeasurement(peer: nodes[peer].id, roundTrip: nil)
            }
            let sent =
                seconds
                * (partners.contains(peer) ? Self.segmentRates.busy : Self.segmentRates.idle)
            // Rounded up or down by chance, so that an idle link loses a ping now and then.
            let chance =
                SeededRandom.mix(now.nanoseconds &+ UInt64(node * nodes.count + peer)) % 100
            let lost =
                ends.contains(where: \.isSlow) ? (sent * Self.slowLossPercent + chance) / 100 : 0
            let interruption = ends.compactMap(\.lastInterruption).first { $0.ended >= since }
            return LinkMeasurement(
                peer: nodes[peer].id, roundTrip: Self.roundTrip, sent: UInt32(clamping: sent),
                lost: UInt32(clamping: lost),
                interruptionAge: interruption.map { now - $0.began } ?? .zero)
        }
    }
}
