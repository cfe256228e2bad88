// What is known of load while shards are cut and moved.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct LoadsTests {
    private func shard(
        _ id: UInt32, in group: UInt32, epoch: UInt32, from: String = "", to: String? = nil
    ) -> Shard {
        Shard(
            id: ShardID(id), table: TableID(1),
            range: KeyRange(start: Bytes(from.utf8), end: to.map { Bytes($0.utf8) }),
            group: GroupID(group), epoch: Epoch(epoch), state: .active)
    }

    @Test func whatOwnersCountAddsUp() {
        var loads = Loads()
        func send(_ node: UInt32, reads: UInt32, writes: UInt32, at seconds: UInt64) {
            let load = ShardLoad(
                shard: ShardID(7), epoch: Epoch(1), reads: reads, writes: writes,
                hottest: [UInt8(node)], hottestPercent: 50)
            loads.share(
                GroupLoad(group: GroupID(1), reads: reads, writes: writes),
                load.operations == 0 ? [] : [load], of: NodeID(node),
                now: Instant(nanoseconds: 0) + .seconds(seconds))
        }
        send(1, reads: 10, writes: 0, at: 1)
        send(2, reads: 20, writes: 100, at: 1)
        send(1, reads: 15, writes: 0, at: 2)
        #expect(loads.groups[GroupID(1)] == GroupLoad(group: GroupID(1), reads: 35, writes: 100))
        #expect(loads.operations(of: ShardID(7)) == 135 && loads.shards[ShardID(7)]?.hottest == [2])
        // The other one has not been heard for long.
        send(1, reads: 15, writes: 0, at: 10)
        #expect(loads.operations(of: GroupID(1)) == 15 && loads.operations(of: ShardID(7)) == 15)
        send(1, reads: 0, writes: 0, at: 11)
        #expect(loads.shards.isEmpty)
    }

    @Test func requestsGoWhereTheKeysGo() {
        let start = Instant(nanoseconds: 100_000_000_000)
        var known = Shards(nil, [shard(1, in: 1, epoch: 1)])
        var loads = Loads()
        loads.observe(
            LoadReport(
                groups: [GroupLoad(group: GroupID(1), reads: 1_000, writes: 0)],
                shards: [ShardLoad(shard: ShardID(1), epoch: Epoch(1), reads: 800, writes: 0)]),
            of: NodeID(1), now: start, isElsewhere: { _ in false })
        func store(_ changed: [Shard]) {
            loads.follow(changed, in: known, now: start)
            known.change(changed, removed: [])
        }
        store([shard(1, in: 1, epoch: 2, to: "m"), shard(2, in: 1, epoch: 2, from: "m")])
        #expect([1, 2].map { loads.operations(of: ShardID($0)) } == [400, 400])
        // To a group that has told nothing yet.
        store([shard(2, in: 5, epoch: 3, from: "m")])
        #expect([1, 5].map { loads.operations(of: GroupID($0)) } == [600, 400])

        // Its leader may tell of the time before; later it knows better.
        func send(after seconds: UInt64) {
            loads.observe(
                LoadReport(
                    groups: [GroupLoad(group: GroupID(5), reads: 0, writes: 0)], shards: []),
                of: NodeID(2), now: start + .seconds(seconds), isElsewhere: { $0 == ShardID(1) })
        }
        send(after: 1)
        #expect(loads.operations(of: ShardID(2)) == 400)
        send(after: 4)
        #expect([1, 2].map { loads.operations(of: ShardID($0)) } == [400, 0])
    }
}
