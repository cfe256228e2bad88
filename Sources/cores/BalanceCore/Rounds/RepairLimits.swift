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

/// A pause that doubles with every round that fails to deliver.
struct Backoff: Sendable {
    private static let first = Nanoseconds.seconds(60)
    private static let longest = Nanoseconds.seconds(3_600)
    /// A workload that changes during this many rounds in a row changes too fast to follow.
    private static let inconclusiveMax = 3

    private(set) var until = Instant.origin
    private var pause = first
    private var inconclusive = 0
    private var lastVerdict = Instant.origin

    mutating func note(_ verdict: DecisionCheck.Verdict, now: Instant) {
        if verdict == .met || now - lastVerdict > Self.longest * 2 { self = Backoff() }
        lastVerdict = now
        if verdict == .inconclusive { inconclusive += 1 }
        guard verdict == .missed || inconclusive >= Self.inconclusiveMax else { return }
        until = now + pause
        pause = min(pause * 2, Self.longest)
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
