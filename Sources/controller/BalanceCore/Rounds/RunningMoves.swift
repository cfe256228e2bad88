// Follows moves step by step. A step's outcome is read from the cluster, so no notification can be lost.

import KVBase

struct RunningMoves: Sendable {
    /// A step counts as failed once its group has not been busy for this long and the step's effect is still not
    /// visible.
    private static let patience = Nanoseconds.seconds(3)

    struct Outcome {
        var step: BalanceStep
        var bytes: Int
        var succeeded: Bool
    }

    struct Handover {
        var load: Load
        var source: GroupID
        var receiver: GroupID
    }

    private struct Entry: Sendable {
        var node: NodeLoad
        /// The move's remaining steps. The first is running if `started` is set.
        var steps: [PlannedStep]
        var started: BalanceStep?
        var startedAt = Instant.origin
        var lastSeen = Instant.origin
        /// The epoch of the step's shard when the step started.
        var epoch: Epoch?
        /// The highest group ID when the step started. A group that the step forms has a greater one.
        var lastGroup = GroupID.none
        /// The highest shard ID in the step's groups when it started. A shard that the step splits
        /// off has a greater one.
        var lastShard = ShardID.none
        var awaitsHandover = false
    }

    private var entries: [Entry] = []

    var steps: [PlannedStep] { entries.flatMap(\.steps) }

    /// Returns the groups between which a shard is moving, whose load reports are therefore ambiguous. Steps that
    /// started more than `LoadEstimates.lag` ago are left out, or the estimates of their groups would go stale.
    func exchanging(in snapshot: LoadSnapshot, now: Instant) -> Set<GroupID> {
        Set(
            entries.flatMap { entry -> [GroupID] in
                guard entry.awaitsHandover, now - entry.startedAt < LoadEstimates.lag
                else { return [] }
                return [entry.steps[0].group, Self.receiver(of: entry, in: snapshot)?.id].compactMap
                { $0 }
            })
    }

    func hasSteps(of check: DecisionCheck) -> Bool {
        entries.contains { $0.started?.check.id == check.id }
    }

    /// Drops the moves that have no running step, so that their remaining steps never start.
    mutating func dropWaiting() { entries.removeAll { $0.started == nil } }

    mutating func add(_ move: Move) {
        entries.append(Entry(node: move.node, steps: move.executable))
    }

    /// Forgets the move whose running step is `step`, including its remaining steps.
    mutating func cancel(_ step: BalanceStep) {
        entries.removeAll { $0.started?.action == step.action }
    }

    /// Marks as started, and returns, the next step of each move that has no running step. `describe` converts the
    /// planned step; if it returns nil, the move is dropped.
    mutating func start(
        _ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant,
        describe: (PlannedStep, NodeLoad) -> BalanceStep?
    ) -> [BalanceStep] {
        var started: [BalanceStep] = []
        for index in entries.indices where entries[index].started == nil {
            let planned = entries[index].steps[0]
            guard let step = describe(planned, entries[index].node) else { continue }
            entries[index].started = step
            entries[index].startedAt = now
            entries[index].lastSeen = now
            entries[index].epoch = Self.epoch(of: planned, in: shards)
            entries[index].lastGroup = snapshot.groups.last?.id ?? .none
            entries[index].awaitsHandover = planned.destination != nil
            if planned.destination != nil {
                entries[index].lastShard =
                    planned.groups.flatMap(shards.shards).map(\.id).max() ?? .none
            }
            started.append(step)
        }
        dropWaiting()
        return started
    }

    /// Returns the shard moves whose target group has begun to serve the shard since the last call. The target serves
    /// it while still copying, so the load moves long before the step ends.
    mutating func collectHandovers(_ snapshot: LoadSnapshot, _ shards: any ShardSource)
        -> [Handover]
    {
        var handovers: [Handover] = []
        for (index, entry) in entries.enumerated()
        where entry.awaitsHandover && entry.started != nil {
            let step = entry.steps[0]
            guard let receiver = Self.receiver(of: entry, in: snapshot)?.id,
                shards.shards(in: receiver).contains(where: {
                    $0.id == step.action.shard || $0.id > entry.lastShard
                })
            else { continue }
            handovers.append(Handover(load: step.load, source: step.group, receiver: receiver))
            entries[index].awaitsHandover = false
            entries[index].steps[0].load = .zero
            entries[index].steps[0].action = step.action.redirected(to: .group(receiver))
        }
        return handovers
    }

    /// Removes the steps that have ended and returns their outcomes. A failed step also drops the rest of its move.
    mutating func collect(_ snapshot: LoadSnapshot, _ shards: any ShardSource, now: Instant)
        -> [Outcome]
    {
        var outcomes: [Outcome] = []
        for (index, entry) in entries.enumerated() {
            guard let step = entry.started else { continue }
            let group = snapshot.groups.first { $0.id == step.group }
            if group?.isBusy == true {
                entries[index].lastSeen = now
                continue
            }
            let succeeded = group.map { Self.isDone(entry, in: $0, shards) } ?? false
            guard succeeded || now - entry.lastSeen >= Self.patience else { continue }
            outcomes.append(
                Outcome(
                    step: step, bytes: entry.steps[0].copiedBytes, succeeded: succeeded))
            entries[index].started = nil
            // A moved replica may have been elected without our help.
            entries[index].steps = entry.steps.dropFirst().filter {
                succeeded && $0.action != .transferLeader(step.group, to: group?.leader ?? .none)
            }
        }
        entries.removeAll { $0.steps.isEmpty }
        return outcomes
    }

    private static func isDone(
        _ entry: Entry, in group: LoadSnapshot.Group, _ shards: any ShardSource
    ) -> Bool {
        switch entry.steps[0].action {
        case .transferLeader(_, let to): group.leader == to
        case .moveReplica(_, _, let to): group.members.contains(to) && group.leader != nil
        case .moveShard: epoch(of: entry.steps[0], in: shards) == nil
        case .split, .splitAndMove:
            epoch(of: entry.steps[0], in: shards).map { $0 != entry.epoch } ?? true
        }
    }

    private static func epoch(of step: PlannedStep, in shards: any ShardSource) -> Epoch? {
        step.action.shard.flatMap { id in shards.shards(in: step.group).first { $0.id == id }?.epoch
        }
    }

    private static func receiver(of entry: Entry, in snapshot: LoadSnapshot) -> LoadSnapshot.Group?
    {
        switch entry.steps[0].destination {
        case nil: return nil
        case .group(let id): return snapshot.groups.first { $0.id == id }
        case .newGroup(let members, let leader):
            let formed = snapshot.groups.filter {
                $0.id > entry.lastGroup && $0.members.sorted() == members.sorted()
            }
            return formed.first { $0.leader == leader } ?? formed.first
        }
    }
}
