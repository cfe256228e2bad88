// Which shard, or which part of one, a group should give to a receiver.

import KVBase

struct PieceSearch {
    let layout: Layout
    let node: Int
    let source: Layout.Group
    let receiver: Receiver
    let filling: Filling
    let permits: Permits
    let price: CopyPrice

    func best(of shards: [ShardModel]) -> Move? {
        var best: (merit: Int, piece: Piece)?
        for (index, shard) in shards.enumerated()
        where shard.id != .none || permits.horizon == .forecast {
            let whole = (cost: shard.cost, bytes: shard.segments.reduce(0) { $0 + $1.bytes })
            let wanted = wanted(of: shard)
            for piece in runs(of: shard, index, wanted) + partials(of: shard, index, wanted) {
                // What cannot be divided goes first, while there are nodes with room for it.
                let isAtom = shard.segments[piece.range].contains {
                    $0.obstacle != nil && $0.cost > layout.leaderTarget / 3
                }
                let surplus = shard.isTail(piece.range) ? 0 : max(0, piece.cost - wanted)
                let useful = isAtom ? 2 * piece.cost : piece.cost - 2 * surplus
                let copied =
                    shard.isHotKey(piece) ? piece.bytes / 8 : Self.rankedBytes(of: piece, in: whole)
                let merit = price.merit(
                    relief: max(1, useful.scaled(-effect(of: shard.load(of: piece), on: node))),
                    bytes: receiver.isHandover ? 0 : copied,
                    operations: 1 + 4 * splits(for: piece, of: shard))
                if merit > best?.merit ?? -1, isWorthMoving(piece, of: shard, wanted) {
                    best = (merit, piece)
                }
            }
        }
        return best.map { move($0.piece, of: shards[$0.piece.shard], merit: $0.merit) }
    }

    /// Returns the change in `node`'s cost if `load` moves to the receiver, in thousandths of the load's leader cost. A
    /// member of both groups still applies the writes, so these count for less than reads.
    private func effect(of load: Load, on node: Int) -> Int {
        func cost(leader: Int?, _ members: [Int]) -> Int {
            node == leader ? load.leader : members.contains(node) ? load.follower : 0
        }
        let change =
            cost(leader: receiver.leader, receiver.members)
            - cost(leader: source.leader, source.members)
        return change.scaled(1_000, of: load.leader)
    }

    /// Returns how much leader cost to move out of this shard: `receiver.wanted`, corrected for the shard's ratio of
    /// writes to reads, which may differ from its group's.
    private func wanted(of shard: ShardModel) -> Int {
        guard filling != .share, source.leader == node else { return receiver.wanted }
        func limit(_ node: Int) -> Int {
            receiver.wanted.scaled(
                effect(of: source.load, on: node), of: effect(of: shard.mixWithoutTail, on: node))
        }
        return max(1, min(limit(node), limit(receiver.leader)))
    }

    /// Returns the highest acceptable leader cost for the part of a shard that is to move. It is slightly above the
    /// ideal cost `wanted`, which can save a second move.
    private func costMax(_ wanted: Int) -> Int { wanted + min(wanted / 2, layout.target / 30) }

    /// Returns the size in bytes by which `piece`, a key range of a shard, is ranked: the shard's bytes in proportion
    /// to the range's load, kept within a factor of 1.5 of the range's estimated size. Small differences in load per
    /// byte are probably sampling noise.
    private static func rankedBytes(of piece: Piece, in whole: (cost: Int, bytes: Int)) -> Int {
        let even = whole.bytes.scaled(piece.cost, of: whole.cost)
        return min(max(even, piece.bytes.scaled(2, of: 3)), piece.bytes.scaled(3, of: 2))
    }

    // MARK: Candidates

    private func runs(of shard: ShardModel, _ index: Int, _ wanted: Int) -> [Piece] {
        var pieces: [Piece] = []
        let count = shard.segments.count
        for lower in 0..<count {
            var (cost, bytes, atom) = (0, 0, 0)
            for upper in lower..<count {
                cost += shard.segments[upper].cost
                bytes += shard.segments[upper].bytes
                if shard.segments[upper].obstacle != nil {
                    atom = max(atom, shard.segments[upper].cost)
                }
                // A tail has next to no bytes, but only until it is cut off and left to grow.
                let mayOvershoot =
                    filling == .lastResort || atom > layout.leaderTarget
                    || shard.isTail(lower..<upper + 1)
                // An operator's rebalance plan has no second pass, so it must use the segments that are known now.
                let isCoarse = permits.horizon == .script && filling == .lastResort
                let fits = cost <= costMax(wanted) || mayOvershoot && cost <= atom.scaled(1_020)
                guard isCoarse ? cost <= shard.segments[lower].cost * 3 / 2 : fits else { break }
                if lower == 0, upper == count - 1, shard.moveObstacle != nil { continue }
                // Later steps of an operator's rebalance plan can name only the lower part, which keeps the shard's ID.
                if permits.horizon == .script, upper < count - 1 { continue }
                pieces.append(
                    Piece(
                        group: source.id, shard: index, range: lower..<upper + 1, cost: cost,
                        bytes: bytes))
            }
        }
        return pieces
    }

    /// Returns one candidate key range with leader cost `wanted` from each divisible segment of the shard that has too
    /// much load to move whole. The split keys of these ranges are not known yet.
    private func partials(of shard: ShardModel, _ index: Int, _ wanted: Int) -> [Piece] {
        guard
            permits.horizon == .forecast || permits.horizon == .next && refinement(of: shard) != nil
        else { return [] }
        return shard.segments.enumerated().compactMap { position, segment in
            guard segment.obstacle == nil, segment.cost > costMax(wanted) else { return nil }
            return Piece(
                group: source.id, shard: index, range: position..<position + 1,
                cost: wanted,
                bytes: segment.bytes.scaled(wanted, of: segment.cost), isPartial: true)
        }
    }

    private func splits(for piece: Piece, of shard: ShardModel) -> Int {
        if piece.isPartial { return 4 + shard.segments[piece.range.lowerBound].cost / piece.cost }
        return (piece.range.lowerBound > 0 ? 1 : 0)
            + (piece.range.upperBound < shard.segments.count ? 1 : 0)
    }

    private func shift(_ load: Load) -> Shift {
        Shift(load, from: source, to: receiver.members, leader: receiver.leader)
    }

    private func isWorthMoving(_ piece: Piece, of shard: ShardModel, _ wanted: Int) -> Bool {
        let load = shard.load(of: piece)
        guard permits.splits || splits(for: piece, of: shard) == 0,
            piece.bytes <= receiver.bytesMax, receiver.isHandover || piece.bytes <= permits.bytes,
            load.requests <= receiver.requestsMax
        else { return false }
        let (shift, level) = (shift(load), layout.level(node))
        let relief = level - layout.level(node, adding: shift[node])
        // Whole shards may be tiny, since many of them add up; but a large, nearly idle one stays.
        let least =
            splits(for: piece, of: shard) > 0
            ? min(level.scaled(Thresholds.stepGain), layout.target / 4) : layout.target / 2_000
        guard relief > least,
            relief >= (level / 30).scaled(piece.bytes, of: max(piece.bytes, source.facts.bytes))
        else { return false }
        // Load above the target must move again, which is worth one large step but not many small ones.
        if filling == .handover, shift.peak(in: layout) > layout.target, 2 * piece.cost < wanted {
            return false
        }
        guard piece.cost <= costMax(wanted) else {
            return shift.relieves(node, by: load.leader / 20 + layout.nodes[node].error, in: layout)
        }
        // A follower of the receiver may be as busy as this node: its own turn comes next.
        return shift.gain(in: layout) > 0
            && (filling == .share || shift.peak(in: layout) < level + relief / 4)
    }

    // MARK: Steps

    private func move(_ piece: Piece, of shard: ShardModel, merit: Int) -> Move {
        let (load, leader) = (shard.load(of: piece), layout.id(receiver.leader))
        var steps: [PlannedStep] = []
        var destination = BalanceStep.Destination.newGroup(
            members: receiver.members.map(layout.id), leader: leader)
        if let group = receiver.group.map({ layout.groups[$0] }) {
            destination = .group(group.id)
            if group.leader != receiver.leader {
                steps.append(
                    PlannedStep(
                        action: .transferLeader(group.id, to: leader), group: group.id,
                        load: group.load))
            }
        }
        steps += actions(for: piece, of: shard, to: destination).map {
            PlannedStep(
                action: $0, group: source.id, load: load,
                bytes: $0.destination == nil ? 0 : piece.bytes, isHandover: receiver.isHandover)
        }
        return Move(
            node: layout.load(of: node), steps: steps,
            merit: merit, piece: piece,
            cutsTail: shard.hasTail,
            refinement: piece.isPartial ? refinement(of: shard) : nil)
    }

    private func actions(
        for piece: Piece, of shard: ShardModel, to destination: BalanceStep.Destination
    ) -> [BalanceStep.Action] {
        let start = piece.range.lowerBound > 0 ? shard.segments[piece.range.lowerBound].start : nil
        let end = shard.segments.dropFirst(piece.range.upperBound).first?.start
        switch (start, end) {
        case (nil, nil): return [.moveShard(shard.id, to: destination)]
        case (nil, let end?):
            return [.splitAndMove(shard.id, at: end, side: .lower, to: destination)]
        case (let start?, nil):
            return [.splitAndMove(shard.id, at: start, side: .upper, to: destination)]
        case (let start?, let end?):
            return [
                .split(shard.id, at: end),
                .splitAndMove(shard.id, at: start, side: .upper, to: destination),
            ]
        }
    }

    /// Returns a step that splits the shard near the median of its load, or nil if no known key divides the load. The
    /// split moves nothing, but gives each half its own key samples.
    private func refinement(of shard: ShardModel) -> PlannedStep? {
        let total = shard.cost
        var below = 0
        var best: (smaller: Int, key: Bytes)?
        for segment in shard.segments {
            let smaller = min(below, total - below)
            if smaller > best?.smaller ?? total / 50 { best = (smaller, segment.start) }
            below += segment.cost
        }
        return best.map {
            PlannedStep(
                action: .split(shard.id, at: $0.key), group: source.id,
                load: shard.mix.scaled($0.smaller, of: shard.mix.leader))
        }
    }
}
