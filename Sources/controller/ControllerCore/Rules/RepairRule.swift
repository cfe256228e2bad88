// The rule that replaces lost replicas and adds missing ones. `Repair` plans a single pass.

import KVBase
import ShardCore

struct RepairRule: Rule {
    /// How long the rule remembers that a group's repair found no target node or was postponed.
    private static let memory = Nanoseconds.seconds(600)

    /// The result of the latest repair pass. It is nil before the first pass, and while the rule is off.
    private var last: Repair?
    private var history = Repair.History()
    /// The down nodes for which the event log already says that repair is waiting, during their current outage. Its
    /// iteration order is never used.
    private var announced: Set<NodeID> = []

    init() {}

    init(_ durable: DurableState, now: Instant) {
        history.pause = RepairPause(storedAt: durable.repairPause, now: now)
        history.zoneWaits = NodeTimers(durable.zoneWaits, now: now, key: StoreKey.zoneWait)
    }

    var hasWork: Bool { last?.hasWork ?? false }
    /// Why a mass failure pauses repair, or nil. Optional copies must then wait too.
    var pauseReason: String? { last?.pauseReason }
    var delays: [RepairDelay] { last.map { Array($0.delays.elements) } ?? [] }
    var wait: Repair.Wait? { last?.wait }
    var claims: [(group: GroupID, node: NodeID)] { last?.plan.claims ?? [] }
    var awaitedDisks: [Placement] { last?.plan.awaitedDisks ?? [] }

    func foundNoNode(for group: GroupID) -> Bool { history.triedAt[group] != nil }

    mutating func evaluate(_ cluster: any ClusterView) -> [Proposal] {
        let now = cluster.now
        // Right after a failover nodes have not reconnected yet: all would look lost.
        guard now - cluster.activeSince >= cluster.settings.takeOverGrace else { return [] }
        guard cluster.mode(of: .repair) != .off else {
            last = nil
            return Self.persist([history.pause.end()] + timeZoneWaits(for: [], in: cluster))
        }
        let repair = Repair(of: cluster, &history)
        last = repair
        history.triedAt = history.triedAt.filter { now - $0.value < Self.memory }
        history.postponedAt = history.postponedAt.filter { now - $0.value < Self.memory }
        let timerChanges = timeZoneWaits(for: repair.plan.postponed, in: cluster)
        var proposals = Self.persist([repair.pauseChange] + timerChanges)
        proposals += announceDelays(in: cluster)
        func propose(_ action: Proposal.Action, _ reason: String) {
            proposals.append(Proposal(action: action, origin: .repair, reason: reason))
        }
        if let wait { propose(.noteOnce(.cluster), "repair waits: \(wait.reason)") }
        if repair.isPauseOver, let failure = repair.pauseReason {
            propose(
                .noteOnce(.cluster),
                "repair resumes after repair.pause.max, one replica at a time: \(failure)")
        }
        for act in repair.plan.acts {
            switch act {
            case .begin(let plan, let reason):
                if cluster.mode(of: .repair) == .auto { history.triedAt[plan.group] = nil }
                propose(.replica(plan), reason)
            case .rollBack(let record, let reason):
                propose(.abandon(record), "repair takes priority: \(reason)")
            case .postpone(let group):
                (history.postponedAt[group], history.triedAt[group]) = (now, nil)
            case .refuse(let damage, let reason):
                history.triedAt[damage.group] = now
                propose(
                    .noteOnce(
                        .group(damage.group), nodes: [damage.old.node].filter { $0 != .none }),
                    "repair of group \(damage.group): \(reason)")
            }
        }
        return proposals
    }

    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        guard proposed.rule == .repair, proposed.kind == .replaceReplica,
            let group = cluster.groups[proposed.group]
        else { return nil }
        return cluster.reasonToAbandon(of: proposed, in: group)
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        switch event {
        // The deleted replica may have been the only obstacle, so the group regains its priority.
        case .groupDissolved(let group), .replicaDeleted(let group): history.triedAt[group] = nil
        case .leaderChanged, .operationEnded: break
        }
    }

    private static func persist(_ changes: [MetadataChange?]) -> [Proposal] {
        var transaction = MetadataTransaction()
        transaction.changes = changes.compactMap { $0 }
        return transaction.changes.isEmpty ? [] : [Proposal(action: .persist(transaction))]
    }

    private mutating func timeZoneWaits(for postponed: [Repair.Damage], in cluster: any ClusterView)
        -> [MetadataChange?]
    {
        let ended = history.zoneWaits.nodes.filter { cluster.nodes[$0]?.isLive != false }
        return ended.map { history.zoneWaits.remove($0) }
            + postponed.map { history.zoneWaits.start($0.old.node, at: cluster.timerReading) }
    }

    /// Returns an event log entry for each node that repair has begun to wait for, and marks the node as announced. The
    /// entries are not `noteOnce` proposals, which would suppress the node's next reboot as a repetition.
    private mutating func announceDelays(in cluster: any ClusterView) -> [Proposal] {
        announced = announced.filter { cluster.nodes[$0]?.health == .down }
        let new = delays.filter { !announced.contains($0.node) }
        announced.formUnion(new.map(\.node))
        return new.map {
            Proposal(
                action: .note(nodes: [$0.node]), reason: "repair waits: \($0.reason)",
                groups: $0.groups)
        }
    }
}
