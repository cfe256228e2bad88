// The frame of the rules: when they look, what they must leave alone, how they act or propose.

import KVBase
import ShardCore

extension Controller {
    /// One look of every rule, once a second. What it costs hangs on what is hot, large or proposed,
    /// not on the number of shards; a plan that is made walks over all shards once or twice.
    mutating func applyRules(now: Instant, into effects: inout ControllerEffects) {
        guard now >= rules.checkAt else { return }
        rules.checkAt = now + settings.commandTimeout
        keepMaintenance(now: now, into: &effects)
        withdrawProposals(now: now, into: &effects)
        relieveHotGroups(now: now, into: &effects)
        splitLargeShards(now: now, into: &effects)
        relieveLargeGroups(now: now, into: &effects)
        joinColdShards(now: now, into: &effects)
        evenOut(now: now, into: &effects)
        dissolveEmptyGroups(now: now, into: &effects)
        drillByNight(now: now, into: &effects)
    }

    // MARK: Acting

    /// Does what a rule has planned, or proposes it, as its mode says.
    mutating func act(
        _ rule: RuleName, _ plan: ShardPlan, because reason: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        start(
            plan, origin: rule.rawValue, reason: reason, isProposal: mode(of: rule) == .propose,
            now: now, into: &effects)
    }

    /// Whether rules may start another operation on shards; proposals cost nothing.
    func hasRoomToAct(_ rule: RuleName) -> Bool {
        if mode(of: rule) == .propose { return true }
        return operations.onShards.count < runtime[.movesMax]
    }

    func isProposed(_ rule: RuleName, where matches: (OperationRecord) -> Bool) -> Bool {
        operations.open.contains {
            $0.isProposed && $0.record.origin == rule.rawValue && matches($0.record)
        }
    }

    // MARK: Refusals

    /// Whether a rule leaves something alone because it could not act on it in the last minute.
    func isRefused(_ rule: RuleName, _ subject: Refusals.Subject) -> Bool {
        rules.refusals.isRecent(rule, subject, now: stepTime)
    }

    /// How often the refusal that a decision tells was the same since.
    public func repeats(of decision: UInt64) -> Int {
        rules.refusals.list.first { $0.decision == decision }?.repeats ?? 0
    }

    /// Notes in the decision log why a rule does nothing.
    mutating func refuse(
        _ rule: RuleName, _ subject: Refusals.Subject, _ text: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        sayOnce(
            rule, subject, "\(rule.rawValue) does nothing: \(text)", now: now, into: &effects)
    }

    /// Notes a refusal in the decision log, unless it says what was said before.
    mutating func sayOnce(
        _ rule: RuleName, _ subject: Refusals.Subject, _ text: String, nodes: [NodeID] = [],
        now: Instant, into effects: inout ControllerEffects
    ) {
        guard
            rules.refusals.take(
                rule, subject, text, decision: log.next, oldest: log.oldest, now: now)
        else { return }
        var group = GroupID.none
        var shard = ShardID.none
        var nodes = nodes
        switch subject {
        case .group(let id): group = id
        case .shard(let id):
            shard = id
            group = shards[id]?.group ?? .none
        case .node(let id): nodes = [id]
        case .cluster: break
        }
        decide(text, nodes: nodes, group: group, shard: shard, now: now, into: &effects)
    }

    /// The operation for which a rule leaves something alone, because an operator stopped it.
    func stopped(
        _ rule: RuleName, now: Instant, where matches: (OperationRecord) -> Bool
    ) -> OperationID? {
        stops(of: rule, now: now).last(where: matches)?.id
    }

    /// What operators stopped of what a rule did, as long as the rule leaves that alone.
    func stops(of rule: RuleName, now: Instant) -> [OperationRecord] {
        let hold = runtime.time(.holdAfterCancel)
        return operations.elements.filter {
            $0.record.isFinished && $0.record.isStopped && $0.record.origin == rule.rawValue
                && age($0, now: now) < hold
        }.map(\.record)
    }

    /// Time since an operation ended.
    func age(_ status: OperationStatus, now: Instant) -> Nanoseconds {
        let ended = status.record.endedAt
        let passed = wallClock(now)
        guard ended != 0, passed >= ended else { return now - status.reachedAt }
        return .milliseconds(passed - ended)
    }

    // MARK: Load

    /// Since when groups are above their rating. A change of leader begins anew.
    mutating func noteHotGroups(_ load: LoadReport, now: Instant) {
        for report in load.groups {
            if report.operations <= runtime[.splitRate] {
                rules.hot.remove(report.group)
            } else if rules.hot[report.group] == nil {
                rules.hot.set(
                    RuleState.HotGroup(group: report.group, since: now), for: report.group)
            }
        }
    }

    /// Requests per second of a group; nil when its leader has not told lately.
    func rate(of group: GroupID, now: Instant) -> UInt64? {
        guard let leader = serving(group), loads.isRecent(leader, now: now) else { return nil }
        return loads.operations(of: group)
    }

    /// The shards of a group that its leader named, busiest first. Empty when the report is old.
    func reportedShards(of group: GroupID, now: Instant) -> [(load: ShardLoad, shard: Shard)] {
        guard rate(of: group, now: now) != nil, let leader = serving(group) else { return [] }
        return loads.shards(namedBy: leader).compactMap { id in
            guard let load = loads.shards[id], let shard = shards[id], shard.group == group,
                shard.epoch == load.epoch
            else { return nil }
            return (load, shard)
        }
    }

    // MARK: Words

    /// `5,210`.
    static func counted(_ number: UInt64) -> String {
        let digits = Array("\(number)")
        var text = ""
        for (index, digit) in digits.enumerated() {
            if index > 0, (digits.count - index) % 3 == 0 { text.append(",") }
            text.append(digit)
        }
        return text
    }

    func title(of shard: Shard) -> String {
        "shard \(shard.id) of table \(tables[shard.table]?.name ?? "\(shard.table)")"
    }
}
