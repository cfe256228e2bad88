// When a replacement waits for the data backup, and when it must not.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct BackupWaitTests {
    enum Exemption: CaseIterable {
        case anotherHasTheChanges, theNewOneHasThem, noneHasThem, targetHasNoBackup
        case isRepair, repairIsDue, memberIsDown, memberHasFailed
    }

    private let group = GroupID(1)
    private var cluster = FakeClusterState()
    /// Replica 13 on n3, the only one with all changes, is replaced by replica 14 on n4.
    private var record = OperationRecord(
        id: OperationID(7), kind: .replaceReplica, step: .catchingUp, group: GroupID(1),
        old: FakeClusterState.placement(on: 3), new: FakeClusterState.placement(on: 4))
    private var machine: ReplicaReplacement

    init() throws {
        machine = try #require(ReplicaReplacement(at: .catchingUp))
        // A group without shards needs no comparison.
        for id: UInt32 in [1, 2] { cluster.shards.remove(ShardID(id)) }
        cluster.groups.observe(newcomer: FakeClusterState.report(of: record.new.replica))
        cluster.report(members: [(14, .learner, match: 1_000)])
        for node: UInt32 in [1, 2, 4] { report(BackupReport(lacking: [group]), on: node) }
        report(BackupReport(), on: 3)
    }

    private mutating func report(_ report: BackupReport?, on node: UInt32) {
        cluster.nodes.update(NodeID(node)) { $0.backup = report }
    }

    private var isDelayed: Bool { machine.backupWait.delays(record, in: cluster) }

    private mutating func advance(after seconds: UInt64 = 0) -> (swaps: Bool, warns: Bool) {
        let actions = machine.advance(
            OperationSnapshot(starting: record), in: cluster,
            now: FakeClusterState.start + .seconds(seconds))
        let swaps = actions.storedChange?.record.step == .swapping
        #expect(swaps || actions.lastNote?.isEmpty == false)
        return (swaps, actions.contains { if case .log = $0 { true } else { false } })
    }

    @Test(arguments: Exemption.allCases)
    mutating func theWaitEnds(because exemption: Exemption) {
        #expect(advance() == (false, false) && isDelayed)
        switch exemption {
        case .anotherHasTheChanges: report(BackupReport(), on: 2)
        case .theNewOneHasThem: report(BackupReport(), on: 4)
        case .noneHasThem: report(BackupReport(lacking: [group]), on: 3)
        case .targetHasNoBackup: report(nil, on: 4)
        case .isRepair: record.origin = RuleName.repair.rawValue
        case .repairIsDue: cluster.pendingRepairs = [(group, NodeID(2))]
        case .memberIsDown: cluster.stop(2)
        case .memberHasFailed: cluster.groups.update(group) { $0.reports[1]?.state = .failed }
        }
        #expect(advance() == (true, false) && !isDelayed)
    }

    @Test mutating func aMemberThatIsBehindTheNewReplicaDoesNotCount() {
        report(BackupReport(), on: 2)
        cluster.report(members: [(12, .voter, match: 900), (14, .learner, match: 1_000)])
        #expect(advance() == (false, false) && isDelayed)
        cluster.report(members: [(12, .voter, match: 1_000), (14, .learner, match: 1_000)])
        #expect(advance() == (true, false))
    }

    @Test mutating func aMemberThatTrailsUnderSteadyWritesCounts() {
        report(BackupReport(), on: 2)
        cluster.report(members: [(12, .voter, match: 999), (14, .learner, match: 1_000)])
        #expect(advance() == (false, false))
        cluster.report(members: [(12, .voter, match: 1_000), (14, .learner, match: 1_001)])
        #expect(advance() == (true, false) && !isDelayed)
    }

    @Test mutating func aReportFromBeforeTheSnapshotDoesNotCount() {
        var empty = FakeClusterState.report(of: record.new.replica)
        empty.applied = .none
        cluster.groups.observe(newcomer: empty)
        report(BackupReport(), on: 4)
        #expect(advance() == (false, false) && !isDelayed)
    }

    @Test mutating func aBackupThatDoesNotCatchUpIsGivenUpWithAnEvent() {
        #expect(advance() == (false, false))
        #expect(advance(after: 299) == (false, false))
        #expect(advance(after: 300) == (true, true))
    }

    @Test(arguments: [2, 3] as [UInt32])
    mutating func aLongOutageIsNotAwaitedAgain(uploader: UInt32) {
        cluster.report(members: [(12, .voter, match: 900), (14, .learner, match: 1_000)])
        let upload = UploadReport(group: group, number: 1, lag: BackupWait.patience)
        report(BackupReport(assignments: [upload]), on: uploader)
        #expect(advance() == (false, false))
        report(BackupReport(assignments: [upload], problem: "unreachable"), on: uploader)
        #expect(advance() == (true, true))
    }
}
