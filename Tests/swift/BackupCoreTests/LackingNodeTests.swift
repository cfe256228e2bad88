// Duties of nodes that do not have all of a group's changes, or none yet.

import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

@Suite struct LackingNodeTests {
    private let start = Instant(nanoseconds: 1 << 50)

    private func position(_ index: UInt64) -> LogPosition {
        index == 0 ? LogPosition() : LogPosition(index: LogIndex(index), term: Term(1))
    }

    private func run(_ from: UInt64, _ through: UInt64) -> GroupRun {
        GroupRun(
            group: GroupID(1), before: position(from), terms: from == 0 ? [position(1)] : [],
            through: LogIndex(through),
            mark: Sequencer(time: through, counter: 0, node: NodeID(1)))
    }

    private func assignment(stored index: UInt64) -> UploadAssignment {
        UploadAssignment(
            group: GroupID(1), number: 1, stored: position(index).index,
            storedTerm: position(index).term)
    }

    /// Has stored everything up to entry 20, and came to entry 50 by a snapshot.
    private func lackingTap() -> ChangeTap {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        tap.hold(run(10, 20), at: start) { _ in }
        tap.follow([assignment(stored: 20)])
        tap.hold(run(50, 60), at: start) { _ in }
        return tap
    }

    /// Others let go of what is stored: a run behind the hole would have them drop the only copy of what is missing.
    @Test func whoHasWhatIsMissingStoresItFirst() throws {
        var tap = lackingTap()
        #expect(tap.report("", at: start).lacking == [GroupID(1)])
        var next = tap.nextToSend(at: start)
        #expect(next == nil)
        tap.didStore(GroupID(1), through: position(55))
        next = tap.nextToSend(at: start + .seconds(1))
        let shipment = try #require(next)
        #expect(shipment.parts.map(\.run) == [run(50, 60)])
        tap.didSend(shipment, isStored: true, at: start + .seconds(1))
        #expect(tap.report("", at: start + .seconds(1)).assignments.map(\.gap) == [.none])
    }

    @Test func aRunBehindAHoleDoesNotCountBecauseItSharesAnObjectWithAnotherGroup() throws {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 1 << 30, memoryBytes: 8 << 30))
        var (otherRun, otherDuty) = (run(0, 5), assignment(stored: 0))
        (otherRun.group, otherDuty.group) = (GroupID(2), GroupID(2))
        tap.follow([assignment(stored: 20), otherDuty])
        tap.hold(run(50, 60), at: start) { _ in }
        tap.hold(otherRun, at: start) { _ in }
        var next = tap.nextToSpool(
            at: start, urgent: [GroupID(1): LogIndex(60), GroupID(2): LogIndex(5)])
        tap.didSpool(try #require(next), as: 1, bytes: 100)
        next = tap.nextToSend(at: start)
        let shipment = try #require(next)
        try #require(shipment.parts.count == 2)
        tap.didSend(shipment, isStored: true, at: start)
        #expect(tap.progress.map(\.position) == [position(20), position(5)])
        #expect(tap.report("", at: start).lacking == [GroupID(1)])
    }

    /// However much comes meanwhile.
    @Test func whatNobodyHasIsNotWaitedForLong() {
        var tap = lackingTap()
        for second in 0..<5 as Range<UInt64> {
            let next = tap.nextToSend(at: start + .seconds(second))
            #expect(next == nil)
            // A hole each second.
            tap.hold(run(70 + 20 * second, 80 + 20 * second), at: start + .seconds(second)) { _ in }
        }
        let next = tap.nextToSend(at: start + .seconds(5))
        #expect(next?.parts.map(\.run) == [run(150, 160)])
    }

    /// Either a new controller gave the duty to a new replica, and another node has the earlier changes, or backups were
    /// switched off meanwhile, and copies from before lead nowhere.
    @Test func whereNothingIsKnownToBeStoredAllBeforeIsMissing() throws {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        tap.follow([assignment(stored: 0)])
        tap.hold(run(10, 20), at: start) { _ in }
        #expect(tap.report("", at: start).assignments.map(\.gap) == [LogIndex(10)])
        var next = tap.nextToSend(at: start)
        #expect(next == nil)
        next = tap.nextToSend(at: start + .seconds(5))
        let shipment = try #require(next)
        tap.didSend(shipment, isStored: true, at: start + .seconds(5))
        #expect(tap.report("", at: start).assignments.map(\.gap) == [LogIndex(10)])
    }

    @Test func theFirstChangesAfterAnUpgradeAreSentAtOnce() {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        tap.beginFirstCapture(GroupID(1), at: position(10))
        tap.follow([assignment(stored: 0)])
        tap.hold(run(10, 20), at: start) { _ in }
        let next = tap.nextToSend(at: start)
        #expect(next?.parts.map(\.run) == [run(10, 20)])
    }

    /// All nodes crashed before any had noted the first upload.
    @Test func theLogIsKeptForChangesThatMayJoinTheStoredOnes() {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        tap.hold(run(10, 20), at: start) { _ in }
        #expect(tap.neededLog(at: start)[GroupID(1)] == position(10))
        #expect(tap.neededLog(at: start + .seconds(120))[GroupID(1)] == position(20))
    }

    /// The controller knows of a new group before its first entry is applied.
    @Test func aDutyHoldsThatCameBeforeTheFirstEntry() {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        tap.follow([assignment(stored: 0)])
        tap.hold(run(0, 3), at: start) { _ in }
        let next = tap.nextToSend(at: start)
        #expect(next?.parts.map(\.run) == [run(0, 3)])
        #expect(tap.report("", at: start).assignments.map(\.gap) == [.none])
    }
}
