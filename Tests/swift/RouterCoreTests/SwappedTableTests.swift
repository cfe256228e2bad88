// Requests that are in flight while their table's name passes to another table.

import KVBase
import QuorumCore
import RedisCommands
import SecurityCore
import ShardCore
import Testing

@testable import RouterCore

@Suite struct SwappedTableTests {
    /// Table 2 takes the name `t`. Its shards, from 11 on, have epoch 7.
    private func swap(in map: ClusterMap, group: GroupID) -> MapUpdate {
        var old = map.tables[TableID(1)]!
        var new = old
        (old.name, new.id) = ("old", TableID(2))
        var changes: [MapChange] = [.table(old), .table(new)]
        for range in 0..<(old.quorum == nil ? 1 : 2) as Range<UInt16> {
            let shard = Shard(
                id: ShardID(11 + UInt32(range)), table: new.id,
                range: new.partitioning.routedRange(ofVirtualRange: range), group: group,
                epoch: Epoch(7),
                state: .active)
            changes.append(.shard(shard))
            if let placement = map.owners[ShardID(1)] {
                changes.append(.owners(shard.id, placement))
            }
        }
        return MapUpdate(
            isFull: false, from: map.revision, to: map.revision.next(), changes: changes)
    }

    @Test func rejectedWritesFollowTheNameInOrder() {
        var fixture = RouterFixture()
        fixture.submit(.put, "a", "1")
        fixture.submit(.put, "a", "2")
        let sent = fixture.flush()
        fixture.answer(sent[0], .staleEpoch)
        let update = swap(in: fixture.router.map, group: GroupID(2))
        _ = fixture.router.apply(update, now: fixture.now, into: &fixture.effects)
        fixture.submit(.put, "a", "3")
        #expect(fixture.flush().isEmpty, "the second write may still succeed")
        fixture.answer(sent[1], .staleEpoch)
        fixture.wait(.milliseconds(100))
        let again = fixture.flush()
        #expect(again.map(\.value) == ["1", "2", "3"])
        #expect(again.allSatisfy { $0.group == GroupID(2) && $0.epoch == Epoch(7) })
        #expect(again.map { fixture.answer($0).slot } == [1, 2, 3])
    }

    @Test(arguments: [false, true]) func aListStartsAgainOnTheOtherTable(wasRejected: Bool) {
        func page(_ key: Bytes, hasMore: Bool) -> ListPage {
            ListPage(
                count: 1, hasMore: hasMore, lastKey: key,
                records: [ListedRecord(key: key, value: [], sequencer: .zero)])
        }
        var map = RouterFixture().router.map
        var walk = ListWalk(ListWalk.Query(table: Bytes("t".utf8)))
        _ = walk.start(map)
        _ = walk.receive(source: 0, page([2], hasMore: true), map)
        _ = map.apply(swap(in: map, group: GroupID(2)))
        let requests =
            wasRejected ? walk.restart(map) : walk.receive(source: 0, page([3], hasMore: true), map)
        guard requests?.map(\.table) == [TableID(2)], requests?.first?.page.from == [] else {
            Issue.record("the list did not start again")
            return
        }
        _ = walk.receive(source: 0, page([1], hasMore: false), map)
        #expect(walk.records.map(\.key) == [[1]] && walk.count == 1)
    }

    @Test func quorumOperationsFollowTheName() {
        var fixture = QuorumFixture()
        fixture.place(fixture.placement.following())
        fixture.submit(.write([1]), "a", user: UserKey("shop"))
        fixture.submit(.read, "a", user: UserKey("shop"))
        fixture.settle()
        _ = fixture.map.apply(swap(in: fixture.map, group: QuorumFixture.group))
        fixture.router.follow(fixture.map, now: fixture.now, into: &fixture.effects)
        #expect(fixture.answers.isEmpty && fixture.effects.endings.isEmpty)
        #expect(fixture.router.pendingOperations == 2)
        #expect(fixture.router.pendingBytesByUser[UserKey("shop")] == fixture.router.pendingBytes)
        // The write queries two owners, and the read waits for it.
        #expect(fixture.effects.requests.map { $0.request.shard >= ShardID(11) } == [true, true])
    }
}
