// The steps of a `ShardMove`, without a controller.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct ShardMoveTests {
    private typealias Bench = ShardMoveBench

    private let id = ShardMoveBench.id
    private let source = ShardMoveBench.source
    private let target = ShardMoveBench.target
    private let floor = Sequencer(time: 77, counter: 1, node: NodeID(1))

    private func sent(_ command: ShardCommand, to group: GroupID) -> Bench.Sent {
        Bench.Sent(command: command, group: group)
    }

    private var firstFence: Bench.Sent { sent(.fence(id, Epoch(10), to: target), to: source) }
    private var reversalFence: Bench.Sent { sent(.fence(id, Epoch(11), to: source), to: target) }
    private var decline: Bench.Sent { sent(.decline(id, Epoch(11)), to: target) }
    private var verify: Bench.Sent { sent(.verify(id, Epoch(11)), to: target) }
    private var finish: Bench.Sent { sent(.finish(id, Epoch(11)), to: target) }

    private var activation: Bench.Sent {
        let shard = Bench.shard(in: target, at: 11)
        return sent(.activate(shard, .range, from: source, floor: floor), to: target)
    }

    private var reactivation: Bench.Sent {
        sent(
            .activate(Bench.shard(in: source, at: 12), .range, from: .none, floor: .zero),
            to: source)
    }

    /// Reaches the steps of a rollback by the shortest cancellation that leads to them.
    private func start(at step: ShardMove.Step) throws -> Bench {
        var bench = Bench()
        switch step {
        case .fenceSource, .activateTarget, .copy, .verify, .finishTarget, .checkDisks, .takeOver:
            break
        case .declineTarget, .settleFence, .reactivateSource:
            bench.tick()
            bench.cancel()
        case .confirmOriginalFinish:
            bench.run(until: .finishTarget)
            bench.cancel()
            bench.refuse(.fenced)
        }
        bench.run(until: step)
        try #require(bench.move?.step == step)
        return bench
    }

    // MARK: The normal path

    @Test func aMoveFencesActivatesCopiesVerifiesAndFinishes() {
        var bench = Bench()
        bench.tick()
        #expect(bench.sent == firstFence)
        bench.tick(after: 1)
        #expect(bench.sent == firstFence)
        bench.succeed(floor: floor)
        #expect(bench.sent == activation)
        #expect(bench.stored == Bench.shard(in: source, at: 10))

        bench.succeed()
        #expect(bench.record.step == .copying)
        #expect(bench.stored == Bench.shard(in: target, at: 11))
        bench.copied(1_000, isWhole: false)
        #expect(bench.record.step == .copying && bench.sent == nil)
        bench.copied(3_000, isWhole: true)
        #expect(bench.record.work?.bytes == 3_000)
        #expect(bench.sent == verify)

        bench.succeed()
        #expect(bench.record.step == .verifying && bench.sent == nil)
        bench.digestsAgree()
        #expect(bench.measurements.last == .verified(bytes: 3_000, in: .zero))
        #expect(bench.sent == finish)
        #expect(bench.former == nil)

        bench.succeed()
        #expect(bench.record.step == .done)
        #expect(bench.stored == Bench.shard(in: target, at: 12))
        #expect(bench.former?.group == source && bench.former?.epoch == Epoch(12))
        let handover = ClusterEvent.shardHandedOver(
            shard: id, from: source, to: target, epoch: Epoch(11), isRollback: false)
        #expect(bench.events == [handover, .plain(.operationProgress)])
    }

    @Test func nothingIsFencedForATargetWithoutALeader() {
        var bench = Bench()
        bench.leaderless = [target]
        bench.tick()
        #expect(bench.sent == nil && !bench.note.isEmpty)
        // The previous controller may have sent the fence already.
        bench.failOver()
        #expect(bench.sent == firstFence)
    }

    @Test(arguments: [false, true])
    func aMergeContinuesAfterItsMove(isPaused: Bool) throws {
        var bench = try start(at: .finishTarget)
        bench.operation.record.work?.neighbour = id
        bench.operation.isPaused = isPaused
        bench.succeed()
        #expect(bench.record.step == (isPaused ? .forming : .merging))
        #expect(bench.stored == Bench.shard(in: target, at: 12))
    }

    // MARK: The copy and its verification

    @Test func aPausedCopyIsHeldAndDoesNotAdvance() throws {
        var bench = try start(at: .copy)
        bench.operation.isPaused = true
        bench.copied(100, isWhole: true)
        bench.tick()
        #expect(bench.holds == 1 && bench.record.step == .copying)
        bench.operation.isPaused = false
        bench.tick()
        #expect(bench.record.step == .verifying)
    }

    @Test func aStalledCopyIsReported() throws {
        var bench = try start(at: .copy)
        bench.copied(100, isWhole: false)
        bench.tick(after: 30)
        #expect(bench.note.isEmpty)
        bench.tick(after: 1)
        #expect(!bench.note.isEmpty)
        bench.copied(200, isWhole: false)
        #expect(bench.note.isEmpty)
    }

    @Test func aCopyWithoutReportsIsProbedByAVerification() throws {
        var bench = try start(at: .copy)
        bench.tick(after: 1)
        #expect(bench.record.step == .copying)
        bench.tick(after: 1)
        #expect(bench.sent == verify)
        bench.refuse(.refused)
        #expect(bench.record.step == .copying)
    }

    @Test func missingDigestsAreRequestedAgainAtGrowingIntervals() throws {
        var bench = try start(at: .verify)
        for seconds: UInt64 in [3, 6, 12] {
            bench.succeed()
            bench.tick(after: seconds - 1)
            #expect(bench.sent == nil)
            bench.tick(after: 1)
            #expect(bench.sent == verify)
        }
    }

    @Test func digestsMayTakeAsLongAsTheCopy() throws {
        var bench = try start(at: .verify)
        bench.operation.lastCopyTime = .seconds(60)
        bench.succeed()
        bench.tick(after: 59)
        #expect(bench.sent == nil)
        bench.tick(after: 1)
        #expect(bench.sent == verify)
    }

    @Test func aMismatchPausesTheMoveUntilItIsVerifiedAgain() throws {
        var bench = try start(at: .verify)
        bench.comparison = .differ("two differ")
        bench.succeed()
        #expect(bench.record.isPaused && bench.record.step == .verifying)
        bench.comparison = .differ("two differ, and a third")
        bench.tick()
        #expect(bench.record.outcome == "two differ, and a third")
        #expect(bench.sent == nil && bench.holds == 0)
        bench.operation.isPaused = false
        bench.tick()
        #expect(bench.sent == verify)
    }

    @Test func aPauseCancelsDigests() throws {
        var bench = try start(at: .verify)
        bench.succeed()
        bench.operation.isPaused = true
        bench.tick()
        bench.operation.isPaused = false
        bench.tick()
        #expect(bench.holds == 1)
        #expect(bench.sent == verify)
    }

    // MARK: Cancellation

    @Test func aCancellationBeforeTheFirstCommandEndsTheMove() {
        var bench = Bench()
        bench.cancel()
        #expect(bench.record.step == .cancelled && bench.sent == nil)
        #expect(bench.stored == Bench.shard(in: source, at: 10))
    }

    @Test(arguments: [ShardMove.Step.fenceSource, .activateTarget])
    func aCancellationBeforeTheHandoverReactivatesTheSource(step: ShardMove.Step) throws {
        var bench = try start(at: step)
        bench.cancel()
        #expect(bench.record.step == .declining)
        for command in [decline, firstFence, reactivation] {
            #expect(bench.sent == command)
            bench.succeed()
        }
        #expect(bench.record.step == .cancelled && bench.former == nil)
        #expect(bench.stored == Bench.shard(in: source, at: 12))
    }

    @Test(arguments: [ShardMove.Step.copy, .verify, .finishTarget])
    func aCancellationAfterTheHandoverReversesTheMove(step: ShardMove.Step) throws {
        var bench = try start(at: step)
        bench.cancel()
        #expect(bench.sent == reversalFence)
        bench.succeed(floor: floor)
        let back = Bench.shard(in: source, at: 12)
        #expect(bench.sent == sent(.activate(back, .range, from: target, floor: floor), to: source))
        // The original target has only a part of the records, so a reversal is never aborted.
        bench.refuse(.refused)
        #expect(bench.move?.step == .activateTarget)
        bench.run()
        #expect(bench.record.step == .cancelled && bench.former?.group == target)
        #expect(bench.stored == Bench.shard(in: source, at: 13))
    }

    @Test(arguments: [ShardMove.Step.declineTarget, .settleFence, .reactivateSource])
    func aSecondCancellationChangesNothing(step: ShardMove.Step) throws {
        var bench = try start(at: step)
        let (record, events) = (bench.record, bench.events)
        bench.cancel()
        #expect(bench.move?.step == step && bench.record == record && bench.events == events)
    }

    @Test func aCancellationThatLosesToTheActivationReversesTheMove() throws {
        var bench = try start(at: .declineTarget)
        bench.refuse(.refused)
        #expect(bench.stored == Bench.shard(in: target, at: 11))
        #expect(bench.sent == reversalFence)
    }

    @Test func aCancellationThatLosesToTheFinishCompletesTheMove() throws {
        var bench = try start(at: .confirmOriginalFinish)
        #expect(bench.sent == finish)
        bench.succeed()
        #expect(bench.record.step == .done && bench.record.work?.target == target)
        #expect(bench.stored == Bench.shard(in: target, at: 12) && bench.former?.group == source)
    }

    @Test func aRefusedActivationAbortsTheMove() throws {
        var bench = try start(at: .activateTarget)
        bench.refuse(.refused)
        #expect(bench.record.isCancelled && bench.sent == decline)
    }

    @Test(arguments: [ShardMove.Step.confirmOriginalFinish, .reactivateSource])
    func aRefusalAtTheEndOfARollbackRepeatsTheFenceLater(step: ShardMove.Step) throws {
        var bench = try start(at: step)
        bench.refuse(.refused)
        #expect(bench.backOffs == 1 && bench.sent == nil)
        bench.tick()
        #expect(bench.sent == (step == .reactivateSource ? firstFence : reversalFence))
    }

    // MARK: Resumption

    @Test(arguments: [false, true])
    func aStoredStepIsRepeatedFromItsFirstCommand(afterQuorumRecovery: Bool) throws {
        let moved = Bench.shard(in: target, at: 12)
        let cases: [(step: ShardMove.Step, first: Bench.Sent?, end: Shard)] = [
            (.fenceSource, firstFence, moved),
            (.activateTarget, firstFence, moved),
            (.copy, nil, moved),
            (.verify, verify, moved),
            (.finishTarget, finish, moved),
            (.confirmOriginalFinish, reversalFence, Bench.shard(in: source, at: 13)),
            (.declineTarget, decline, Bench.shard(in: source, at: 12)),
            (.settleFence, decline, Bench.shard(in: source, at: 12)),
            (.reactivateSource, decline, Bench.shard(in: source, at: 12)),
        ]
        for (step, first, end) in cases {
            var bench = try start(at: step)
            if step == .verify { bench.succeed() }
            if afterQuorumRecovery { bench.recoverQuorum() } else { bench.failOver() }
            #expect(bench.sent == first, "at \(step)")
            bench.run()
            #expect(bench.record.isFinished && bench.stored == end, "at \(step)")
        }
    }

    @Test func aNewControllerLearnsTheFloorFromARepeatedFence() throws {
        var bench = try start(at: .activateTarget)
        bench.failOver()
        bench.succeed(floor: floor)
        #expect(bench.sent == activation)
    }

    @Test func aNewControllerFindsTheSourceAlreadyReactivated() throws {
        var bench = try start(at: .reactivateSource)
        bench.failOver()
        bench.succeed()
        bench.refuse(.fenced)
        #expect(bench.sent == reactivation)
    }
}
