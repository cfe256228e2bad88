import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct PageSearchTests {
    @Test func itContinuesOnlyWhileNoPageCanHaveBeenAdded() {
        var search = PageSearch()
        func start(shard: UInt32 = 1, epoch: UInt32 = 1, term: UInt64 = 1) -> Bytes {
            search.remainingRange(of: ShardID(shard), Epoch(epoch), in: Term(term)).start
        }
        let (first, later) = (start(), ReservedKey.page(0, of: 99, slot: 0))
        search.didSearch(ShardID(1), Epoch(1), in: Term(1), below: later)
        search.didStagePage(in: ShardID(2))
        #expect(start() == later)
        #expect([start(shard: 2), start(epoch: 2), start(term: 2)] == [first, first, first])
        search.didStagePage(in: ShardID(1))
        #expect(start() == first)
    }
}
