// Checks the steps of one evaluation together. They are all planned before the first starts, so no plan knows of the others.

import KVBase
import ShardCore

struct StepAdmission {
    /// The nodes and disks, with space reserved for the copies that were admitted so far. Nil until the first copy is
    /// admitted.
    private var placer: ReplicaPlacer?

    /// Reserves disk space for the step's copy, or throws if it must wait. While a mass failure pauses repair, only a
    /// step that relieves a busy node (`isRelief`) may copy.
    mutating func admit(_ step: RebalanceStep, isRelief: Bool, in cluster: any ClusterView)
        throws(DatabaseError)
    {
        let copy: (bytes: UInt64, targets: [Placement])
        switch step {
        case .shard(let plan, _) where plan.moves && !plan.work.isHandover:
            copy = (
                plan.work.bytes,
                cluster.groups[plan.work.target]?.record.placements ?? plan.formsOn
            )
        case .replica(let plan, _): copy = (plan.bytes, [plan.new])
        case .shard, .leader: return
        }
        if !isRelief, let pauseReason = cluster.rules.repair.pauseReason {
            throw DatabaseError(.refused, pauseReason)
        }
        var next = placer ?? cluster.placer(now: cluster.now)
        for target in copy.targets {
            if let lack = next.lackOfSpace(at: target, for: copy.bytes, .beyondReserve) {
                throw DatabaseError(.refused, "\(cluster.name(target.node)) has \(lack)")
            }
            next.expect(copy.bytes, at: target)
        }
        placer = next
    }
}
