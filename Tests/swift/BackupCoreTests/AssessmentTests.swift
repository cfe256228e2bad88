// Breaks and ends of chains, and the renewal of pages.

import KVBase
import QuorumCore
import ReplicationCore
import ShardCore
import SimulationKit
import Testing

@testable import BackupCore

private func at(_ seconds: UInt64) -> Sequencer { Sequencer(endOf: seconds * 1_000_000_000) }
private let table = TableID(7)

private func event(_ index: UInt64, _ kind: RangeEvent.Kind) -> RangeEvent {
    RangeEvent(index: LogIndex(index), sequencer: at(index), table: table, range: .all, kind: kind)
}

/// A backup of one table. An entry's index is its time in seconds.
private struct Backup {
    var archive = Archive()
    var listing = ListingFacts()

    /// Without `quorum`, group 1 has created the table and stored entries up to 10.
    init(quorum: QuorumPolicy? = nil) {
        let named = Table(
            id: table, name: "t", partitioning: quorum == nil ? .range : .hash(virtualRanges: 1),
            engine: .lsm, replicas: 3, state: .active, quorum: quorum)
        archive.tables = [TableEntry(table: named, since: .zero)]
        if quorum == nil { run(1, 0, 10, [event(1, .created(.range))]) }
    }

    private func position(_ index: UInt64) -> LogPosition {
        LogPosition(index: LogIndex(index), term: Term(1))
    }

    mutating func run(
        _ number: UInt32, _ from: UInt64, _ through: UInt64, _ events: [RangeEvent] = [],
        changes key: Bytes? = nil
    ) {
        let (name, group) = ("c\(through)-\(number)", GroupID(number))
        let run = GroupRun(
            group: group, before: position(from), through: LogIndex(through), mark: at(through),
            events: events)
        let change = RecordChange(
            table: group.isStream ? TableID(stream: group) : table, key: key ?? [],
            sequencer: at(through), record: nil)
        let parts = key == nil ? [] : [ChangePart(name: name, of: [change], bytes: 1)]
        archive.sets.append(ChangeSet(name: name, runs: [run], parts: parts))
    }

    /// Runs of one of three owners, with a write at the end of each.
    mutating func stream(_ number: UInt32, _ runs: (UInt64, UInt64)...) {
        let replica = ReplicaID(number)
        let placement = QuorumPlacement(
            epoch: Epoch(1), owners: [ReplicaID(1), ReplicaID(2), ReplicaID(3)], hintReplicas: [])
        let creation = [
            event(1, .created(.hash(virtualRanges: 1))),
            event(1, .placed(Ownership(placement, QuorumPolicy()))),
        ].map { $0.inStream(of: replica) }
        for (from, through) in runs {
            run(
                GroupID(streamOf: replica).rawValue, from, through, from == 0 ? creation : [],
                changes: StreamKey.ofFloor(table, []) + [1, 9])
        }
    }

    mutating func page(_ index: UInt64, _ range: KeyRange = .all, of id: TableID = table) {
        let header = PageHeader(
            table: id, partitioning: .range, range: range, group: GroupID(1),
            position: position(index),
            floor: at(index), records: 0, digest: 0)
        archive.pages.append(StoredPage(name: "p\(index)", bytes: 1, header: header))
    }

    func assess(
        _ scope: RestoreScope = .cluster(hasMetadata: false), at recoveryPoint: Sequencer? = nil
    )
        -> RestoreAssessment
    {
        RestoreAssessment(archive, at: recoveryPoint, scope: scope, listing: listing)
    }
}

@Suite struct AssessmentTests {
    @Test func aLaterRunShowsABreakUntilAPageRepairsIt() {
        var backup = Backup()
        #expect(backup.assess().isComplete)
        backup.run(1, 12, 20)
        #expect(!backup.assess().isComplete && !backup.assess(.runningCluster).isComplete)
        #expect(backup.assess().latestRestorable == at(10))
        #expect(backup.assess(at: at(9)).isComplete)
        backup.page(15)
        #expect(backup.assess().isComplete && backup.assess().latestRestorable == at(20))
        #expect(backup.assess(at: at(13)).latestRestorable == at(10))
    }

    @Test func aGroupMayBeIdleButNotSilent() {
        var backup = Backup()
        backup.run(2, 0, 110)
        #expect(backup.assess().isComplete)
        backup.run(2, 110, 200)
        #expect(backup.assess().tables.first?.gaps.first?.reason == .stopsEarly(GroupID(1)))
        backup.listing.newestWrite = at(20).time
        #expect(backup.assess().isComplete, "the other group is only ahead of the clock")
    }

    @Test func aPageMayOvertakeTheLogOnlyBriefly() {
        var backup = Backup()
        backup.page(12, of: TableID(8))
        #expect(backup.assess(.table("t")).isComplete)
        backup.run(2, 0, 80)
        #expect(!backup.assess(.table("t")).isComplete)
    }

    @Test func aMissingLaterPageIsNamed() {
        var backup = Backup()
        backup.page(12)
        backup.archive.unusable = ["p12"]
        #expect(backup.assess().tables.first?.objects == ["p12"])
    }

    @Test func anUnreadableObjectCountsUnlessItIsOlderThanTheEnd() {
        var backup = Backup()
        backup.listing.unreadable = [("old", at(2).time)]
        #expect(backup.assess().isComplete)
        backup.listing.unreadable.append(("new", at(11).time))
        #expect(backup.assess().tables.first?.objects == ["new"])
    }

    @Test func aCrashDuringAMoveIsAnEndButALostActivationIsABreak() {
        var backup = Backup()
        backup.run(1, 10, 13, [event(12, .fenced(to: GroupID(2), floor: at(12)))])
        backup.run(2, 0, 13)
        #expect(backup.assess().isComplete)
        backup.run(2, 14, 16)
        #expect(!backup.assess().isComplete && backup.assess().latestRestorable == at(12))
    }

    @Test func aLostRollbackIsABreak() {
        var backup = Backup()
        backup.run(1, 10, 13, [event(12, .fenced(to: GroupID(2), floor: at(12)))])
        backup.run(1, 14, 16)
        #expect(!backup.assess().isComplete)
    }

    @Test func anActivationShowsALostFence() {
        var backup = Backup()
        backup.run(2, 0, 13, [event(12, .activated(from: GroupID(1), floor: at(11)))])
        #expect(backup.assess().isComplete)
        backup.run(2, 13, 30)
        #expect(!backup.assess().isComplete)
    }

    @Test func aTableCannotVanishUnlessItWasDropped() {
        var backup = Backup()
        backup.run(1, 10, 20, changes: [1])
        var dropped = backup
        dropped.run(1, 20, 30, [event(25, .dropped)])
        #expect(dropped.assess().isComplete && dropped.assess().tables.isEmpty)
        backup.archive.sets.removeFirst()
        #expect(backup.assess().problems.map(\.name) == ["t"])
        #expect(backup.assess().latestRestorable == nil)
        backup.archive.tables = []
        #expect(backup.assess().problems.map(\.name) == ["recovered-7"])
    }

    @Test func aRunningClusterGetsTimeForItsFirstBackup() {
        var backup = Backup()
        backup.archive.sets = []
        backup.archive.tables[0].since = at(20)
        backup.run(1, 0, 20)
        #expect(backup.assess(.runningCluster).isComplete && !backup.assess().isComplete)
        backup.run(1, 20, 300)
        #expect(!backup.assess(.runningCluster).isComplete)
    }

    @Test func aQuorumTableToleratesOneBrokenOrDeadReplica() {
        var backup = Backup(quorum: QuorumPolicy())
        backup.stream(1, (0, 900))
        backup.stream(2, (0, 901))
        backup.stream(3, (0, 10), (20, 30))
        #expect(backup.assess().isComplete && backup.assess().latestRestorable == at(900))
        backup.stream(3, (30, 901))
        #expect(!backup.assess().isComplete, "the last write has lost its second copy")
        backup.stream(1, (900, 901))
        #expect(backup.assess().isComplete)
    }

    @Test func twoBrokenReplicasAreABreak() throws {
        var backup = Backup(quorum: QuorumPolicy())
        backup.stream(1, (0, 50))
        backup.stream(2, (0, 20), (25, 50))
        backup.stream(3, (0, 10), (15, 50))
        for recoveryPoint in [nil, at(40)] {
            let assessment = backup.assess(at: recoveryPoint)
            #expect(!assessment.isComplete && assessment.latestRestorable == at(20))
        }
        let skipping = Coverage(backup.archive, skipsGaps: true)
        #expect(skipping.newest(of: table, .all) == at(50))
        let plans = skipping.copies(of: table, .all, at: at(50)).copies.map(\.plan)
        #expect(plans.map(\.changes.count) == [1, 2, 2])
        let floor = StreamKey.ofFloor(table, [])
        #expect(plans.map { $0.pieces[0].range.contains(floor) } == [true, false, false])
    }
}

@Suite struct PageRenewalTests {
    /// Runs retention and renewal every 10 s, with a retention period of 100 s. Returns the pages copied.
    private func maintain(_ backup: inout Backup, from start: UInt64, to end: UInt64) -> Int {
        var copied = 0
        for now in stride(from: start + 10, through: end, by: 10) {
            backup.run(1, now - 10, now)
            let (coverage, horizon) = (Coverage(backup.archive), at(now - min(now, 100)))
            backup.archive.forget(Set(coverage.surplus(before: horizon)))
            for due in PageRenewal(coverage, horizon: horizon).due(of: table) {
                backup.page(now, due.range)
                copied += 1
            }
            #expect(backup.assess(at: max(horizon, at(10))).isComplete)
        }
        return copied
    }

    @Test(arguments: [false, true])
    func aDeletedRecordLeavesWithinThreeRetentionPeriods(isDeletionLost: Bool) {
        var backup = Backup()
        backup.run(1, 10, 20, changes: [1])
        backup.page(20)
        if isDeletionLost {
            backup.archive.sets = []
            backup.page(30)
        } else {
            backup.run(1, 20, 30, changes: [1])
        }
        backup.run(1, 30, 120)
        #expect(maintain(&backup, from: 120, to: 330) == (isDeletionLost ? 1 : 2))
        #expect(backup.archive.names.isDisjoint(with: ["p20", "c20-1"]))
        #expect(maintain(&backup, from: 330, to: 600) == 0, "unchanged data is not copied again")
    }

    @Test func unchangedKeysDoNotRetainAnOutdatedPage() {
        var backup = Backup()
        backup.page(10)
        backup.run(1, 10, 20, changes: [1])
        backup.run(1, 20, 40)
        for index in [30, 40] as [UInt64] { backup.page(index, KeyRange(start: [], end: [5])) }
        _ = maintain(&backup, from: 40, to: 320)
        #expect(!backup.archive.names.contains("p10"))
    }

    @Test func oldChangesAreNotFoldedWithMuchNewerOnes() {
        var backup = Backup()
        backup.archive.sets = []
        for day in UInt64(0)..<40 {
            backup.run(1, day * 86_400, (day + 1) * 86_400, changes: day == 0 ? [1] : nil)
            backup.archive.sets[Int(day)].level = 2
        }
        #expect(backup.archive.foldable(before: .highest) == Array(backup.archive.sets[1...]))
    }
}
