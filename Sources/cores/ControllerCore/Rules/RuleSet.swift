// The list of rules. A new rule needs a property and a place in `order`.

import KVBase
import ShardCore

struct RuleSet: Sendable {
    // Availability.
    var evacuation = EvacuationRule()
    var lag = LagRule()
    var repair = RepairRule()
    var domainSpread = DomainSpreadRule()
    var substitutes = SubstituteRule()

    // Load.
    var groupRate = GroupRateRule()
    var loadBalance = LoadBalanceRule()

    // Size and layout.
    var largeShards = LargeShardRule()
    var largeGroups = LargeGroupRule()
    var coldShards = ColdShardRule()
    var leaderSpread = LeaderSpreadRule()
    var replicaBalance = ReplicaBalanceRule()
    var byteBalance = ByteBalanceRule()
    var emptyGroups = EmptyGroupRule()
    var nightlyDrill = NightlyDrillRule()

    /// Earlier rules get the free slots for operations first.
    static let order: [RuleSlot] = [
        // Availability.
        RuleSlot(\.evacuation),
        RuleSlot(\.lag),
        RuleSlot(\.repair),
        RuleSlot(\.domainSpread),
        RuleSlot(\.substitutes),

        // Load.
        RuleSlot(\.groupRate),
        RuleSlot(\.loadBalance),

        // Size and layout.
        RuleSlot(\.largeShards),
        RuleSlot(\.largeGroups),
        RuleSlot(\.coldShards),
        RuleSlot(\.leaderSpread),
        RuleSlot(\.replicaBalance),
        RuleSlot(\.byteBalance),
        RuleSlot(\.emptyGroups),
        RuleSlot(\.nightlyDrill),
    ]

    /// By place in `order`.
    private var dueAt = [Instant](repeating: .origin, count: order.count)

    /// Whether the rule at this place in `order` is due. If so, its next interval begins.
    mutating func takeTurn(_ index: Int, _ settings: ControllerSettings, now: Instant) -> Bool {
        guard now >= dueAt[index] else { return false }
        dueAt[index] = now + Self.order[index].read(self).interval(settings)
        return true
    }

    mutating func observe(_ event: RuleEvent, now: Instant) {
        for slot in Self.order { slot.observe(&self, event, now) }
    }

    /// The first answer that any rule gives.
    func firstAnswer(_ ask: (any Rule) -> String?) -> String? {
        for slot in Self.order {
            if let answer = ask(slot.read(self)) { return answer }
        }
        return nil
    }
}

/// Access to one rule of a `RuleSet`, whatever its type.
struct RuleSlot: Sendable {
    /// The caller stores the rule's new state after it has released the view, so that nothing else is copied on write.
    typealias Evaluation = (proposals: [Proposal], keepState: (inout RuleSet) -> Void)

    let evaluate: @Sendable (any ClusterView) -> Evaluation
    fileprivate let read: @Sendable (RuleSet) -> any Rule
    fileprivate let observe: @Sendable (inout RuleSet, RuleEvent, Instant) -> Void

    init<Kind: Rule>(_ path: any WritableKeyPath<RuleSet, Kind> & Sendable) {
        evaluate = { cluster in
            var rule = cluster.rules[keyPath: path]
            let proposals = rule.evaluate(cluster)
            return (proposals, { [rule] in $0[keyPath: path] = rule })
        }
        read = { $0[keyPath: path] }
        observe = { $0[keyPath: path].observe($1, now: $2) }
    }
}
