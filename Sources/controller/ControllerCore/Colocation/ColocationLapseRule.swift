// Ends the colocation that was inferred from transactions, once they have stopped.

import KVBase
import ShardCore

struct ColocationLapseRule: Rule {
    /// How long a set stays colocated without a transaction. It outlasts the pause of a weekly job.
    static let idleMax = Nanoseconds.seconds(8 * 24 * 3_600)

    /// The most tables that one evaluation releases, since each gets an entry in the event log.
    private static let releasesMax = 16

    /// When a router last reported a transaction in each set. It is not stored, so a new controller starts every wait
    /// again. For look-up only.
    private var usedAt: [UInt32: Instant] = [:]

    func interval(_ settings: ControllerSettings) -> Nanoseconds { .seconds(3_600) }

    mutating func didUse(_ set: UInt32, now: Instant) { usedAt[set] = now }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        // Earlier routers do not report the transactions of tables that are colocated already.
        guard cluster.formatVersion >= .colocationUse else { return [] }
        let inferred = cluster.tables.colocated.inferred
        let known = exchange(&usedAt, with: [:])
        for case let set? in inferred.map(\.colocation?.set) {
            usedAt[set] = known[set] ?? cluster.now
        }
        let idle = inferred.filter { table in
            guard let colocation = table.colocation, let last = usedAt[colocation.set] else {
                return false
            }
            return !colocation.awaitsReunion && cluster.now - last >= Self.idleMax
        }
        return idle.prefix(Self.releasesMax).map { Proposal(action: .endColocation($0.id)) }
    }
}
