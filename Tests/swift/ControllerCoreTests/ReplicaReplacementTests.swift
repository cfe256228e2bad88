// The steps of a replacement, in Raft groups and in groups of quorum tables, without a controller.

import KVBase
import QuorumCore
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct ReplicaReplacementTests {
    private let new = FakeClusterState.placement(on: 4)
    private let now = FakeClusterState.start

    /// Replica 13 on n3 is replaced by replica 14 on n4.
    private func operation(at step: OperationRecord.Step) -> OperationSnapshot {
        OperationSnapshot(
            starting: OperationRecord(
                id: OperationID(7), kind: .replaceReplica, step: step, group: GroupID(1),
                old: FakeClusterState.placement(on: 3), new: new, wasSpare: true))
    }

    private func advance(
        _ operation: OperationSnapshot, in cluster: FakeClusterState, after seconds: UInt64 = 0
    )
        throws -> [OperationAction]
    {
        var machine = try #require(ReplicaReplacement(at: operation.record.step))
        return machine.advance(operation, in: cluster, now: now + .seconds(seconds))
    }

    @Test func theLearnerGetsHealthySourcesOtherThanTheOldReplica() throws {
        let actions = try advance(operation(at: .adding), in: FakeClusterState())
        #expect(
            actions.nodeCommands == [
                .snapshotSources(GroupID(1), new.replica, sources: [NodeID(1), NodeID(2)]),
                .addLearner(GroupID(1), new),
            ])
    }

    @Test func theSwapWaitsUntilTheLearnerHasTheLog() throws {
        var cluster = FakeClusterState()
        cluster.formatVersion = .lowest
        cluster.groups.observe(newcomer: FakeClusterState.report(of: new.replica))
        cluster.report(members: [(14, .learner, match: 500)])
        #expect(try advance(operation(at: .catchingUp), in: cluster).storedChange == nil)
        cluster.report(members: [(14, .learner, match: 1_000)])
        #expect(
            try advance(operation(at: .catchingUp), in: cluster).storedChange?.record.step
                == .swapping)
    }

    @Test func aCommittedSwapWinsOverACancellation() throws {
        var (cluster, cancelled) = (FakeClusterState(), operation(at: .retracting))
        cancelled.record.isCancelled = true
        cluster.report(members: [11, 12, 14].map { ($0, .voter, match: 1_000) })
        let change = try #require(try advance(cancelled, in: cluster).storedChange)
        #expect(change.record.step == .done && change.record.outcome.hasSuffix("came too late"))
        #expect(change.group?.group.placements.map(\.node.rawValue) == [1, 2, 4])
        #expect(change.retired.map(\.replica) == [ReplicaID(13)])
    }

    @Test func aNodeThatCreatesNothingIsReplacedAndBecomesASpareAgain() throws {
        let change = try #require(
            try advance(operation(at: .creating), in: FakeClusterState(), after: 31).storedChange)
        #expect(change.record.new == Placement(replica: ReplicaID(100), node: NodeID(5), disk: 0))
        #expect(change.record.avoided == [NodeID(4)] && change.usesIDs)
        #expect(change.nodes.map(\.isSpare) == [true, false])
        #expect(change.retired.map(\.replica) == [new.replica])
    }

    @Test func theLastPossibleNodeMayTakeAMinuteToReturn() throws {
        var cluster = FakeClusterState()
        cluster.stop(4, 5)
        var machine = try #require(ReplicaReplacement(at: .catchingUp))
        let waiting = machine.advance(operation(at: .catchingUp), in: cluster, now: now)
        #expect(waiting.lastNote == "n4 is down; the copy resumes if it returns within 60 s")
        let late = machine.advance(operation(at: .catchingUp), in: cluster, now: now + .seconds(60))
        #expect(late.storedChange?.record.step == .retracting)
    }

    @Test func aNewOwnerGetsWritesFirstAndCannotBeCancelledOnceItServesReads() throws {
        let cluster = FakeClusterState(quorum: QuorumPolicy())
        let change = try #require(try advance(operation(at: .adding), in: cluster).storedChange)
        let placement = try #require(change.owners.first?.placement)
        #expect(change.record.step == .catchingUp && change.group?.others == [new])
        #expect(placement.owners.contains(new.replica) && !placement.readers.contains(new.replica))
        let machine = try #require(ReplicaReplacement(at: .swapping))
        #expect(machine.obstacleToCancel(operation(at: .swapping), in: cluster) != nil)
        #expect(machine.obstacleToCancel(operation(at: .swapping), in: FakeClusterState()) == nil)
    }

    @Test func ownersAreGivenUpOnlyWhenTooFewAreLeft() throws {
        var cluster = FakeClusterState(quorum: QuorumPolicy())
        let record = OperationRecord(
            id: OperationID(7), kind: .revive, step: .moving, group: GroupID(1))
        let group = try #require(cluster.groups[record.group])
        cluster.stop(3)
        #expect(
            OwnerRecovery.advance(record, group, in: cluster).storedChange?.record.step == .failed)
        cluster.stop(2)
        let change = try #require(OwnerRecovery.advance(record, group, in: cluster).storedChange)
        #expect(change.owners.map(\.placement.owners) == [[ReplicaID(11)]])
        #expect(change.retired.count == 2 && change.retired.allSatisfy { $0.end != nil })
    }
}
