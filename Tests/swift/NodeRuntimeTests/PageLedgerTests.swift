// When a node copies keys to the backup, and when it asks what is there.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

@testable import NodeRuntime

@Suite struct PageLedgerTests {
    private let group = GroupID(1)
    private let table = TableID(3)

    private func demand(_ gap: UInt64 = 0, epoch: UInt32 = 1) -> [PageDemand] {
        var shards = SortedRecords<ShardID, OwnedShard>()
        for (id, range) in [
            (ShardID(1), KeyRange(start: [], end: [5])),
            (ShardID(2), KeyRange(start: [5], end: nil)),
        ] {
            let shard = Shard(
                id: id, table: table, range: range, group: group, epoch: Epoch(epoch),
                state: .active)
            shards.set(OwnedShard(shard: shard, partitioning: .range), for: id)
        }
        return [PageDemand(group: group, shards: shards, gap: LogIndex(gap))]
    }

    private func page(_ range: KeyRange, of group: UInt32 = 1, at index: UInt64 = 9) -> StoredPage {
        StoredPage(
            name: "p", bytes: 10,
            header: PageHeader(
                table: table, partitioning: .range, range: range, group: GroupID(group),
                position: LogPosition(index: LogIndex(index), term: Term(1)),
                floor: Sequencer(time: index, counter: 0, node: NodeID(1)), records: 1, digest: 0))
    }

    private func run(_ kind: RangeEvent.Kind? = nil, _ range: KeyRange = .all) -> GroupRun {
        let events = kind.map {
            RangeEvent(index: LogIndex(1), sequencer: .zero, table: table, range: range, kind: $0)
        }
        return GroupRun(
            group: group, before: LogPosition(), through: LogIndex(1), mark: .zero,
            events: events.map { [$0] } ?? [])
    }

    private struct Look: Equatable {
        var range: KeyRange?
        var count: UInt32?
        var wasAsked: Bool

        init(_ range: KeyRange?, _ count: UInt32?, wasAsked: Bool) {
            (self.range, self.count, self.wasAsked) = (range, count, wasAsked)
        }
    }

    private func range(_ start: UInt8, _ end: UInt8?) -> KeyRange {
        KeyRange(start: start == 0 ? [] : [start], end: end.map { [$0] })
    }

    /// What is due, and whether the backup was asked for its pages.
    private func look(
        _ ledger: PageLedger, _ demands: [PageDemand], pages: [StoredPage] = []
    ) throws -> Look {
        var wasAsked = false
        let next = try ledger.next(demands) { (tables) throws(DatabaseError) in
            #expect(tables == [table])
            wasAsked = true
            return pages
        }
        return Look(next.page?.range, next.due[group], wasAsked: wasAsked)
    }

    @Test func aNewTableNeedsNoPage() throws {
        let ledger = PageLedger()
        #expect(try look(ledger, demand()) == Look(nil, 2, wasAsked: false))
        for part in [range(0, 5), range(5, nil)] {
            ledger.record(run(.created(.range), part), ChangeList())
        }
        #expect(try look(ledger, demand()) == Look(nil, 0, wasAsked: false))
        let large = RecordChange(
            table: table, key: [7], sequencer: .zero,
            record: Bytes(repeating: 0, count: Int(PageIndex.changedBytesMin) + 1))
        ledger.record(run(), ChangeList([large]))
        #expect(try look(ledger, demand()) == Look(range(5, nil), 1, wasAsked: false))
    }

    @Test func anUnreadableReplicaStaysDueAndTakesNoTurns() throws {
        var demands = demand() + demand()
        (demands[1].group, demands[1].isReadable) = (GroupID(2), false)
        let ledger = PageLedger()
        _ = try look(ledger, demands)
        for _ in 0..<4 {
            let next = try ledger.next(demands) { _ in [] }
            #expect(next.page?.group == group && next.due == [group: 2, GroupID(2): 2])
        }
    }

    @Test func theBackupIsAskedOnceWhatItHas() throws {
        let ledger = PageLedger()
        #expect(try look(ledger, demand()).wasAsked == false)
        let known = [page(range(0, 7))]
        #expect(
            try look(ledger, demand(), pages: known) == Look(range(7, nil), 1, wasAsked: true))
        #expect(try look(ledger, demand()) == Look(range(7, nil), 1, wasAsked: false))
        ledger.add(page(range(7, nil)))
        #expect(try look(ledger, demand()) == Look(nil, 0, wasAsked: false))
        // Somebody else had the duty meanwhile: what is known here is too old.
        #expect(try ledger.next([]) { _ in [] }.due.isEmpty)
        _ = try look(ledger, demand())
        #expect(try look(ledger, demand()).wasAsked)
    }

    @Test func whatCouldNotBeAskedIsAskedAgain() throws {
        let ledger = PageLedger()
        _ = try look(ledger, demand())
        for _ in 0..<2 {
            #expect(throws: DatabaseError.self) {
                try ledger.next(demand()) { (_) throws(DatabaseError) in
                    throw DatabaseError(.unavailable, "a test")
                }
            }
        }
        #expect(try look(ledger, demand(), pages: [page(.all)]) == Look(nil, 0, wasAsked: true))
    }

    /// Pages in front of it lead nowhere.
    @Test func aGapAsksForNewPages() throws {
        let ledger = PageLedger()
        ledger.record(run(.created(.range)), ChangeList())
        #expect(try look(ledger, demand()) == Look(nil, 0, wasAsked: false))
        let pages = [page(range(0, 3), at: 19), page(range(3, nil), at: 20), page(.all, of: 2)]
        #expect(
            try look(ledger, demand(20), pages: pages) == Look(range(0, 3), 1, wasAsked: true))
        #expect(try look(ledger, demand(20)) == Look(range(0, 3), 1, wasAsked: false))
        ledger.add(page(range(0, 3), at: 30))
        #expect(try look(ledger, demand(20)) == Look(nil, 0, wasAsked: false))
    }

    /// Objects were deleted from outside. In turn: no shard keeps the others waiting.
    @Test func whatIsToBeRenewedIsCopied() throws {
        let ledger = PageLedger()
        ledger.record(run(.created(.range)), ChangeList())
        ledger.renew(range(2, 9), of: table, in: group)
        for due in [range(2, 5), range(5, 9), range(2, 5)] {
            #expect(try look(ledger, demand()) == Look(due, 2, wasAsked: false))
        }
    }

    /// A shard that moved here has pages of the group that it came from.
    @Test func pagesOfAFormerOwnerCount() throws {
        let ledger = PageLedger()
        ledger.record(run(.created(.range)), ChangeList())
        ledger.record(run(.fenced(to: GroupID(2), floor: .zero)), ChangeList())
        _ = try look(ledger, demand(epoch: 5))
        #expect(
            try look(ledger, demand(epoch: 5), pages: [page(.all, of: 2)])
                == Look(nil, 0, wasAsked: true))
    }
}
