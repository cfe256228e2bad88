// Copies that take long enough to be paused, interrupted and estimated.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

/// Node 1 leads the only group, and nodes from 4 on are spares.
private final class CopyBench {
    let bench: ControllerBench
    var silent: Set<UInt32> = []
    var last: UInt64 = 10
    /// Of the voter on node 3; nil when it has everything.
    var follower: (match: UInt64, copied: UInt64?)?
    var learner: (match: UInt64, copied: UInt64?) = (0, 0)
    var shortage: SpaceShortage?
    var slowDisks: Set<UInt32> = []
    private let nodes: ClosedRange<UInt32>

    init(spares: UInt32 = 1, formatVersion: FormatVersion = .highest, replaces: Bool = true) throws
    {
        bench = try ControllerBench.threeNodes { $0.repairs = false }
        nodes = 1...3 + spares
        for node in nodes.dropFirst(3) {
            bench.register(
                UInt64(node), ControllerBench.registration("node-\(node)", isSpare: true))
        }
        bench.controller.records.formatUpgrade = FormatUpgrade(formatVersion: formatVersion)
        pass(1)
        if replaces { ask(.replace(node: "node-3", group: GroupID(1), with: "node-4")) }
        pass(1)
    }

    var operation: OperationStatus? { bench.controller.operations[OperationID(1)] }
    var step: OperationRecord.Step? { operation?.record.step }

    func ask(_ request: OperationRequest) {
        bench.obey(bench.step(.operationRequest(RequestID(1), request)))
    }

    /// Returns the commands that were sent. `change` runs before each round of heartbeats, twice a second.
    @discardableResult
    func pass(_ seconds: Int, _ change: () -> Void = {}) -> [NodeCommand.Action] {
        var effects: [ControllerEffect] = []
        for _ in 0..<seconds * 2 {
            change()
            bench.now = bench.now + .milliseconds(500)
            for node in nodes where !silent.contains(node) {
                effects += bench.obey(
                    bench.beat(UInt64(node), node: node, reports(of: node), disks: disks(of: node)))
            }
            effects += bench.obey(bench.step(.tick))
        }
        return effects.commands.map(\.action)
    }

    func copy(for seconds: Int) { pass(seconds) { learner.copied? += 1 << 20 } }

    private func disks(of node: UInt32) -> [DiskReport] {
        let disk = DiskReport(
            path: "/disk", state: .slow, totalBytes: 1 << 40, freeBytes: 1 << 40, dataBytes: 0,
            logDelay: .milliseconds(600))
        return slowDisks.contains(node) ? [disk] : []
    }

    private func reports(of node: UInt32) -> [ReplicaReport] {
        var report = ControllerBench.report(
            replica: node, leads: node == 1, term: 1, last: (1, last))
        let hasLearner = operation?.record.new.node == NodeID(4)
        if node == 4 { report.shortage = shortage }
        guard node == 1 else { return node < 4 || node == 4 && hasLearner ? [report] : [] }
        var members: [(match: UInt64, copied: UInt64?)] = [(last, nil), (last, nil), (last, nil)]
        if let follower { members[2] = follower }
        if hasLearner { members.append(learner) }
        report.members = members.enumerated().map { index, member in
            MemberReport(
                replica: ReplicaID(UInt32(index + 1)), role: index < 3 ? .voter : .learner,
                match: LogIndex(member.match), snapshotBytes: member.copied)
        }
        return [report]
    }
}

@Suite struct LongCopyTests {
    @Test func aPauseReachesTheLeaderAndDoesNotTimeOut() throws {
        let cluster = try CopyBench()
        let hold = NodeCommand.Action.pauseSnapshot(GroupID(1), ReplicaID(4))
        cluster.ask(.pause(OperationID(1)))
        let holds = cluster.pass(60).count { $0 == hold }
        #expect(holds == 60)
        cluster.ask(.resume(OperationID(1)))
        #expect(!cluster.pass(20).contains(hold))
        #expect(cluster.step == .catchingUp)
    }

    @Test func aNewReplicaIsToldItsHealthySources() throws {
        let cluster = try CopyBench()
        func sources(after seconds: Int) -> [UInt32]? {
            cluster.pass(seconds).compactMap { action -> [UInt32]? in
                guard case .snapshotSources(_, _, let nodes) = action else { return nil }
                return nodes.map(\.rawValue).sorted()
            }.last
        }
        #expect(sources(after: 2) == [1, 2])
        cluster.silent = [2]
        #expect(sources(after: 10) == [1])
    }

    @Test func theOnlySpareMayReboot() throws {
        let cluster = try CopyBench()
        cluster.copy(for: 2)
        for _ in 0..<2 {
            cluster.silent = [4]
            cluster.pass(55)
            #expect(cluster.operation?.note.hasPrefix("node-4 is down; the copy resumes") == true)
            cluster.silent = []
            cluster.pass(5)
            cluster.copy(for: 1)
            #expect(cluster.step == .catchingUp && cluster.operation?.note == "")
        }
    }

    @Test func aSpareThatKeepsCrashingIsGivenUp() throws {
        let cluster = try CopyBench()
        for _ in 0..<4 {
            #expect(cluster.step == .catchingUp)
            cluster.silent = [4]
            cluster.pass(15)
            cluster.silent = []
            cluster.pass(5)
        }
        #expect(cluster.step == .failed)
    }

    @Test(arguments: [10, 100])
    func anotherSpareIsTakenAfterAsLongAsTheCopyTook(seconds: Int) throws {
        let cluster = try CopyBench(spares: 2)
        cluster.copy(for: seconds)
        cluster.silent = [4]
        cluster.pass(seconds)
        #expect(cluster.step == .catchingUp && cluster.operation?.record.new.node == NodeID(4))
        cluster.pass(10)
        #expect(cluster.operation?.record.new.node == NodeID(5))
    }

    @Test func aRebootingTargetIsNotGivenUpEarlyForADegradedSpare() throws {
        let cluster = try CopyBench(spares: 2)
        cluster.slowDisks = [5]
        cluster.copy(for: 10)
        cluster.silent = [4]
        cluster.pass(55)
        #expect(cluster.step == .catchingUp && cluster.operation?.record.new.node == NodeID(4))
        cluster.pass(20)
        #expect(cluster.operation?.record.new.node == NodeID(5))
    }

    @Test(arguments: [false, true])
    func repairOfASlowReplicaRetargetsOnlyToAHealthySpare(isHealthy: Bool) throws {
        let cluster = try CopyBench(spares: 2, replaces: false)
        cluster.ask(.configure(name: "repair", value: "auto"))
        cluster.ask(.configure(name: "repair.lost.max", value: "100"))
        cluster.slowDisks = [3, 5]
        cluster.pass(40)
        try #require(cluster.operation?.record.new.node == NodeID(4))
        if isHealthy { cluster.slowDisks = [3] }
        cluster.copy(for: 12)
        cluster.silent = [4]
        cluster.pass(80)
        let log: Comment = "\(cluster.bench.store.durable.decisions.map(\.text))"
        #expect(cluster.operation?.record.new.node == NodeID(isHealthy ? 5 : 4), log)
        #expect(isHealthy || cluster.step == .failed, log)
    }

    @Test func passingDiskStallsDoNotResetTheLagOfAFollower() throws {
        let cluster = try CopyBench(replaces: false)
        cluster.follower = (10, nil)
        var beat = 0
        cluster.pass(70) {
            cluster.last += 10
            cluster.slowDisks = beat % 20 < 3 ? [3] : []
            beat += 1
        }
        #expect(cluster.bench.controller.lagging.map(\.node) == [NodeID(3)])
    }

    @Test func aCopyThatDoesNotFitIsReported() throws {
        let cluster = try CopyBench()
        cluster.shortage = SpaceShortage(neededBytes: 3 << 30, availableBytes: 1 << 30)
        cluster.pass(2)
        let text = try #require(cluster.operation?.note)
        #expect(Golden.mismatch(text, "no space") == nil)
        cluster.pass(35)
        #expect(cluster.step == .failed)
        #expect(cluster.operation?.record.outcome.hasPrefix(text) == true)
    }

    /// A few entries may stand for gigabytes of a moved shard.
    @Test func aLearnerThatLacksOldEntriesDoesNotVote() throws {
        // These nodes compute no digests.
        let cluster = try CopyBench(formatVersion: .lowest)
        cluster.learner = (5, nil)
        cluster.pass(5)
        #expect(cluster.step == .catchingUp)
        cluster.pass(3) {
            cluster.learner.match = cluster.last
            cluster.last += 100
        }
        #expect(cluster.step == .swapping)
    }

    @Test(arguments: [true, false])
    func aFollowerThatCatchesUpFromAfarDoesNotLag(wasDown: Bool) throws {
        let cluster = try CopyBench(replaces: false)
        cluster.follower = (10, nil)
        cluster.silent = wasDown ? [3] : []
        cluster.pass(20) { cluster.last += 5_000 }
        cluster.silent = []
        cluster.pass(120) {
            cluster.last += 5_000
            cluster.follower?.match += 5_020
        }
        #expect(cluster.bench.controller.lagging.isEmpty)
    }

    @Test func aSnapshotThatResumesCountsAsOne() throws {
        let cluster = try CopyBench(replaces: false)
        var copied: UInt64 = 0
        for _ in 0..<6 {
            cluster.pass(25) {
                copied += 1 << 20
                cluster.follower = (5, copied)
            }
            cluster.follower = (5, nil)
            cluster.pass(2)
            copied -= 8 << 20
        }
        #expect(cluster.bench.controller.lagging.isEmpty)
    }

    // MARK: Estimates

    @Test func aReplacementOfUnknownSizeHasOnlyARateUntilPaused() throws {
        let cluster = try CopyBench()
        func estimate() throws -> TimeEstimate {
            let status = try #require(cluster.operation)
            return cluster.bench.controller.records.timeEstimate(of: status, now: cluster.bench.now)
        }
        // Long enough for the wait before the first slice to stop counting.
        cluster.copy(for: 12)
        #expect(try estimate() == TimeEstimate(bytesPerSecond: 2 << 20, milliseconds: nil))
        cluster.ask(.pause(OperationID(1)))
        #expect(try estimate() == TimeEstimate())
    }

    @Test func theRateIgnoresPausesAndTheTimeBetweenSlices() {
        var progress = CopyProgress()
        var now = Instant.origin
        for slice: UInt64 in 1...20 {
            if slice == 8 {
                progress.interrupt()
                #expect(progress.bytesPerSecond(now: now) == nil)
                now = now + .seconds(7)
            }
            progress.reach(slice * 4_000, now: now)
            now = now + .seconds(4)
            #expect(progress.bytesPerSecond(now: now) == (slice == 1 ? nil : 1_000))
        }
    }

    @Test func aShortCopyIsEstimatedFromItsFirstReport() {
        func at(_ milliseconds: UInt64) -> Instant { .origin + .milliseconds(milliseconds) }
        var progress = CopyProgress(began: at(0))
        #expect(progress.speed(now: at(400)) == nil && progress.bytes(ofRecords: 200) == nil)
        progress.reach(50_000_000, records: 50, now: at(500))
        #expect(progress.bytes(ofRecords: 200) == 200_000_000)
        #expect(progress.speed(now: at(500))?.bytesPerSecond == 100_000_000)
        #expect(progress.unreportedTime(now: at(800)) == .milliseconds(300))
        #expect(
            progress.unreportedTime(now: at(5_000)) == .milliseconds(500), "it may have stalled")
        progress.interrupt()
        progress.reach(60_000_000, now: at(9_000))
        #expect(progress.speed(now: at(9_000)) == nil)
    }

    @Test func aBriefSlowdownHardlyChangesTheRateOfALongCopy() throws {
        var progress = CopyProgress()
        for second: UInt64 in 1...1_020 {
            progress.reach(min(second, 1_000) * 1_000 + second, now: .origin + .seconds(second))
        }
        let rate = try #require(progress.bytesPerSecond(now: .origin + .seconds(1_020)))
        #expect((900...1_000).contains(rate))
    }

    @Test func plansCountVerificationAndParallelDisks() {
        var rates = CopyRates()
        #expect(rates.seconds(toMove: 1 << 30) == nil)
        let speed = CopySpeed(bytesPerSecond: 32 << 20)
        (rates.move, rates.snapshot) = (speed, speed)
        #expect(rates.seconds(toMove: 1 << 30) == 45)
        rates.didVerify(256 << 20, copiedAt: speed, in: .seconds(1))
        rates.didVerify(1_000, copiedAt: speed, in: .seconds(1))
        #expect(rates.seconds(toMove: 1 << 30) == 36)
        rates.move?.isThrottled = true
        #expect(rates.seconds(toMove: 1 << 30) == 45)
        rates.didVerify(1 << 30, copiedAt: rates.move, in: .seconds(16))
        rates.move = speed
        #expect(rates.seconds(toMove: 1 << 30) == 36, "a throttled verification is no sample")
        let disks: [UInt8] = [0, 1, 2, 0]
        let plans = disks.map {
            Replacement(
                group: GroupID(1), old: .nowhere, node: NodeID(4), disk: $0, isSpare: true,
                bytes: 1 << 30, freeBytes: nil, skipped: [])
        }
        #expect(rates.seconds(toCopyReplicas: plans, parallelMax: 4) == 64)
        #expect(rates.seconds(toCopyReplicas: plans, parallelMax: 1) == 128)
    }

    @Test(arguments: [nil, BackupReport()])
    func aShortageSurvivesTheWire(backup: BackupReport?) throws {
        var report = ControllerBench.report(replica: 1, term: 1, last: (1, 1))
        report.shortage = SpaceShortage(neededBytes: 2, availableBytes: 1)
        let sent = NodeHeartbeat(
            node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: .none, loopDelay: .zero,
            disks: [], replicas: [report], shards: [], silentFollowers: [], backup: backup)
        var writer = ByteWriter()
        sent.encode(into: &writer)
        let received = try writer.bytes.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return try NodeHeartbeat(from: &reader)
        }
        #expect(received == sent)
    }
}
