// The list of rules. A new rule needs a property and an entry in `order`.

import KVBase
import ShardCore

struct RuleSet: Sendable {
    // Availability.
    var evacuation = EvacuationRule()
    var lag = LagRule()
    var verification = VerificationRule()
    var repair = RepairRule()
    var domainSpread = DomainSpreadRule()
    var hintReplicas = HintedHandoffRule()
    var reunion = ReunionRule()
    var colocationLapse = ColocationLapseRule()

    // Load.
    var balancing = BalanceRule()

    // Size and layout.
    var logTails = LogTailRule()
    var largeShards = LargeShardRule()
    var largeGroups = LargeGroupRule()
    var coldShards = ColdShardRule()
    var emptyGroups = EmptyGroupRule()
    var nightlyDrill = NightlyDrillRule()

    /// The rules in the order of evaluation. Earlier rules get the free slots for operations first.
    static let order: [RuleSlot] = [
        // Availability.
        RuleSlot(\.evacuation, onlyIf: { $0.pulses.elements.contains(where: \.isUnfitLeader) }),
        RuleSlot(\.lag),
        RuleSlot(\.verification),
        RuleSlot(\.repair, wokenBy: { $0.completesReplica }),
        RuleSlot(\.domainSpread),
        RuleSlot(\.hintReplicas),
        RuleSlot(\.reunion),
        RuleSlot(\.colocationLapse),

        // Load.
        RuleSlot(\.balancing),

        // Size and layout.
        RuleSlot(\.logTails),
        RuleSlot(\.largeShards),
        RuleSlot(\.largeGroups),
        RuleSlot(\.coldShards),
        RuleSlot(\.emptyGroups),
        RuleSlot(\.nightlyDrill),
    ]

    /// When each rule is next due, by its index in `order`.
    private var dueAt = [Instant](repeating: .origin, count: order.count)

    /// Returns whether the rule at this index of `order` must be evaluated now, because it is due and may have work. If
    /// it is due, this also schedules its next evaluation.
    mutating func takeTurn(
        _ index: Int, _ settings: ControllerSettings, nodes: Nodes, now: Instant
    ) -> Bool {
        guard now >= dueAt[index] else { return false }
        let interval = Self.order[index].read(&self).interval(settings)
        dueAt[index] = now + interval
        return Self.order[index].hasWork(nodes)
    }

    func isAnyDue(now: Instant) -> Bool { dueAt.contains { now >= $0 } }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        for (index, slot) in Self.order.enumerated() {
            slot.observe(&self, event, now)
            if slot.isWoken(event) { dueAt[index] = now }
        }
    }

    /// Asks every rule whether a proposed operation, which waits for `kvctl ops apply`, should be withdrawn. Returns
    /// the first reason, or nil to keep the proposal.
    func objection(to proposed: OperationRecord, in cluster: any ClusterView) -> String? {
        var rules = self
        for slot in Self.order {
            if let reason = slot.read(&rules).objection(to: proposed, in: cluster) { return reason }
        }
        return nil
    }
}

/// Access to one rule of a `RuleSet`, whatever its type.
struct RuleSlot: Sendable {
    /// Evaluates the rule and returns its proposals. The rule's new state is stored in the `RuleSet`, and in the
    /// `ClusterView`, where later rules read it.
    let evaluate: @Sendable (inout RuleSet, inout any ClusterView) -> [Proposal]
    /// Whether the rule may have work. This cheap test avoids copying the cluster state for a rule that runs often.
    fileprivate let hasWork: @Sendable (Nodes) -> Bool
    /// Whether the event makes the rule due before its interval has passed.
    fileprivate let isWoken: @Sendable (RuleEvent) -> Bool
    /// Returns the rule without changing the set. It takes `inout` because a key path on an
    /// immutable set copies all rules.
    fileprivate let read: @Sendable (inout RuleSet) -> any Rule
    fileprivate let observe: @Sendable (inout RuleSet, RuleEvent, Instant) -> Void

    init<Kind: Rule>(
        _ path: any WritableKeyPath<RuleSet, Kind> & Sendable,
        onlyIf hasWork: @escaping @Sendable (Nodes) -> Bool = { _ in true },
        wokenBy isWoken: @escaping @Sendable (RuleEvent) -> Bool = { _ in false }
    ) {
        (self.hasWork, self.isWoken) = (hasWork, isWoken)
        evaluate = { rules, cluster in
            let proposals = rules[keyPath: path].evaluate(cluster)
            cluster.rules[keyPath: path] = Self.copy(&rules[keyPath: path])
            return proposals
        }
        read = { Self.copy(&$0[keyPath: path]) }
        observe = { $0[keyPath: path].observe($1, now: $2) }
    }

    private static func copy<Kind>(_ rule: inout Kind) -> Kind { rule }
}
