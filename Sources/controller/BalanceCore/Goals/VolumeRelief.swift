// The search for one step that takes data off a crowded or filling volume.

struct VolumeRelief {
    private typealias Candidate = (group: Layout.Group, data: Footprint, merit: Int)

    /// The most target volumes tried for each replica, and the most shards tried. Twice this many replicas are tried.
    private static let triesMax = 4
    /// The fixed overhead of an operation, expressed as bytes copied, for ranking moves.
    private static let operationCost = 64 << 20

    private let volume: Volume
    private let layout: Layout
    private let source: any GoalSource
    private let isUrgent: Bool
    /// The bytes by which the volume would exceed the `Volume.comfortable` fill level after some hours of growth; at
    /// least 1.
    private let excess: Int
    /// The other volumes that are acceptable targets for at least an empty group.
    private let receivers: [Volume]
    private var obstacle: String?
    /// Whether a step must wait for a temporary obstacle, in which case the search does not go on to shard moves or
    /// spare nodes.
    private(set) var isWaiting = false

    init(_ volume: Volume, _ layout: Layout, _ source: any GoalSource) {
        let isUrgent = volume.isFilling
        (self.volume, self.layout, self.source, self.isUrgent) = (volume, layout, source, isUrgent)
        excess = max(
            1,
            volume.used - volume.departed + volume.inflow.outlook
                - volume.total.scaled(Volume.comfortable))
        receivers = layout.space.volumes.filter {
            $0.takesReplicas && $0.id != volume.id
                && $0.relieves(volume, of: Footprint(), isUrgent: isUrgent)
        }
    }

    /// Offers steps that free space: replica moves, then shard moves, and last a replica move to a spare node. Returns
    /// whether one was accepted.
    mutating func search(mayMoveShards: Bool, _ offer: (GoalStep) -> StepResponse) -> Bool {
        guard !receivers.isEmpty else { return false }
        let candidates = candidates()
        if moveReplica(of: candidates, toSpare: false, offer) { return true }
        // Shards are tried before a spare, so the spare waits for their turn, unless only spares have room.
        guard !isWaiting, mayMoveShards || receivers.allSatisfy(\.isSpare) else { return false }
        if let largest = candidates.max(by: { $0.data.bytes < $1.data.bytes }),
            moveShard(of: largest.group, offer)
        {
            return true
        }
        // Spares are kept for repairs until half of the lead time is gone, and a burst does not take one.
        let isCertain =
            volume.isNearlyFull || volume.stored(volume.records).steadyGrowth >= volume.freeSpace
        return !isWaiting && volume.strain >= 2_000 && isCertain
            && moveReplica(of: candidates, toSpare: true, offer)
    }

    /// Why the search found no step for a crowded volume. It is nil if the volume is not crowded, if a step only has to
    /// wait, or if the node's own data takes less than 1% of the volume.
    var impasse: Impasse? {
        guard !isWaiting || obstacle != nil, volume.isCrowded, volume.share(volume.dataBytes) >= 10,
            let group = volume.groups.first
        else { return nil }
        return Impasse(
            group: group, problem: problem,
            obstacle: obstacle ?? "no other disk has clearly more room for its groups")
    }

    private var problem: String {
        let state =
            "a disk of \(source.describe(.node(volume.node))) is "
            + "\(volume.share(volume.used) / 10) % full"
        guard isUrgent else { return state }
        return state
            + " and grows by \(source.describe(.bytes(volume.inflow.bytesPerHour))) per hour"
    }

    /// Returns the groups worth moving off the volume, ordered by space freed (including expected growth) per byte
    /// copied.
    private func candidates() -> [Candidate] {
        func relief(_ data: Footprint) -> Int { data.bytes + data.outlook }
        let staying = volume.groups.filter { !volume.leaving.contains($0) }
        let own = volume.stored(layout.space.records(ofAll: staying))
        guard isUrgent || volume.share(relief(own)) >= 10 else { return [] }
        // If other programs fill the volume, even the smallest group must leave.
        let isLost = isUrgent && volume.foreign.growth >= volume.freeSpace
        let least = isLost ? 0 : relief(own) / (4 * max(1, staying.count))
        return staying.compactMap { id -> Candidate? in
            let data = volume.stored(layout.space.records(of: id))
            guard let group = layout[id], relief(data) >= least else { return nil }
            let merit = min(relief(data), excess).scaled(1_000, of: data.bytes + Self.operationCost)
            return (group, data, merit)
        }.sorted { $0.merit > $1.merit }
    }

    /// Returns the volumes that can take `data`, starting with the volume that would be least full after hours of
    /// growth.
    private func receivers(of data: Footprint) -> [Volume] {
        receivers.filter { $0.relieves(volume, of: data, isUrgent: isUrgent) }
            .map { ($0, $0.share($0.used + $0.inflow.outlook + data.bytes + data.outlook)) }
            .sorted { $0.1 < $1.1 }.map(\.0)
    }

    private mutating func propose(_ step: GoalStep, _ offer: (GoalStep) -> StepResponse)
        -> StepResponse
    {
        var step = step
        step.isUrgent = isUrgent
        let response = offer(step)
        if response == .held { isWaiting = true }
        if case .blocked(let text) = response { (obstacle, isWaiting) = (obstacle ?? text, true) }
        return response
    }

    // MARK: Replicas

    private mutating func moveReplica(
        of candidates: [Candidate], toSpare: Bool, _ offer: (GoalStep) -> StepResponse
    ) -> Bool {
        guard let from = layout.index(of: volume.node) else { return false }
        var (meritMin, tried) = (0, 0)
        for (group, data, merit) in candidates where merit >= meritMin && tried < 2 * Self.triesMax
        {
            // The layout has no spares, so the controller checks their zones.
            let fitting = receivers(of: data).filter { receiver in
                guard let to = layout.index(of: receiver.node) else { return toSpare }
                return !toSpare && layout.keepsSpread(group, from: from, to: to)
            }
            if !fitting.isEmpty { tried += 1 }
            var isHeld = fitting.contains(where: \.isReceiving)
            for receiver in fitting.filter({ !$0.isReceiving }).prefix(Self.triesMax) {
                var step = GoalStep(
                    goal: .space,
                    action: .moveReplica(group.id, from: volume.node, to: receiver.node),
                    group: group.id, reason: problem)
                step.disks = receiver.disks
                let response = propose(step, offer)
                if response == .stop { return true }
                if response == .held { isHeld = true }
            }
            // Waiting for another copy to end is better than copying twice as much.
            if isHeld { (meritMin, isWaiting) = (max(meritMin, merit / 2), true) }
        }
        return false
    }

    // MARK: Shards

    /// Offers to move a shard, or half of one, out of a group that fits on no other disk, and returns whether a step
    /// was accepted. This costs more than a replica move, because a shard is copied to every member.
    private mutating func moveShard(of group: Layout.Group, _ offer: (GoalStep) -> StepResponse)
        -> Bool
    {
        guard !group.facts.isLeaderless, receivers.contains(where: { !$0.isSpare }),
            source.obstacle(in: group.id, to: .space) == nil
        else { return false }
        let whole = layout.space.records(of: group.id)
        let least = max(1, whole.bytes / (4 * max(1, group.facts.shardCount)))
        let shards = source.sizedShards(in: group.id)
            .filter { $0.bytes >= least && source.mayMove($0.id, for: .space) }
            .sorted { (abs($0.bytes - excess), $0.id) < (abs($1.bytes - excess), $1.id) }
        for shard in shards.prefix(Self.triesMax) {
            for isHalf in shard.bytes / 2 >= excess ? [true, false] : [false, true] {
                let bytes = isHalf ? shard.bytes / 2 : shard.bytes
                // Growth is known only for the group, so each shard is taken to have its share.
                let data = volume.stored(whole.scaled(bytes, of: max(bytes, whole.bytes)))
                guard let target = destination(for: data, from: group) else { continue }
                let step = GoalStep(
                    goal: .space,
                    action: isHalf
                        ? .splitAndMove(shard.id, at: [], side: .upper, to: target)
                        : .moveShard(shard.id, to: target),
                    group: group.id,
                    reason: "\(problem); no other disk has room for all of group \(group.id)",
                    load: shard.load, bytes: bytes)
                if propose(step, offer) == .stop { return true }
            }
        }
        return false
    }

    /// Returns the smallest group whose disks can all take `data`, or else a new group, or nil if neither is possible.
    /// The destination is spread over zones and hosts at least as widely as `group`.
    private func destination(for data: Footprint, from group: Layout.Group)
        -> BalanceStep.Destination?
    {
        let overlapMax = layout.overlap(among: group.members)
        let fitting = receivers(of: data).filter { !$0.isSpare }
        let ids = Set(fitting.map(\.id))
        let existing = layout.groups.filter { other in
            guard layout.overlap(among: other.members) <= overlapMax else { return false }
            let volumes = layout.space.volumes(of: other.id)
            return other.facts.kind == group.facts.kind && !other.facts.isBusy
                && other.facts.freeSpace ?? -1 >= data.bytes && volumes.count == other.members.count
                && volumes.allSatisfy { ids.contains($0.id) }
        }
        if let smallest = existing.min(by: { $0.facts.bytes < $1.facts.bytes }) {
            return .group(smallest.id)
        }
        let nodes = fitting.filter { $0.node != volume.node }.compactMap {
            layout.index(of: $0.node)
        }
        var members: [Int] = []
        while members.count < group.members.count {
            let next = nodes.filter { !members.contains($0) }.min {
                layout.overlap(of: $0, with: members) < layout.overlap(of: $1, with: members)
            }
            guard let next else { return nil }
            members.append(next)
        }
        guard layout.overlap(among: members) <= overlapMax else { return nil }
        return .newGroup(members: members.map(layout.id), leader: layout.id(members[0]))
    }
}
