// What limits balancing: the budget, the backoff after a miss, and steps that were refused.

import KVBase

/// The bytes copied in the last hour.
struct CopyBudget: Sendable {
    private static let period = Nanoseconds.seconds(3_600)

    /// Copies that end within a minute share an entry.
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

/// For each node, a pause that doubles with every round that fails to deliver, and ends when its problem is a new one.
struct Backoff: Sendable {
    private static let first = Nanoseconds.seconds(60)
    private static let longest = Nanoseconds.seconds(3_600)
    /// A load that outruns this many rounds in a row changes too fast to follow.
    private static let futileMax = 3
    /// From then on, a new load must last this long to end the pause. This doubles too.
    private static let firstWait = Nanoseconds.seconds(20)

    private struct Entry: Sendable {
        var urgency = Urgency.light
        var notedAt = Instant.origin
        var knownChange: Instant?
        var until = Instant.origin
        var pause = first
        var futileRounds = 0
        var wait = Nanoseconds.zero
    }

    private var entries: [NodeID: Entry] = [:]

    /// When rounds of this urgency may relieve the node again; nil if they may now.
    func end(for node: NodeID, _ urgency: Urgency, _ changes: ChangeHistory, now: Instant)
        -> Instant?
    {
        guard let entry = entries[node], urgency <= entry.urgency,
            !changes.hasCapacityChanged(since: entry.notedAt)
        else { return nil }
        let change = changes.lastLoadChange(of: node).flatMap { $0 == entry.knownChange ? nil : $0 }
        let end = min(entry.until, change.map { $0 + entry.wait } ?? entry.until)
        return now < end ? end : nil
    }

    mutating func note(
        _ result: RoundResult, of round: Round, _ changes: ChangeHistory, now: Instant
    ) {
        entries = entries.filter {
            now - $0.value.notedAt <= Self.longest * 2
                && !changes.hasCapacityChanged(since: $0.value.notedAt)
        }
        for node in round.prediction.affected {
            // Leader transfers say nothing about copies, whether they succeed or fail.
            if !result.wasFutile, let entry = entries[node], entry.urgency > round.urgency {
                continue
            }
            let known = entries.removeValue(forKey: node).flatMap {
                $0.urgency < round.urgency ? nil : $0
            }
            guard result.wasFutile else {
                // Some changes go unnoticed, so one round that lasted does not show that the load has calmed down.
                if var entry = known, result.check.verdict != .met, entry.futileRounds > 1 {
                    (entry.futileRounds, entry.until) = (entry.futileRounds - 1, now)
                    entries[node] = entry
                }
                continue
            }
            var entry = known ?? Entry(urgency: round.urgency)
            (entry.notedAt, entry.knownChange) = (now, changes.lastLoadChange(of: node))
            entry.futileRounds += 1
            if entry.futileRounds >= Self.futileMax {
                entry.wait = min(max(Self.firstWait, entry.wait * 2), Self.longest)
            }
            if result.check.verdict == .missed || entry.futileRounds >= Self.futileMax {
                entry.until = now + entry.pause
                entry.pause = min(entry.pause * 2, Self.longest)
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

    /// A failed move is blamed on its destination first, and on its shard the second time.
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
