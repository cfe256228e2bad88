// The cost search's unit of choice.

import KVBase

struct PlannedStep: Sendable {
    var action: BalanceStep.Action
    var group: GroupID
    var load: Load
    var bytes = 0
    var isHandover = false

    var copiedBytes: Int { isHandover ? 0 : bytes }
    var destination: BalanceStep.Destination? { action.destination }

    /// The existing groups that the step involves: its source and, for a shard move, its target.
    var groups: [GroupID] {
        if case .group(let target) = destination { [group, target] } else { [group] }
    }
}

/// An ordered sequence of balancing steps that relieves a node only if all of them are carried out.
struct Move: Sendable {
    /// The node that the move relieves.
    var node: NodeLoad
    var steps: [PlannedStep]
    /// A score that ranks the move by CPU cost removed from the node per byte copied; higher is better. It is
    /// comparable only between moves that relieve the same node.
    var merit = 0
    var piece: Piece?
    var cutsTail = false
    /// A split within the group that runs instead of `steps` if no known split key cuts off a small enough part of the
    /// shard. Each half then gets its own key samples, and `steps` only predict the move that the new samples will
    /// allow.
    var refinement: PlannedStep?

    /// The leader's CPU cost of the shard or group that the move relocates, in microseconds per second.
    var cost: Int { steps.last?.load.leader ?? 0 }
    var executable: [PlannedStep] { refinement.map { [$0] } ?? steps }
}

extension BalanceStep.Action {
    func redirected(to destination: BalanceStep.Destination) -> Self {
        switch self {
        case .transferLeader, .moveReplica, .split: self
        case .moveShard(let id, _): .moveShard(id, to: destination)
        case .splitAndMove(let id, let key, let side, _):
            .splitAndMove(id, at: key, side: side, to: destination)
        }
    }

    public var shard: ShardID? {
        switch self {
        case .transferLeader, .moveReplica: nil
        case .moveShard(let id, _), .split(let id, _), .splitAndMove(let id, _, _, _): id
        }
    }

    var destination: BalanceStep.Destination? {
        switch self {
        case .transferLeader, .moveReplica, .split: nil
        case .moveShard(_, let to), .splitAndMove(_, _, _, let to): to
        }
    }
}

/// Scores moves that copy data by how much load they take off a node per byte copied.
struct CopyPrice {
    /// The fixed cost of an operation, expressed as bytes copied. Without it, the smallest hot key range would always
    /// rank first.
    private let overhead: Int

    init(relieving node: Int, in layout: Layout) {
        let led = layout.nodes[node].groups.filter {
            layout.groups[$0].leader == node && !layout.isIdle($0)
        }
        let bytes = led.reduce(0) { $0 + layout.groups[$1].facts.bytes }
        // Where most nodes stay idle, nearly every operation also forms a group.
        let operationsPerShare = layout.mean < layout.target / 2 ? 200 : 350
        overhead = max(
            1_024, bytes.scaled(layout.target, of: operationsPerShare * layout.level(node)))
    }

    func merit(relief: Int, bytes: Int, operations: Int) -> Int {
        (relief * 1_000).scaled(overhead, of: bytes + operations * overhead)
    }
}
