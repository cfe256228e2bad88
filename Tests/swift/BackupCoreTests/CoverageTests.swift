import KVBase
import ReplicationCore
import ShardCore
import SimulationKit
import Testing

@testable import BackupCore

/// Moments and marks of these tests.
private func at(_ time: UInt64) -> Sequencer { Sequencer(time: time, counter: 0, node: NodeID(1)) }

private func position(_ index: UInt64, _ term: UInt64 = 1) -> LogPosition {
    LogPosition(index: LogIndex(index), term: Term(term))
}

private let table = TableID(7)

/// A backup in which each run is an object of its own. An entry's sequencer has its index for time.
private struct Stored {
    var archive = Archive()

    mutating func run(
        _ group: UInt32, _ from: UInt64, _ through: UInt64, term: UInt64 = 1,
        _ events: [RangeEvent] = [], isSpan: Bool = false, change key: Bytes? = nil
    ) {
        let name = "c\(archive.sets.count)"
        let run = GroupRun(
            group: GroupID(group), before: position(from, term), through: LogIndex(through),
            mark: at(through), isSpan: isSpan, events: events)
        let changes = key.map {
            [RecordChange(table: table, key: $0, sequencer: at(through), record: [0])]
        }
        let parts = changes.map { [ChangePart(name: name, of: $0, bytes: 10)] } ?? []
        archive.sets.append(ChangeSet(name: name, runs: [run], parts: parts))
    }

    mutating func page(
        _ group: UInt32, _ index: UInt64, _ range: KeyRange = .all, term: UInt64 = 1
    ) {
        let header = PageHeader(
            table: table, partitioning: .range, range: range, group: GroupID(group),
            position: position(index, term), floor: at(index), records: 0, digest: 0)
        archive.pages.append(
            StoredPage(name: "p\(archive.pages.count)", bytes: 100, header: header))
    }

    func plan(_ time: UInt64) throws(CoverageGap) -> RestorePlan {
        try Coverage(archive).plan(table, at: at(time))
    }

    func ends(_ time: UInt64) -> [Coverage.End] {
        Coverage(archive).ends(of: table, before: at(time))
    }

    func gap(_ time: UInt64) -> CoverageGap? {
        do throws(CoverageGap) {
            _ = try plan(time)
            return nil
        } catch {
            return error
        }
    }
}

private func event(
    _ index: UInt64, _ kind: RangeEvent.Kind, _ range: KeyRange = .all
) -> RangeEvent {
    RangeEvent(
        index: LogIndex(index), sequencer: at(index), table: table, range: range, kind: kind)
}

@Suite struct CoverageTests {
    @Test func aPageAndWhatFollowsGiveEachMoment() throws {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 5, 15)
        stored.run(1, 15, 20, change: [9])
        #expect(try stored.plan(10).changes == [])
        #expect(try stored.plan(15).changes == [])
        let plan = try stored.plan(20)
        #expect(plan.changes.map(\.name) == ["c1"])
        #expect(plan.pieces.map(\.page?.name) == ["p0"])
        #expect(plan.bytes == 110)
        #expect(stored.gap(9)?.reason == .noPage)
        #expect(stored.gap(9)?.next == at(10))
        #expect(stored.gap(21)?.reason == .ends(GroupID(1), LogIndex(20)))
        #expect(stored.gap(21)?.known == at(20))
    }

    @Test func aHoleIsNamedWithTheMomentsAroundIt() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 15)
        stored.run(1, 18, 30)
        stored.page(1, 25)
        #expect(stored.gap(17)?.reason == .hole(GroupID(1), LogIndex(15), LogIndex(18)))
        let nearest = Coverage(stored.archive).nearest(to: at(17), table)
        #expect(nearest.before == at(15))
        #expect(nearest.after == at(25))
        #expect(stored.gap(28) == nil)
    }

    /// What is on its way and what will never come are two things.
    @Test func keysThatDoNotLeadToThePresentAreNamed() {
        var stored = Stored()
        #expect(stored.ends(30) == [Coverage.End(range: .all, known: .zero, isCut: true)])
        stored.page(1, 10, KeyRange(start: [], end: [5]))
        stored.page(2, 10, KeyRange(start: [5], end: nil))
        stored.run(1, 10, 20)
        stored.run(2, 10, 30)
        let late = KeyRange(start: [], end: [5])
        #expect(stored.ends(30) == [Coverage.End(range: late, known: at(20), isCut: false)])
        stored.run(1, 25, 30)
        #expect(stored.ends(30) == [Coverage.End(range: late, known: at(20), isCut: true)])
        #expect(stored.ends(20) == [Coverage.End(range: late, known: at(20), isCut: true)])
        stored.page(1, 28, late)
        #expect(stored.ends(30) == [])
    }

    /// A group that went on without its majority wrote other entries at the same places.
    @Test func anotherHistoryDoesNotJoin() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 15)
        stored.run(1, 15, 20, term: 3)
        #expect(stored.gap(20)?.reason == .revived(GroupID(1)))
        stored.run(1, 15, 22)
        #expect(stored.gap(20) == nil)
    }

    @Test func aFlushHidesEarlierPagesAndChanges() throws {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 12, change: [1])
        stored.run(1, 12, 15, [event(15, .flushed)], change: [2])
        stored.run(1, 15, 20)
        #expect(try stored.plan(14).objects == ["p0", "c0"])
        // A claim is written again with the flush's own sequencer.
        #expect(try stored.plan(15).objects == ["c1"])
        #expect(try Coverage(stored.archive).plan(table, at: nil).objects == ["c1"])
        stored.page(1, 18)
        #expect(try stored.plan(20).objects == ["p1"])
    }

    @Test func aFlushCountsAfterASkippedGap() throws {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 12, 20, [event(15, .flushed)])
        let coverage = Coverage(stored.archive, skipsGaps: true)
        #expect(try coverage.plan(table, at: at(14)).objects == ["p0"])
        #expect(try coverage.plan(table, at: at(20)).objects == [])
    }

    @Test func aFlushOutdatesPages() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 20, [event(15, .flushed)])
        #expect(PageRenewal(Coverage(stored.archive), horizon: at(20)).due(of: table).count == 1)
    }

    @Test func noStateLeadsOverAnAdoption() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 20, [event(15, .adopted)])
        #expect(stored.gap(14) == nil)
        #expect(stored.gap(15)?.reason == .revived(GroupID(1)))
        #expect(stored.ends(0).map(\.isCut) == [true])
        stored.page(1, 16)
        #expect(stored.gap(20) == nil)
    }

    @Test func aTableThatWasDroppedBehindAGapGoes() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 20, [event(15, .adopted), event(18, .dropped)])
        let record = Table(
            id: table, name: "t", partitioning: .range, engine: .lsm, replicas: 3, state: .active)
        stored.archive.tables = [TableEntry(table: record, since: at(1))]
        #expect(Coverage(stored.archive).surplus(before: at(30)) == [], "it has its name")
        stored.archive.tables[0].until = at(19)
        #expect(Coverage(stored.archive).surplus(before: at(17)) == [])
        #expect(Coverage(stored.archive).surplus(before: at(30)) == ["p0", "c0"])
    }

    @Test func overlappingRunsJoin() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 8, 15)
        stored.run(1, 12, 20)
        #expect(stored.gap(20) == nil)
    }

    @Test func aSpanGivesItsEndOnly() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 15)
        stored.run(1, 15, 20, isSpan: true)
        stored.run(1, 20, 25)
        #expect(stored.gap(17)?.reason == .span(GroupID(1), until: at(20)))
        #expect(stored.gap(17)?.next == at(20))
        #expect(stored.gap(20) == nil)
        #expect(stored.gap(24) == nil)
    }

    @Test func keysAreFollowedToTheGroupThatTakesThem() throws {
        var stored = Stored()
        let half = KeyRange(start: [5], end: nil)
        stored.run(1, 0, 10, [event(1, .created(.range))])
        stored.run(1, 10, 30, [event(20, .fenced(to: GroupID(2), floor: at(22)), half)])
        // The other group's clock is behind: its marks say nothing about what it took over.
        let taken = RangeEvent(
            index: LogIndex(3), sequencer: at(3), table: table, range: half,
            kind: .activated(from: GroupID(1), floor: at(22)))
        #expect(stored.gap(22) == nil, "nothing was written behind the fence")
        #expect(stored.gap(23)?.reason == .handover(GroupID(2)))
        #expect(stored.gap(23)?.range == half)
        stored.run(2, 0, 4, [taken])
        #expect(stored.gap(23)?.reason == .ends(GroupID(2), LogIndex(4)))
        stored.run(2, 4, 28, change: [6])
        let plan = try stored.plan(28)
        #expect(plan.pieces.map(\.page) == [nil, nil], "both halves began without a record")
        #expect(plan.pieces.map(\.owner) == [GroupID(1), GroupID(2)])
        #expect(plan.changes.map(\.name) == ["c3"])
    }

    @Test func whatWasFencedMayBeTakenBack() {
        var stored = Stored()
        stored.run(1, 0, 10, [event(1, .created(.range))])
        stored.run(1, 10, 15, [event(12, .fenced(to: GroupID(2), floor: at(12)))])
        #expect(stored.gap(14)?.reason == .handover(GroupID(2)))
        stored.run(1, 15, 20, [event(18, .activated(from: .none, floor: .zero))])
        #expect(stored.gap(14) == nil)
        #expect(stored.gap(20) == nil)
    }

    @Test func aDroppedTableIsThereUntilThen() throws {
        var stored = Stored()
        stored.run(1, 0, 10, [event(1, .created(.range))], change: [1])
        stored.run(1, 10, 20, [event(15, .dropped)])
        #expect(try stored.plan(14).changes.count == 1)
        #expect(stored.gap(16)?.reason == .dropped(at(15)))
        let nearest = Coverage(stored.archive).nearest(to: at(16), table)
        #expect(nearest.before == at(15).previous)
        #expect(nearest.after == nil)
    }

    @Test func whatCannotBeUsedIsPassedByOrNamed() {
        var stored = Stored()
        stored.page(1, 10)
        stored.page(1, 18)
        stored.run(1, 10, 20, change: [3])
        stored.run(1, 20, 30, change: [4])
        stored.archive.unusable = ["p1"]
        #expect(stored.gap(30) == nil, "from the older page")
        stored.archive.unusable = ["c1"]
        #expect(stored.gap(30)?.reason == .unusable(["c1"]))
        #expect(stored.gap(30)?.range.start == [4], "other keys did not change in it")
        stored.run(1, 15, 30, change: [4])
        #expect(stored.gap(30) == nil, "another node has stored the same")
    }

    @Test func theSpanOfATableBeginsBehindItsLastGap() {
        var stored = Stored()
        #expect(Coverage(stored.archive).span(of: table) == nil)
        stored.run(1, 0, 10, [event(1, .created(.range))])
        stored.run(1, 12, 30)
        #expect(Coverage(stored.archive).span(of: table) == at(1)...at(10))
        stored.page(1, 14, KeyRange(start: [], end: [5]))
        stored.page(1, 16, KeyRange(start: [5], end: nil))
        stored.page(1, 20)
        #expect(Coverage(stored.archive).span(of: table) == at(16)...at(30))
        stored.run(1, 30, 40, [event(35, .dropped)])
        #expect(Coverage(stored.archive).span(of: table) == at(16)...at(35).previous)
    }

    @Test func theNewestOfAClusterThatIsLostIsWhatEachGroupReached() throws {
        var stored = Stored()
        stored.run(1, 0, 10, [event(1, .created(.range), KeyRange(start: [], end: [5]))])
        stored.run(2, 0, 20, [event(1, .created(.range), KeyRange(start: [5], end: nil))])
        let plan = try Coverage(stored.archive).plan(table, at: nil)
        #expect(plan.pieces.map(\.recoveryPoint) == [at(10), at(20)])
        #expect(plan.recoveryPoints == at(10)...at(20))
    }
}

@Suite struct TimestampTests {
    @Test func timesAreThoseOfTheCalendar() {
        let times: [(UInt64, String)] = [
            (0, "1970-01-01T00:00:00.000Z"), (951_782_400_250, "2000-02-29T00:00:00.250Z"),
            (1_772_366_399_999, "2026-03-01T11:59:59.999Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ]
        for (time, text) in times { #expect(at(time * 1_000_000).utc == text) }
    }

    @Test func theMomentBeforeIsBelow() {
        let recoveryPoints = [
            Sequencer(time: 5, counter: 2, node: NodeID(3)),
            Sequencer(time: 5, counter: 2, node: .none),
            Sequencer(time: 5, counter: 0, node: .none),
        ]
        for recoveryPoint in recoveryPoints { #expect(recoveryPoint.previous < recoveryPoint) }
        #expect(Sequencer.zero.previous == .zero)
    }
}

@Suite struct FoldTests {
    @Test func joinedRunsLeadToTheSameMoments() {
        var stored = Stored()
        stored.run(1, 0, 10, [event(1, .created(.range))])
        stored.run(1, 10, 20)
        stored.run(1, 15, 25)
        stored.run(1, 25, 30, isSpan: true)
        stored.run(1, 30, 40)
        stored.run(2, 0, 5)
        let runs = GroupRun.joined(stored.archive.sets.flatMap(\.runs).reversed())
        #expect(runs.map(\.through.rawValue) == [25, 30, 40, 5])
        #expect(runs[0].events.count == 1)
        #expect(runs[0].mark == at(25))
    }

    @Test func termsAreKeptWhereRunsJoin() {
        var first = GroupRun(
            group: GroupID(1), before: position(0, 0), through: LogIndex(10), mark: at(10))
        first.terms = [position(1, 2), position(8, 4)]
        let next = GroupRun(
            group: GroupID(1), before: position(10, 4), terms: [position(15, 5)],
            through: LogIndex(20), mark: at(20))
        let whole = first.joined(with: next)
        #expect(whole?.terms == [position(1, 2), position(8, 4), position(15, 5)])
        #expect(whole?.end == position(20, 5))
    }

    @Test func manySmallSetsAreFolded() {
        var stored = Stored()
        for index in 0..<40 as Range<UInt64> { stored.run(1, index, index + 1) }
        #expect(stored.archive.foldable(before: at(20)) == [])
        let folded = stored.archive.foldable(before: at(35))
        #expect(folded.count == 35)
        let whole = ChangeSet(name: "f", folding: folded, parts: [])
        #expect(whole.runs.count == 1 && whole.level == 1)
        stored.archive.sets.append(whole)
        #expect(stored.archive.superseded.count == 35)
        #expect(stored.archive.foldable(before: at(40)) == [])
    }

    @Test func aStepThatChangesAKeyTwiceMakesOneVersion() {
        let changes = [[1], [2], nil, [3]].map { (record: Bytes?) in
            RecordChange(table: table, key: [1], sequencer: at(5), record: record)
        }
        #expect(RecordChange.ordered(changes) == [changes[3]])
    }
}

@Suite struct RetentionTests {
    /// Pages at 10, 20, 30 and 40, with changes all along.
    private func stored() -> Stored {
        var stored = Stored()
        for index in 1...4 as ClosedRange<UInt64> {
            stored.page(1, index * 10)
            stored.run(1, index * 10, index * 10 + 10, change: [1])
        }
        return stored
    }

    @Test func twoWaysToTheHorizonStay() {
        let surplus = Coverage(stored().archive).surplus(before: at(35))
        #expect(surplus == ["p0", "c0"])
    }

    @Test func aMomentThatIsKeptStays() {
        var stored = stored()
        stored.page(1, 45)
        stored.archive.kept = [
            PinnedRecoveryPoint(recoveryPoint: at(15), note: "before the upgrade")
        ]
        #expect(Coverage(stored.archive).surplus(before: at(49)) == ["p1", "p2"])
    }

    /// The backup has stood still: nothing leads to the horizon, so nothing goes.
    @Test func theLastStateStays() {
        #expect(Coverage(stored().archive).surplus(before: at(99)) == [])
    }

    @Test func whatCannotBeReadStays() {
        var stored = stored()
        stored.archive.unusable = ["p0", "c0"]
        #expect(Coverage(stored.archive).surplus(before: at(35)) == [])
    }

    /// While nobody can read the only page, its changes wait for it.
    @Test func changesStayForAPageThatCannotBeRead() {
        var stored = Stored()
        stored.page(1, 10)
        stored.run(1, 10, 20, change: [1])
        stored.run(1, 20, 90)
        stored.archive.unusable = ["p0"]
        #expect(Coverage(stored.archive).surplus(before: at(80)) == [])
        #expect(stored.gap(30)?.reason == .noPage)
    }

    @Test func noClockAloneSaysHowLateItIs() {
        let minute: UInt64 = 60_000_000_000
        var clocks = RetentionClocks(
            controller: 10 * minute, nodes: [0, 10 * minute, 11 * minute], store: nil,
            newestObject: 9 * minute)
        #expect(clocks.now == 9 * minute)
        clocks.store = 12 * minute
        #expect(clocks.now == nil)
        clocks.store = 10 * minute
        clocks.newestObject = 20 * minute
        #expect(clocks.now == 10 * minute)
    }
}
