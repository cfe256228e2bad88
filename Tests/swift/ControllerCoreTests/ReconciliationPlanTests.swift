// What a reconciliation does about a shard that its recovered group lacks.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

/// The shard has moved from `source` to `target`, and its former copy has been released. Both groups then lost their
/// majorities, and `target` was recovered first, from a replica that had missed the move.
@Suite struct ReconciliationPlanTests {
    private let target = TableOperationBench.group
    private let source = GroupID(2)
    private let shard = Shard(
        id: ShardID(1), table: TableID(1), range: .all, group: TableOperationBench.group,
        epoch: Epoch(3), state: .active)

    /// `sourceShards` is nil until `source` has been recovered and has reported its shards.
    private func makePlan(sourceShards: [ShardInventory]?) -> ReconciliationPlan {
        var cluster = TableOperationBench(tables: [.active])
        cluster.shards = Shards(nil, [shard])
        let placements = (UInt32(1)...3).map {
            Placement(replica: ReplicaID($0 + 3), node: NodeID($0), disk: 0)
        }
        let group = Group(id: source, engine: .lsm, placements: placements, state: .active)
        cluster.groups.insert(GroupRecord(group: group), on: &cluster.nodes)
        var reports: [(id: GroupID, shards: [ShardInventory])] = [(id: target, shards: [])]
        if let sourceShards { reports.append((id: source, shards: sourceShards)) }
        return ReconciliationPlan(cluster, reports, firstNewTable: TableID(10))
    }

    @Test func missingKeysWaitForAGroupThatHasNotReported() {
        let plan = makePlan(sourceShards: nil)
        #expect(plan.commands.isEmpty)
        #expect(plan.incomplete.isEmpty)
        #expect(plan.wait != nil)
        if let change = plan.change { Issue.record("the map changes too early: \(change)") }
    }

    @Test func missingKeysGoToTheGroupThatStillHasThem() {
        var former = shard
        (former.group, former.epoch) = (source, Epoch(1))
        let inventory = ShardInventory(shard: former, partitioning: .range, ownership: .owned)
        let plan = makePlan(sourceShards: [inventory])
        #expect(plan.commands.isEmpty)
        #expect(plan.incomplete.isEmpty)
        guard case .place(let placed, let pieces, let epoch)? = plan.change else {
            Issue.record("the shard is not reassigned")
            return
        }
        let groups = pieces.map { $0.group }
        #expect(placed == shard)
        #expect(groups == [source])
        #expect(epoch > shard.epoch)
    }

    @Test func keysThatNoGroupHasBeginEmptyAndAreReported() {
        let plan = makePlan(sourceShards: [])
        let adoption = NodeCommand.Action.shard(target, .adopt(shard, .range, next: ShardID.none))
        let commands = plan.commands[target] ?? []
        #expect(commands == [adoption])
        #expect(plan.incomplete == [shard] && plan.empty == [shard])
    }

    @Test func aRetainedRangeIsUsedAndOnlyTheRestBeginsEmpty() {
        var (kept, rest) = (shard, shard)
        (kept.id, kept.epoch, kept.range.end, rest.range.start) = (.none, Epoch(1), [9], [9])
        let plan = makePlan(sourceShards: [
            ShardInventory(
                shard: kept, partitioning: .range, ownership: .fenced(to: .none, isWhole: true))
        ])
        #expect(plan.commands.isEmpty && plan.incomplete == [shard] && plan.empty == [rest])
        guard case .place(_, let pieces, _)? = plan.change else {
            Issue.record("the shard is not reassigned")
            return
        }
        #expect(pieces.map { $0.group } == [source, target])
    }
}
