// The steps of a `ShardMove` that copies nothing, without a controller.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct HandoverStepTests {
    private typealias Bench = ShardMoveBench

    private static let switching: [ShardMove.Step] = [.fenceSource, .checkDisks, .takeOver]
    private static let declining: [ShardMove.Step] = [
        .declineTarget, .settleFence, .reactivateSource,
    ]

    private let id = ShardMoveBench.id
    private let source = ShardMoveBench.source
    private let target = ShardMoveBench.target
    private let floor = Sequencer(time: 77, counter: 1, node: NodeID(1))

    private var fence: Bench.Sent {
        .init(command: .fence(id, Epoch(10), to: target), group: source)
    }
    private var decline: Bench.Sent { .init(command: .decline(id, Epoch(11)), group: target) }

    private var takeOver: Bench.Sent {
        let shard = Bench.shard(in: target, at: 11)
        return .init(command: .takeOver(shard, .range, from: source, floor: floor), group: target)
    }

    /// Reaches the steps of `declining` by a refused takeover.
    private func start(at step: ShardMove.Step) throws -> Bench {
        var bench = Bench(method: MoveMethod(.handover, because: "same disks"))
        if Self.declining.contains(step) {
            bench.run(until: .takeOver)
            bench.refuse(.refused)
        }
        bench.run(until: step)
        try #require(bench.move?.step == step)
        return bench
    }

    private func expectHandedOver(_ bench: Bench) {
        #expect(bench.record.step == .done)
        #expect(bench.stored == Bench.shard(in: target, at: 12))
        #expect(bench.former?.group == source && bench.former?.bytes == 0)
        #expect(bench.former?.release == .releaseHandedOver(id, Epoch(12)))
    }

    private func expectRestartedAsCopy(_ bench: Bench) {
        #expect(bench.record.step == .forming && !bench.record.isCancelled)
        #expect(bench.record.work?.method?.kind == .fallbackCopy)
        #expect(bench.record.work?.method?.reason.isEmpty == false)
        #expect(bench.stored == Bench.shard(in: source, at: 12) && bench.former == nil)
    }

    @Test func aHandoverFencesChecksAndTakesOver() throws {
        var bench = try start(at: .fenceSource)
        #expect(bench.sent == fence && bench.checked.isEmpty)
        bench.succeed(floor: floor)
        #expect(bench.sent == nil && bench.checked == bench.voters(of: target))
        bench.respond(from: 1, 2)
        #expect(bench.sent == nil && bench.checked.isEmpty)
        bench.respond(from: 3)
        #expect(bench.sent == takeOver)
        #expect(bench.stored == Bench.shard(in: source, at: 10))
        bench.succeed()
        expectHandedOver(bench)
        let event = ClusterEvent.shardHandedOver(
            shard: id, from: source, to: target, epoch: Epoch(12), isRollback: false)
        #expect(bench.events == [event])
    }

    @Test func aMergeContinuesAfterItsHandover() throws {
        var bench = try start(at: .takeOver)
        bench.operation.record.work?.neighbour = id
        bench.succeed()
        #expect(bench.record.step == .merging && bench.former?.departure == .handedOver)
    }

    // MARK: Checking the disks

    @Test func aMajorityWaitsASecondForALiveNode() throws {
        var bench = try start(at: .checkDisks)
        bench.respond(from: 1, 2)
        bench.respond(from: 3, with: .unavailable)
        #expect(bench.checked == [NodeID(3)] && bench.move?.step == .checkDisks)
        bench.tick(after: 1)
        #expect(bench.move?.step == .takeOver)
    }

    @Test(arguments: [false, true])
    func aMajorityDoesNotWaitForANodeThatIsDownOrRefuses(isDown: Bool) throws {
        var bench = try start(at: .checkDisks)
        if isDown { bench.downNodes = [NodeID(3)] } else { bench.respond(from: 3, with: .refused) }
        bench.respond(from: 1)
        #expect(bench.move?.step == .checkDisks)
        bench.respond(from: 2)
        #expect(bench.move?.step == .takeOver)
    }

    @Test(arguments: [false, true])
    func withoutAMajorityTheMoveCopies(isSilent: Bool) throws {
        var bench = try start(at: .checkDisks)
        bench.respond(from: 1)
        if isSilent { bench.tick(after: 2) } else { bench.respond(from: 2, 3, with: .refused) }
        #expect(bench.sent == decline)
        bench.run()
        expectRestartedAsCopy(bench)
    }

    @Test func aQuorumRecoveryRepeatsTheCheck() throws {
        var bench = try start(at: .takeOver)
        bench.recoverQuorum()
        #expect(bench.sent == fence)
        bench.succeed()
        #expect(bench.checked == bench.voters(of: target))
    }

    // MARK: Refusals and timeouts

    @Test(arguments: [ErrorCode.refused, .fenced, .tooLarge])
    func aRefusedTakeoverBecomesACopy(code: ErrorCode) throws {
        var bench = try start(at: .takeOver)
        bench.refuse(code)
        #expect(bench.sent == decline)
        bench.run()
        expectRestartedAsCopy(bench)
    }

    @Test(arguments: switching)
    func aSlowHandoverBecomesACopy(step: ShardMove.Step) throws {
        var bench = try start(at: step)
        bench.tick(after: 5)
        #expect(bench.sent == decline)
        bench.run()
        expectRestartedAsCopy(bench)
    }

    @Test func aHandoverThatSentNothingWaitsForItsGroupsAgain() {
        var bench = Bench(method: MoveMethod(.handover, because: "same disks"))
        bench.leaderless = [target]
        bench.tick(after: 5)
        #expect(bench.record.step == .forming && bench.record.work?.isHandover == true)
    }

    @Test(arguments: [false, true])
    func aRefusedDeclineCompletesTheHandover(isCancelled: Bool) throws {
        var bench = try start(at: .takeOver)
        if isCancelled { bench.cancel() } else { bench.tick(after: 5) }
        #expect(bench.sent == decline)
        bench.refuse(.refused)
        #expect(bench.sent == fence)
        bench.succeed(floor: floor)
        #expect(bench.sent == takeOver)
        bench.succeed()
        expectHandedOver(bench)
    }

    @Test func aTargetThatRefusesBothCommandsDoesNotBecomeTheOwner() throws {
        var bench = try start(at: .declineTarget)
        bench.refuse(.refused)
        bench.succeed(floor: floor)
        bench.refuse(.refused)
        #expect(bench.move?.step == .declineTarget && bench.record.step == .declining)
        #expect(bench.stored == Bench.shard(in: source, at: 10) && bench.former == nil)
    }

    @Test(
        arguments: [ShardMove.Step.settleFence, .reactivateSource], [ErrorCode.refused, .fenced])
    func aRefusalByTheSourceDoesNotEndTheAbort(step: ShardMove.Step, code: ErrorCode) throws {
        var bench = try start(at: step)
        bench.refuse(code)
        #expect(bench.record.step == .declining)
        bench.run()
        expectRestartedAsCopy(bench)
    }

    // MARK: Failover and cancellation

    @Test(arguments: switching)
    func aNewControllerRepeatsTheFenceAndTheCheck(step: ShardMove.Step) throws {
        var bench = try start(at: step)
        bench.failOver()
        #expect(bench.sent == fence)
        bench.succeed(floor: floor)
        bench.respond(from: 1, 2, 3)
        #expect(bench.sent == takeOver)
        bench.succeed()
        expectHandedOver(bench)
    }

    @Test(arguments: declining)
    func aNewControllerRepeatsTheDecline(step: ShardMove.Step) throws {
        var bench = try start(at: step)
        bench.failOver()
        #expect(bench.sent == decline)
        bench.run()
        expectRestartedAsCopy(bench)
    }

    @Test(arguments: switching + declining, [false, true])
    func aCancelledHandoverDoesNotBecomeACopy(step: ShardMove.Step, failsOver: Bool) throws {
        var bench = try start(at: step)
        bench.cancel()
        if failsOver { bench.failOver() }
        bench.run()
        #expect(bench.record.step == .cancelled && bench.former == nil)
        #expect(bench.stored == Bench.shard(in: source, at: 12))
    }
}
