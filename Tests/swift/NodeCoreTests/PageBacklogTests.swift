import KVBase
import ShardCore
import Testing

@testable import NodeCore

@Suite struct PageBacklogTests {
    private var owned = OwnedShard(
        shard: Shard(
            id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(1),
            state: .active), partitioning: .range)
    private var backlog: PageBacklog

    init() {
        backlog = PageBacklog(owned, in: StoreID(1), term: Term(1))
        backlog.didSearch(upTo: nil, foundPage: false)
    }

    private func collection(_ owner: Int) -> PageBacklog.Collection {
        PageBacklog.Collection(slot: 0, owner: UInt64(owner))
    }

    @Test mutating func aCollectionStaysUntilAPassDeletesNothing() {
        backlog.add(collection(1))
        backlog.didVisit(deletions: 5, in: LogIndex(8), continuingAt: [7])
        #expect(backlog.next?.cursor == [7])
        backlog.didVisit(deletions: 0, in: LogIndex(9), continuingAt: nil)
        backlog.didApply(through: LogIndex(8), lastQueued: LogIndex(9))
        #expect(backlog.next == nil && backlog.count == 1)
        // The entry was dropped before it was logged.
        backlog.didApply(through: LogIndex(8), lastQueued: LogIndex(8))
        #expect(backlog.next?.collection == collection(1) && backlog.next?.cursor == nil)
        backlog.didVisit(deletions: 0, in: LogIndex(8), continuingAt: nil)
        #expect(backlog.isDone)
    }

    @Test mutating func writesAddDebtOnlyWhileCollectionsWait() {
        backlog.didWritePage()
        #expect(backlog.debt == 0 && backlog.hasPages)
        backlog.add(collection(1))
        for _ in 0..<100 { backlog.didWritePage() }
        backlog.didVisit(deletions: 100, in: LogIndex(1), continuingAt: [1])
        #expect(backlog.debt >= 100)
        backlog.didVisit(deletions: 1, in: LogIndex(1), continuingAt: nil)
        #expect(backlog.debt == 0)
    }

    @Test mutating func whatTheQueueCannotKnowIsSearched() {
        backlog.update(owned, in: StoreID(1), term: Term(1))
        #expect(backlog.isDone)
        backlog.update(owned, in: StoreID(1), term: Term(2))
        #expect(backlog.searchPosition == [])
        backlog.didSearch(upTo: nil, foundPage: true)
        owned.shard.epoch = Epoch(2)
        backlog.update(owned, in: StoreID(1), term: Term(2))
        #expect(backlog.searchPosition == [])
        backlog.didSearch(upTo: nil, foundPage: true)
        for owner in 0...PageBacklog.countMax { backlog.add(collection(owner + 1)) }
        #expect(backlog.count == PageBacklog.countMax && backlog.searchPosition == nil)
        backlog.didVisit(deletions: 0, in: LogIndex(1), continuingAt: nil)
        #expect(backlog.searchPosition == [])
    }

    @Test func onlyTheLastWriteOfAKeyClearsASuspect() {
        var dropped = DroppedCollections()
        for owner in [1, 2, 3, 3] { dropped.suspect(collection(owner), in: ShardID(1)) }
        let writes: [(Bytes, UInt64)] = [([1], 1), ([2], 2), ([1], 0)]
        for (key, owner) in writes { key.withUnsafeBytes { dropped.didWrite($0, owner: owner) } }
        #expect(dropped.all.map(\.collection.owner) == [1, 3])
    }

    @Test func aSlowDiskStillGetsOneVisit() {
        var step = PageSweepStep(debt: 0, previousEnd: .origin, now: .origin)
        let late = Instant.origin + .seconds(1)
        #expect(!step.isOver(at: late))
        step.didVisit()
        #expect(step.isOver(at: late) && !step.isOver(at: .origin))
        step.didVisit(deletions: PageSweepStep.workRange.lowerBound)
        #expect(step.isOver(at: .origin))
    }

    @Test(arguments: [0, 5_000]) func debtLengthensAStep(debt: Int) {
        let now = Instant.origin + .milliseconds(10)
        var step = PageSweepStep(debt: debt, previousEnd: .origin, now: now)
        step.didVisit()
        #expect(step.isOver(at: now + .milliseconds(9)) == (debt == 0))
        #expect(step.isOver(at: now + .milliseconds(11)))
    }
}
