// Drains, leader transfers, splits, merges and the cleanup after them, without a controller.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct OperationMachineTests {
    private let now = FakeClusterState.start

    // MARK: Drains

    private func startedParts(in cluster: FakeClusterState) throws -> [[UInt32]] {
        let new = try NodeDrainPlanner(cluster: cluster, now: now).startDrain(of: "n3")
        #expect(new.description == "drains n3: groups 1, 2" && new.change.held == NodeID(3))
        var (drain, parts) = (NodeDrain(), [[UInt32]]())
        while true {
            let actions = drain.advance(
                OperationSnapshot(starting: new.change.record), in: cluster, now: now)
            for case .startReplacement(let plan, _, _) in actions {
                parts.append([plan.group.rawValue, plan.node.rawValue])
            }
            guard case .runAgain? = actions.last else { return parts }
        }
    }

    @Test func aDrainStartsOnePartPerTargetDisk() throws {
        var cluster = FakeClusterState()
        #expect(try startedParts(in: cluster) == [[1, 4], [2, 5]])
        cluster.stop(5)
        #expect(try startedParts(in: cluster) == [[1, 4]])
    }

    @Test func aDrainYieldsToRepairs() throws {
        var cluster = FakeClusterState()
        cluster.pendingRepairs = [(GroupID(1), NodeID(2))]
        #expect(try startedParts(in: cluster) == [[2, 4]])
        cluster.disksAwaitedByRepairs = [FakeClusterState.placement(on: 4)]
        #expect(try startedParts(in: cluster) == [])
    }

    // MARK: Leader transfers

    @Test func aTransferAsksTheLeaderUntilItsDeadline() throws {
        var cluster = FakeClusterState()
        let new = try LeaderTransfer.start(of: GroupID(1), to: "n2", in: cluster)
        let (transfer, operation) = (
            LeaderTransfer(), OperationSnapshot(starting: new.change.record)
        )
        #expect(
            transfer.advance(operation, in: cluster, now: now).nodeCommands == [
                .transferLeadership(GroupID(1), to: ReplicaID(12))
            ])
        let late = now + cluster.settings.requestDeadline
        #expect(
            transfer.advance(operation, in: cluster, now: late).storedChange?.record.step == .failed
        )
        var nodes = cluster.nodes
        cluster.groups.lead(GroupID(1), from: NodeID(2), on: &nodes)
        #expect(
            transfer.advance(operation, in: cluster, now: late).storedChange?.record.outcome
                == "n2 leads")
    }

    // MARK: Splits and merges

    private func operation(_ kind: OperationRecord.Kind, at step: OperationRecord.Step)
        -> OperationSnapshot
    {
        var work = ShardWork(table: TableID(1), shard: ShardID(1), source: GroupID(1))
        if kind == .split {
            (work.cut, work.upper) = ([5], ShardID(3))
        } else {
            work.neighbour = ShardID(2)
        }
        return OperationSnapshot(
            starting: OperationRecord(id: OperationID(7), kind: kind, step: step, work: work))
    }

    @Test func anOperationOnShardsWaitsForItsTurn() {
        var cluster = FakeClusterState()
        let split = operation(.split, at: .forming)
        #expect(
            ShardPreparation().advance(split, in: cluster, now: now).storedChange?.record.step
                == .splitting)
        cluster.obstacle = "busy"
        let actions = ShardPreparation().advance(split, in: cluster, now: now)
        #expect(actions.storedChange == nil && actions.lastNote == "busy")
    }

    @Test func aSplitThatMayBeInTheLogIsCompletedDespiteACancellation() throws {
        let cluster = FakeClusterState()
        var split = operation(.split, at: .splitting)
        #expect(
            ShardSplit().advance(split, in: cluster, now: now).logCommands == [
                .split(ShardID(1), Epoch(3), at: [5], into: ShardID(3))
            ])
        (split.mayHaveSent, split.record.isCancelled) = (true, true)
        #expect(
            ShardSplit().cancel(split, in: cluster, now: now).storedChange?.record.step
                == .splitting)
        split.isConfirmed = true
        let change = try #require(ShardSplit().advance(split, in: cluster, now: now).storedChange)
        #expect(
            change.record.step == .cancelled && change.shards.map(\.epoch) == [Epoch(4), Epoch(4)])
        #expect(
            change.shards.map(\.range) == [
                KeyRange(start: [], end: [5]), KeyRange(start: [5], end: [9]),
            ])
    }

    @Test func aMergeIsStoredOnlyAfterTheGroupHasConfirmedIt() throws {
        let cluster = FakeClusterState()
        var merge = operation(.merge, at: .merging)
        #expect(ShardMerge().advance(merge, in: cluster, now: now).storedChange == nil)
        #expect(ShardMerge().obstacleToCancel(merge, in: cluster) != nil)
        merge.isConfirmed = true
        let change = try #require(ShardMerge().advance(merge, in: cluster, now: now).storedChange)
        #expect(
            change.shards.map(\.range) == [.all] && change.removedShards.map(\.id) == [ShardID(2)])
    }

    // MARK: Cleanup

    @Test func aFormerCopyIsKeptUntilItsTimeHasComeAndItsOwnerIsVerified() throws {
        let cluster = FakeClusterState()
        var release = FormerShardRelease(
            record: FormerShard(
                operation: OperationID(7), shard: ShardID(1), table: TableID(1),
                range: KeyRange(start: [], end: [9]), group: GroupID(2), epoch: Epoch(3),
                since: cluster.wallClock(now), bytes: 0))
        var budget: UInt64 = 1
        let early = release.sweep(isInTheWay: false, budget: &budget, in: cluster, now: now)
        #expect(early == nil && budget == 1)
        let due = now + cluster.runtime.time(.releaseAfter)
        guard
            case .send(let command, let group, _)? = release.sweep(
                isInTheWay: false, budget: &budget, in: cluster, now: due)
        else { throw DatabaseError(.refused, "nothing was sent") }
        #expect(command == .verify(ShardID(1), Epoch(3)) && group == GroupID(1) && budget == 0)
        _ = release.didSend(1, repeatAt: due)
        let success = CommandOutcome(id: 1, controllerTerm: Term(1), error: nil, floor: .zero)
        let next = release.observe(success, in: cluster, now: due)
        #expect(next == nil && release.note == "no digest received yet")
    }

    @Test func aRetiredReplicaIsKeptWhileItsGroupHasNoMajority() {
        var cluster = FakeClusterState()
        let (group, replica) = (GroupID(1), ReplicaID(14))
        let pending = PendingDeletions(
            [RetiredReplica(group: group, replica: replica, node: NodeID(4), reason: "r")], [])
        var commands: [NodeCommand.Action] {
            RetiredReplicaSweep(cluster: cluster, pending: pending).commands(now: now).nodeCommands
        }
        #expect(commands == [.removeReplica(group, replica, reason: "r")])
        cluster.stop(2, 3)
        #expect(
            commands == [
                .setAside(group, replica, reason: "r; kept because its group has no live majority")
            ])
    }
}
