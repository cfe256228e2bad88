// What limits balancing: the budget, the backoff after a miss, and steps that were refused.

import KVBase

/// Tracks the bytes that load balancing has copied in the last hour.
struct CopyBudget: Sendable {
    private static let period = Nanoseconds.seconds(3_600)

    /// The bytes of recent copies, and when they stop counting. Copies that end within a minute of each other share an
    /// entry.
    private var entries: [(expiry: Instant, bytes: Int)] = []

    var used: Int { entries.reduce(0) { $0 + $1.bytes } }

    mutating func charge(_ bytes: Int, age: Nanoseconds = .zero, now: Instant) {
        guard bytes > 0, age < Self.period else { return }
        let expiry = now + Nanoseconds(Self.period.count - age.count)
        if let last = entries.last, expiry >= last.expiry, expiry - last.expiry < .seconds(60) {
            entries[entries.count - 1].bytes += bytes
        } else {
            entries.append((expiry, bytes))
        }
    }

    mutating func expire(now: Instant) { entries.removeAll { now >= $0.expiry } }
}

/// Pauses balancing for each node after a round that failed its prediction. The pause grows with
/// each failure, and ends early if the load or the capacity changes.
struct Backoff: Sendable {
    private static let first = Nanoseconds.seconds(60)
    private static let longest = Nanoseconds.seconds(3_600)
    /// After this many rounds that gained too little, a change of load ends the backoff only if it lasts for a while.
    private static let futileMax = 3
    /// If a balancing round ends without a verdict after at least this time, the load counts as stable and the backoff
    /// is reset. A shorter time proves nothing, because some load changes go unnoticed.
    private static let calmTime = Nanoseconds.seconds(60)

    private struct Entry: Sendable {
        var urgency = Urgency.light
        var notedAt = Instant.origin
        var knownChange: Instant?
        var until = Instant.origin
        var pause = first
        var futileRounds = 0
        /// How long a changed load must last before it ends the node's backoff.
        var wait = Nanoseconds.zero
        /// The largest imbalance with which one of the unsuccessful rounds began: how far the busiest node was above
        /// the mean load, in thousandths of the mean.
        var excess = 0
    }

    private var entries: [NodeID: Entry] = [:]

    /// Returns when the node's backoff ends for balancing rounds of this urgency, or nil if such a round may start now.
    func end(for node: NodeLoad, _ urgency: Urgency, _ changes: ChangeHistory, now: Instant)
        -> Instant?
    {
        guard let entry = entries[node.id], urgency <= entry.urgency,
            !changes.hasCapacityChanged(since: entry.notedAt)
        else { return nil }
        let change = changes.lastLoadChange(of: node.id).flatMap {
            $0 == entry.knownChange ? nil : $0
        }
        // That small gains did not pay off says nothing about a far greater overload.
        let wait = node.imbalance - 1_000 > max(2 * entry.excess, 500) ? .zero : entry.wait
        let end = min(entry.until, change.map { $0 + wait } ?? entry.until)
        return now < end ? end : nil
    }

    mutating func record(
        _ result: RoundResult, of round: Round, _ changes: ChangeHistory, now: Instant
    ) {
        entries = entries.filter {
            now - $0.value.notedAt <= Self.longest * 2
                && !changes.hasCapacityChanged(since: $0.value.notedAt)
        }
        let prediction = round.prediction
        for node in prediction.affected {
            // Leader transfers say nothing about copies, whether they succeed or fail.
            let known = entries[node].flatMap { $0.urgency < round.urgency ? nil : $0 }
            guard result.wasFutile else {
                let hasLasted =
                    result.check.verdict == .met || now - prediction.madeAt >= Self.calmTime
                if hasLasted, known?.urgency ?? round.urgency == round.urgency {
                    entries[node] = nil
                }
                continue
            }
            var entry = known ?? Entry(urgency: round.urgency)
            let wasOutrun = prediction.wasOutrun && round.urgency != .light
            // The first time that the load changes before a round has paid off, the new load may be lasting.
            entry.knownChange =
                wasOutrun && entry.wait == .zero ? nil : changes.lastLoadChange(of: node)
            entry.notedAt = now
            entry.futileRounds += 1
            entry.excess = max(entry.excess, Int(result.check.before) - 1_000)
            // Following a restless load costs a round's copies each time, so its pause grows faster.
            let growth: UInt64 = wasOutrun ? 4 : 2
            let isRestless = wasOutrun || entry.futileRounds >= Self.futileMax
            if isRestless {
                entry.wait = min(max(prediction.payoffTime, entry.wait * growth), Self.longest)
            }
            if isRestless || result.check.verdict == .missed {
                entry.until = now + entry.pause
                entry.pause = min(entry.pause * growth, Self.longest)
            }
            entries[node] = entry
        }
    }
}

/// Steps that were refused or that failed. Plans avoid them for a while.
struct RefusedSteps: Sendable {
    private static let memory = Nanoseconds.seconds(30)

    private var entries: [(step: BalanceStep, reason: String, at: Instant)] = []

    mutating func add(_ step: BalanceStep, reason: String, now: Instant) {
        entries.append((step, reason, now))
    }

    mutating func expire(now: Instant) { entries.removeAll { now - $0.at >= Self.memory } }

    func obstacle(on node: NodeID) -> Obstacle? {
        entries.last { $0.step.node.id == node }.map { .refused($0.reason) }
    }

    /// Marks the targets of refused or failed steps as unavailable in `layout` and `catalog`, so that a plan does not
    /// repeat the steps. A failed shard move excludes its destination the first time, and also its shard the second
    /// time.
    func restrict(_ layout: inout Layout, _ catalog: inout ShardCatalog) {
        var suspects: Set<ShardID> = []
        for (step, reason, _) in entries {
            if let shard = step.action.shard,
                !suspects.insert(shard).inserted || step.action.destination == nil
            {
                catalog.barred[shard] = .refused(reason)
            }
            switch (step.action, step.action.destination) {
            case (.transferLeader(_, let to), _):
                layout.update(step.group) { $0.unready.append(to) }
            case (.moveReplica, _): layout.update(step.group) { $0.mayMoveReplica = false }
            // Busy rather than full, so that no group is formed in its place.
            case (_, .group(let id)): layout.update(id) { $0.isBusy = true }
            case (_, .newGroup(_, let leader)): layout.exclude(leader)
            case (_, nil): break
            }
        }
    }
}
